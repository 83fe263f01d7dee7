"""Client for Leasehold: distributed locks with fencing tokens, rate limits and shuffle sharding."""

from .client import AsyncClient, Client
from .errors import InvalidArgumentError, LeaseHeldError, LeaseholdError, LeaseLostError, QuotaExceededError
from .lease import AsyncLease, Decision, Lease, LeaseOptions
from .quota import Admission, AsyncQuota, AsyncReservation, Quota, Reservation

__all__ = [
    "Admission",
    "AsyncClient",
    "AsyncLease",
    "AsyncQuota",
    "AsyncReservation",
    "Client",
    "Decision",
    "InvalidArgumentError",
    "Lease",
    "LeaseHeldError",
    "LeaseLostError",
    "LeaseOptions",
    "LeaseholdError",
    "Quota",
    "QuotaExceededError",
    "Reservation",
]
