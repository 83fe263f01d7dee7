"""The exceptions. Each has a stable `code`, listed in the manual's error reference."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from types import MappingProxyType
from typing import Any, Literal

from .limits import Limit, exhausted_in, is_denied_by_total
from .shards import ShardWorker

type Executed = Literal["no", "unknown"]

_LOST_LISTED_MAX = 5


class LeaseholdError(Exception):
    """A failed call, and the base of the client's errors. It can be pickled.

    Attributes:
        code: A stable name for the error, such as "UNREACHABLE".
        retryable: Whether the same call may succeed later.
        executed: "unknown" if the request may have taken effect, and otherwise "no".
        retry_after: The seconds to wait before another call.
    """

    reason: str | None = None
    """Which case of its code this is, if the member has named one."""
    values: Mapping[str, Any] = MappingProxyType({})
    """The names and numbers of the case, in the HTTP API's names."""
    field: tuple[str, ...] | None = None
    """The path of the field that the member has refused, in the HTTP API's names."""
    _is_rejection = False
    """The message is a member's. It is about one attempt, and may claim that nothing was executed."""

    def __init__(
        self, code: str, detail: str, retryable: bool = False, executed: Executed = "no", retry_after: float = 0.0
    ) -> None:
        super().__init__(f"{code}: {detail}")
        self.code = code
        self._detail = detail
        self.retryable = retryable
        self.executed = executed
        self.retry_after = retry_after

    def __str__(self) -> str:
        if self._is_rejection and self.executed == "unknown":
            return f'{self.code}: one attempt failed with "{self._detail}", but the request may have been executed'
        return super().__str__()

    def __reduce__(self) -> tuple[Any, ...]:
        # Process pools pickle exceptions. The default would call `__init__` with the message alone.
        return Exception.__new__, (type(self), *self.args), self.__dict__


class InvalidArgumentError(LeaseholdError, ValueError):
    """An argument was rejected, by this library or by the cluster."""

    def __init__(self, detail: str) -> None:
        super().__init__("INVALID_ARGUMENT", detail)


class LeaseHeldError(LeaseholdError):
    """The lease was not granted within `wait`.

    Attributes:
        lease_name: The lease's name.
        holder: A current holder, or None if the cluster did not name one.
        meta: That holder's `meta`.
    """

    def __init__(
        self, detail: str, holder: str | None = None, meta: str | None = None, *, lease_name: str = ""
    ) -> None:
        super().__init__("LEASE_HELD", detail, retryable=True)
        self.lease_name = lease_name
        self.holder = holder
        self.meta = meta


class JobHeldError(LeaseHeldError):
    """The lease is held by a job's run, or kept after one. `job` is that field of the response."""

    def __init__(self, detail: str, job: dict[str, Any], holder: str | None, *, lease_name: str) -> None:
        super().__init__(detail, holder, lease_name=lease_name)
        self.job = job


class LeaseLostError(LeaseholdError):
    """A grant of a lease has ended.

    `Lease.on_lost` and `Lease.wait_lost` also give one when `renew_for` has passed, and the lease is about to expire.

    Attributes:
        reason: Why it has ended, such as "expired" or "revoked".
        lease_name: The lease's name.
        token: The grant's fencing token.
    """

    reason: str

    def __init__(self, name: str, token: int, reason: str, hint: str | None = None, remaining: float = 0.0) -> None:
        state = f"is no longer renewed, and expires in {remaining:.3f} s" if remaining else f"has ended ({reason})"
        super().__init__("LEASE_LOST", f"lease {name} with token {token} {state}; {hint or 'acquire it again'}")
        self.lease_name = name
        self.token = token
        self.reason = reason


class QuotaExceededError(LeaseholdError):
    """The quota has too few tokens. None were taken.

    Attributes:
        reason: "paused", "blocked" or None.
        limits: See `Admission.limits`.
        exhausted: The names of the limits that ran out. It has "total" if the key has used its share of the quota's
            total.
    """

    def __init__(self, quota: str, retry_after: float, reason: str | None, limits: tuple[Limit, ...] = ()) -> None:
        short = ", ".join(f"{one.name}: {one.remaining} of {one.limit} left" for one in limits if one.exhausted)
        detail = f"quota {quota} is {reason or 'exhausted'}{short and f' ({short})'}"
        if not reason and is_denied_by_total(limits):
            detail = f"this key has used its share of the total of quota {quota}"
        # Only reservations that expire return tokens before the window ends. The margin covers rounding.
        if not reason and any(one.exhausted and one.reset_at and one.reset > retry_after + 1 for one in limits):
            detail += "; open reservations hold the tokens"
        detail += f"; retry in {retry_after:g} s"
        super().__init__("QUOTA_EXCEEDED", detail, retryable=True, retry_after=retry_after)
        self.reason = reason
        self.limits = limits
        self.exhausted = exhausted_in(limits)


