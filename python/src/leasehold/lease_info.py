"""Reads who holds a lease, and revokes it."""

import uuid
from collections.abc import Callable
from dataclasses import dataclass
from types import EllipsisType
from typing import Any, Literal

from ._config.checks import check_integer, path_of
from ._transport.call import Call
from ._transport.transport import Transport


@dataclass(frozen=True)
class LeaseHolder:
    """One grant of a lease. Durations are in seconds."""

    holder: str
    """The holder's name."""
    token: int
    """Its fencing token."""
    slot: int
    """Its slot, from 0."""
    slots: int
    """The `slots` that it was acquired with."""
    ttl: float
    """Its time to live."""
    remaining: float
    """The time until the state ends, as of the read. It is no proof that the holder may still work."""
    state: Literal["held", "offered", "delayed"]
    """"held", "offered" to a waiter that has yet to claim it, or "delayed" by its `lock_delay`."""
    meta: str | None
    """The `meta` that it was acquired with."""


@dataclass(frozen=True)
class LeaseInfo(LeaseHolder):
    """A lease, described by its oldest holder."""

    name: str
    """The lease's name."""
    waiters: int
    """The number of callers in its queue."""
    holders: tuple[LeaseHolder, ...]
    """Its grants, oldest first, and at most 1,000."""
    holder_count: int
    """The number of all its grants."""


async def get(transport: Transport, name: str, superseded: Callable[[], bool] | None = None) -> LeaseInfo | None:
    call = Call("GET", path_of("leases", name), expect=("token", "ttlMs", "remainingMs"), superseded=superseded)
    reply = await transport.send(call)
    if reply.code == "LEASE_NOT_FOUND":
        return None
    if reply.code is not None:
        raise reply.error()
    return lease_info_of(reply.body)


async def revoke(transport: Transport, name: str, token: int | EllipsisType) -> int | None:
    # None is rejected, or a token that is missing by mistake would revoke every grant.
    query = "" if token is ... else f"?token={check_integer(token, 'token', 1, 2**53 - 1)}"
    # Without the idempotency key, a retry would revoke the next holder.
    headers = {"Idempotency-Key": uuid.uuid4().hex}
    call = Call("DELETE", path_of("leases", name) + query, None, headers, expect=("token",), logged=True)
    reply = await transport.send(call)
    if reply.code == "LEASE_NOT_FOUND":
        return None
    if reply.code is not None:
        raise reply.error()
    return int(reply.body["token"])


def lease_info_of(body: dict[str, Any]) -> LeaseInfo:
    holders = tuple(_holder(row) for row in body["holders"])
    name, count = body["name"], body["holderCount"]
    return LeaseInfo(**vars(holders[0]), name=name, waiters=body["waiters"], holders=holders, holder_count=count)


def _holder(row: dict[str, Any]) -> LeaseHolder:
    return LeaseHolder(
        holder=row["holder"],
        token=row["token"],
        slot=row["slot"],
        slots=row["slots"],
        ttl=row["ttlMs"] / 1000,
        remaining=row["remainingMs"] / 1000,
        state=row["state"],
        meta=row["meta"],
    )
