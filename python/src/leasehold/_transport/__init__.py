"""How a call reaches the cluster."""