class UsageDroppedError(LeaseholdError):
    """A usage report would omit a window that had usage.

    Attributes:
        complete_since: The earliest `ended_since` that works.
    """

    def __init__(self, detail: str, complete_since: datetime) -> None:
        super().__init__("USAGE_DROPPED", detail)
        self.complete_since = complete_since


@dataclass(frozen=True)
class JobFailure:
    """How a run of a job failed, as the cluster recorded it."""

    holder: str
    """The holder that ran it."""
    error: str
    """The class and code of its exception, or "expired" if its holder died, "timeout", "revoked" or "released"."""
    message: str | None = None
    """The exception's message, if that holder's client has `record_error_messages`."""


class JobFailedError(LeaseholdError):
    """The job has failed, and nobody is running it.

    Its last attempt failed, or this caller has no `attempts`, or its `wait` ended between two of them. `__cause__` is
    what this caller's own attempt raised, if it made one.

    Attributes:
        lease_name: The job's name.
        failure: The last failure, or None if that is unknown.
    """

    def __init__(self, name: str, failure: JobFailure | None, remedy: str | None = None) -> None:
        why = f"the last failed on {failure.holder} with {failure.error}" if failure else "the cause is unknown"
        message = f": {failure.message}" if failure and failure.message else ""
        message += f"; {remedy}" if remedy else ""
        super().__init__("JOB_FAILED", f"no attempt of {name} succeeded; {why}{message}", executed="unknown")
        self.lease_name = name
        self.failure = failure


@dataclass(frozen=True)
class LostCorrection:
    """A correction of a bill that the cluster has not confirmed. It may still have been applied."""

    kind: Literal["settle", "refund", "cancel"]
    """What was not confirmed. A cancel is that of a take whose caller got no admission."""
    quota: str
    """The name of the quota."""
    key: str
    """The key that may be billed wrongly."""
    tokens: int
    """The actual cost of a settle, the tokens to refund, or the cost of the canceled take."""

    def __str__(self) -> str:
        tokens = f"{self.tokens} {'token' if self.tokens == 1 else 'tokens'}"
        return f"a {self.kind} of {tokens} of {self.quota} for the key {self.key!r}"


class BillingLostError(LeaseholdError):
    """`Client.close` gave up on some settles, refunds or cancels. The client is closed all the same.

    Attributes:
        lost: A `LostCorrection` for each of them.
    """

    def __init__(self, lost: Sequence[LostCorrection]) -> None:
        listed = ", ".join(map(str, lost[:_LOST_LISTED_MAX]))
        listed += f" and {len(lost) - _LOST_LISTED_MAX} more" if len(lost) > _LOST_LISTED_MAX else ""
        detail = f"close() gave up without a reply from the cluster, so these may be billed wrongly: {listed}"
        super().__init__("BILLING_LOST", detail, executed="unknown")
        self.lost = tuple(lost)


@dataclass(frozen=True)
class RouteFailure:
    """A failed attempt of `Pool.route`."""

    worker: ShardWorker
    """The worker that was called."""
    error: Exception
    """What the call raised."""


class ShardUnavailableError(LeaseholdError):
    """No worker has served the tenant.

    Attributes:
        failures: A `RouteFailure` for every attempt, in order. It is empty if no attempt could be made.
    """

    def __init__(self, detail: str, failures: Sequence[RouteFailure] = (), retryable: bool = False) -> None:
        detail += "".join(f"; {one.worker.id}: {one.error!r:.200}" for one in failures)
        super().__init__("SHARD_UNAVAILABLE", detail, retryable, "unknown" if failures else "no")
        self.failures = tuple(failures)


def is_transient(error: LeaseholdError) -> bool:
    """Whether a request may succeed later. An acquire is lost or STALE if it or its reply was delayed for long."""
    return error.retryable or error.code in ("STALE", "LEASE_LOST")


def closed_error() -> LeaseholdError:
    return LeaseholdError("CLOSED", "the client is closed; create a new one")
