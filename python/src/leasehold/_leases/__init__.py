"""What runs beside a lease: renewals, leading, outcomes and the drain."""
