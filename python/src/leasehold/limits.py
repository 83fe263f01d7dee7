"""The state of a key's rates and allowances, its usage in a calendar window, and its assigned plan and anchor."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields
from datetime import UTC, datetime
from typing import Any, Literal

Period = Literal["minute", "hour", "day", "week", "month"]
"""The length of an allowance's calendar window."""


@dataclass(frozen=True)
class Limit:
    """One of a key's rates or allowances, or the quota's total if that has denied the take. Durations are in seconds.

    A total's `remaining` is always 0, and its `reset` is the key's retry time.
    """

    name: str
    """An allowance's period, such as "month", a rate's, such as "1m", or "total"."""
    kind: Literal["rate", "allowance"]
    """Whether it refills steadily, or at the end of a calendar window."""
    limit: int
    """A rate's burst, or an allowance's tokens plus those granted for this window."""
    remaining: int
    """The tokens that are left."""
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
class PendingPlan:
    """The plan that a key changes to at its renewal."""

    plan: str | None
    """The new plan. None removes the assigned plan."""
    at_ms: int
    """The instant of the change, in milliseconds since the Unix epoch."""

    @property
    def at(self) -> datetime:
        """The same instant, in UTC."""
        return datetime.fromtimestamp(self.at_ms / 1000, UTC)


@dataclass(frozen=True)
class PlanChange:
    """A key's plans after `Quota.set_plan` with `at_renewal`."""

    plan: str | None
    """The plan that is assigned now."""
    pending_plan: PendingPlan | None
    """None if the key already has the plan that was asked for."""
    replayed: bool
    """Whether an earlier attempt of this call made the change."""


class _WithPendingPlan:
    """A new field would break the programs that unpack, compare or extend these dataclasses."""

    @property
    def pending_plan(self) -> PendingPlan | None:
        """The change at the key's renewal, if any. It is not a field, so `==`, `astuple` and `asdict` ignore it."""
        return _pending_plan_of(vars(self).get("_pending_plan"))

    def __repr__(self: Any) -> str:
        names = [one.name for one in fields(self)] + (["pending_plan"] if "_pending_plan" in vars(self) else [])
        return f"{type(self).__qualname__}({', '.join(f'{name}={getattr(self, name)!r}' for name in names)})"


@dataclass(frozen=True, repr=False)
class KeyState(_WithPendingPlan):
    """A key of a per-key quota, from `Quota.get_key`."""

    remaining: int
    """See `Admission.remaining`."""
    limit: int
    """See `Admission.limit`."""
    reset: float
    """The seconds until `remaining` equals `limit` again."""
    limits: tuple[Limit, ...]
    """See `Admission.limits`."""
    plan: str | None
    """The plan that is assigned to the key in the cluster."""
    anchor: int | None
    """The day on which its months start, if one is set."""
    usage: tuple[Usage, ...] | None = None
    """The current window of each period that the quota counts, also if the key's plan has no allowance for it.

    None if the quota has no allowances.
    """


@dataclass(frozen=True)
class PlanUsage:
    """The part of a `Usage` that was taken under one plan. Its amounts have the same meanings."""

    plan: str | None
    """The plan, or None for the quota's own limits."""
    used: int
    """See `Usage.used`."""
    reserved: int
    """See `Usage.reserved`."""
    cleared: int
    """See `Usage.cleared`."""
    cleared_reserved: int
    """See `Usage.cleared_reserved`."""

    @property
    def billable(self) -> int:
        """The tokens to bill: `used` and `cleared`, without the estimates that have not been settled."""
        return _billable(self)


