"""The state of a key's rates and allowances, and its usage in a calendar window."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Any, Literal

Period = Literal["minute", "hour", "day", "week", "month"]
"""The length of an allowance's calendar window."""


@dataclass(frozen=True)
class Limit:
    """One of a key's rates or allowances. Durations are in seconds."""

    name: str
    """An allowance's period, such as "month", or a rate's, such as "1m"."""
    kind: Literal["rate", "allowance"]
    limit: int
    """A rate's burst, or an allowance's tokens plus those granted for this window."""
    remaining: int
    window: float
    """The time in which a rate's empty bucket fills, or the length of an allowance's current window."""
    reset: float
    """The time until a rate's bucket is full, or an allowance's window ends."""
    exhausted: bool
    """Whether it has too few tokens for the take that was denied. In a read, whether it has none."""
    used: int | None = None
    """Allowances only. A settle or a change of plan can put it above `limit`."""
    reset_at: datetime | None = None
    """Allowances only: the end of the window."""


@dataclass(frozen=True)
class KeyState:
    """A key of a per-key quota. `remaining` and `limit` are the smallest of all its limits."""

    remaining: int
    limit: int
    reset: float
    """The seconds until `remaining` equals `limit` again."""
    limits: tuple[Limit, ...]
    """Empty if the only limit is one rate."""
    plan: str | None
    """The plan that is assigned to the key in the cluster."""
    anchor: int | None
    """The day on which its months start, if one is set."""


@dataclass(frozen=True)
class Usage:
    """A key's usage in the window from `start` up to `end`."""

    key: str
    per: Period
    start: datetime
    end: datetime
    used: int
    granted: int
    plan: str | None
    """The plan that is now assigned to the key in the cluster."""


def exhausted_in(limits: Iterable[Limit]) -> tuple[str, ...]:
    return tuple(one.name for one in limits if one.exhausted)


def limits_of(body: Mapping[str, Any]) -> tuple[Limit, ...]:
    return tuple(
        Limit(
            name=one["name"],
            kind=one["kind"],
            limit=one["limit"],
            remaining=one["remaining"],
            window=one["windowMs"] / 1000,
            reset=one["resetMs"] / 1000,
            exhausted=one["exhausted"],
            used=one.get("used"),
            reset_at=datetime.fromtimestamp(one["resetAtMs"] / 1000, timezone.utc) if "resetAtMs" in one else None,
        )
        for one in body.get("limits", ())
    )


def key_state_of(body: Mapping[str, Any]) -> KeyState:
    reset = body["resetMs"] / 1000
    return KeyState(body["remaining"], body["limit"], reset, limits_of(body), body.get("plan"), body.get("anchor"))


def usage_of(row: Mapping[str, Any]) -> Usage:
    # Python 3.10 does not parse the suffix Z.
    start, end = (datetime.fromisoformat(row[name].replace("Z", "+00:00")) for name in ("start", "end"))
    return Usage(row["key"], row["per"], start, end, row["used"], row["granted"], row.get("plan"))
