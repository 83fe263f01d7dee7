"""Client for Leasehold: distributed locks with fencing tokens, rate limits and shuffle sharding."""

from ._takes import Admission
from .client import AsyncClient, Client
from .errors import InvalidArgumentError, LeaseHeldError, LeaseholdError, LeaseLostError, QuotaExceededError
from .lease import AsyncLease, Decision, Lease, LeaseOptions
from .pool import AsyncPool, Pool
from .quota import AsyncQuota, AsyncReservation, Quota, QuotaItem, Reservation
from .shards import Shard, ShardWorker

__version__ = "0.4.0"

__all__ = [
    "Admission",
    "AsyncClient",
    "AsyncLease",
    "AsyncPool",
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
    "Pool",
    "Quota",
    "QuotaExceededError",
    "QuotaItem",
    "Reservation",
    "Shard",
    "ShardWorker",
]