@dataclass(frozen=True)
class Usage:
    """A key's usage in one calendar window."""

    key: str
    """The key."""
    per: Period
    """The length of the window."""
    start: datetime
    """When the window starts."""
    end: datetime
    """When the next window starts."""
    used: int
    """The tokens that count toward the allowance."""
    granted: int
    """The tokens that `Quota.grant` has added for this window."""
    plan: str | None
    """For an ended window, the plan of its last take. Otherwise the key's assigned plan."""
    reserved: int = 0
    """The part of `used` that was reserved, and has not been settled."""
    cleared: int = 0
    """The tokens that resets have moved out of `used`."""
    cleared_reserved: int = 0
    """The part of `cleared` that was reserved, and has not been settled."""
    plans: tuple[PlanUsage, ...] = ()
    """The amounts for each plan that takes were made under, most recent last. They add up to those of the window."""

    @property
    def billable(self) -> int:
        """The tokens to bill: `used` and `cleared`, without the estimates that have not been settled."""
        return _billable(self)


@dataclass(frozen=True, repr=False)
class Assignment(_WithPendingPlan):
    """A key that has an assigned plan, a pending plan or an anchor."""

    key: str
    """The key."""
    plan: str | None
    """The plan that is assigned now."""
    anchor: int | None
    """The day on which its months start."""


@dataclass(frozen=True)
class Subscription:
    """A key's plan and month after `Quota.subscribe`."""

    plan: str | None
    """The plan, or None for the quota's own limits."""
    anchor: int
    """The day on which its months start."""
    start: datetime
    """When the month starts."""
    end: datetime
    """When the next month starts."""
    replayed: bool
    """Whether an earlier attempt or call made the subscription."""


def is_denied_by_total(limits: Iterable[Limit]) -> bool:
    """An allowance that has run out takes precedence, because it lasts longer."""
    exhausted = [one for one in limits if one.exhausted]
    return any(one.name == "total" for one in exhausted) and all(one.kind == "rate" for one in exhausted)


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
            reset_at=datetime.fromtimestamp(one["resetAtMs"] / 1000, UTC) if "resetAtMs" in one else None,
        )
        for one in body.get("limits", ())
    )


def key_state_of(body: Mapping[str, Any]) -> KeyState:
    state = KeyState(
        remaining=body["remaining"],
        limit=body["limit"],
        reset=body["resetMs"] / 1000,
        limits=limits_of(body),
        plan=body.get("plan"),
        anchor=body.get("anchor"),
        usage=tuple(map(usage_of, body["usage"])) if "usage" in body else None,
    )
    return _add_pending_plan(state, body)


def usage_of(row: Mapping[str, Any]) -> Usage:
    start, end = (datetime.fromisoformat(row[name]) for name in ("start", "end"))
    return Usage(
        key=row["key"],
        per=row["per"],
        start=start,
        end=end,
        granted=row["granted"],
        plan=row["plan"],
        plans=tuple(PlanUsage(one["plan"], **_amounts_of(one)) for one in row["plans"]),
        **_amounts_of(row),
    )


def assignment_of(row: Mapping[str, Any]) -> Assignment:
    return _add_pending_plan(Assignment(row["key"], row["plan"], row["anchor"]), row)


def plan_change_of(body: Mapping[str, Any]) -> PlanChange:
    return PlanChange(body["plan"], _pending_plan_of(body.get("pendingPlan")), body["replayed"])


def subscription_of(body: Mapping[str, Any]) -> Subscription:
    start, end = (datetime.fromtimestamp(body[name] / 1000, UTC) for name in ("startMs", "endMs"))
    return Subscription(body["plan"], body["anchor"], start, end, body["replayed"])


def _pending_plan_of(pending: Mapping[str, Any] | None) -> PendingPlan | None:
    return None if pending is None else PendingPlan(pending["plan"], pending["atMs"])


def _add_pending_plan[Result: _WithPendingPlan](result: Result, body: Mapping[str, Any]) -> Result:
    if "pendingPlan" in body:
        vars(result)["_pending_plan"] = body["pendingPlan"]
    return result


def _billable(amounts: Usage | PlanUsage) -> int:
    return amounts.used - amounts.reserved + amounts.cleared - amounts.cleared_reserved


def _amounts_of(row: Mapping[str, Any]) -> dict[str, int]:
    return {
        "used": row["used"],
        "reserved": row["reserved"],
        "cleared": row["cleared"],
        "cleared_reserved": row["clearedReserved"],
    }
