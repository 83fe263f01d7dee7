"""Reads who holds a lease."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from ._config.checks import path_of
from ._transport.call import Call
from ._transport.transport import Transport


@dataclass(frozen=True)
class LeaseHolder:
    """One grant of a lease. Durations are in seconds."""

    holder: str
    token: int
    slot: int
    slots: int
    ttl: float
    remaining: float
    """The time until the state ends, as of the read. It is no proof that the holder may still work."""
    state: Literal["held", "offered", "delayed"]
    meta: str | None


@dataclass(frozen=True)
class LeaseInfo(LeaseHolder):
    """A lease, described by its oldest holder."""

    name: str
    waiters: int
    holders: tuple[LeaseHolder, ...]
    """Oldest first, and at most 1,000."""
    holder_count: int


async def get(transport: Transport, name: str, superseded: Callable[[], bool] | None = None) -> LeaseInfo | None:
    call = Call("GET", path_of("leases", name), expect=("token", "ttlMs", "remainingMs"), superseded=superseded)
    reply = await transport.send(call)
    if reply.code == "LEASE_NOT_FOUND":
        return None
    if reply.code is not None:
        raise reply.error()
    body = reply.body
    holders = tuple(_holder(row) for row in body.get("holders") or [body])  # Members up to 0.2.0 have no list.
    count = body.get("holderCount", 1)
    return LeaseInfo(**vars(holders[0]), name=name, waiters=body["waiters"], holders=holders, holder_count=count)


def _holder(row: dict[str, Any]) -> LeaseHolder:
    return LeaseHolder(
        holder=row["holder"],
        token=row["token"],
        slot=row.get("slot", 0),
        slots=row.get("slots", 1),
        ttl=row["ttlMs"] / 1000,
        remaining=row["remainingMs"] / 1000,
        state=row["state"],
        meta=row.get("meta"),
    )
