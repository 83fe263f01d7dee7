"""A take's arguments and result."""

# Annotations are evaluated here, because `Admission.__module__` names a module that could not resolve them.

import contextlib
import math
import numbers
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from decimal import Decimal
from fractions import Fraction
from typing import Any, Literal
from uuid import UUID

from .._config.plain import plain
from .._transport.call import Reply
from ..errors import InvalidArgumentError
from ..limits import Limit, exhausted_in, limits_of

type Key = str | int | UUID
"""A rate-limit key. An integer or a UUID selects the same bucket as its string form."""

TOKENS_MAX = 1_000_000_000
LONG_AGO_MS = 1  # A settle with this date changes only rates, because allowances have no such window.
_KEY_BYTES_MAX = 255
_HEADERS = ("ratelimit", "ratelimit-policy", "retry-after")
_INTEGERS = (int, numbers.Integral)  # The abstract class alone is much slower.


@dataclass(frozen=True)
class Admission:
    """The result of a take, true if it was admitted. Durations are in seconds."""

    admitted: bool
    """Whether the take was admitted."""
    charged: int
    """The tokens charged. 0 if denied, or admitted by `whenUnavailable`, or by `shadow` without allowances."""
    remaining: int
    """The tokens that are left, in the limit that has the fewest."""
    limit: int
    """The most tokens that can be available, in the smallest limit."""
    reset: float
    """The time until `remaining` equals `limit` again."""
    retry_after: float
    """How long a denied caller should wait."""
    reason: str | None
    """Either "paused" or "blocked", if that caused the denial."""
    quota: str | None = None
    """The quota that denied a `Client.take_all`."""
    headers: Mapping[str, str] = field(default_factory=dict, compare=False, repr=False)
    """RateLimit, RateLimit-Policy and Retry-After, by lowercase name, for the response to your own caller."""
    limits: tuple[Limit, ...] = ()
    """Each of the key's rates and allowances. Empty if the only limit is one rate."""
    _failed_open: bool = field(default=False, compare=False, repr=False)
    _taken_at_ms: int | None = field(default=None, compare=False, repr=False)
    """Set if a take without a ttl was counted. It directs a settle to the take's window."""
    _is_estimate: bool = field(default=False, compare=False, repr=False)
    """Whether the cluster reports the tokens as reserved until they are settled."""

    @property
    def exhausted(self) -> tuple[str, ...]:
        """The names of the `limits` that denied the take."""
        return exhausted_in(self.limits)

    def __bool__(self) -> bool:
        return self.admitted


Admission.__module__ = "leasehold"  # So that pickles name no private module.


@dataclass(frozen=True)
class NamedAdmission(Admission):
    """The admission of a reservation with a ttl, which never reaches the application.

    Every settle or refund must send its ID. A plain difference would be refunded again when the reservation expires.
    """

    reservation_id: str = ""
    is_counted: bool = False
    receipt: Mapping[str, Any] | None = None

    def unnamed(self) -> Admission:
        return Admission(*(getattr(self, one.name) for one in fields(Admission)))


def was_counted(admission: Admission) -> bool:
    """Whether allowances counted the take."""
    return admission.is_counted if isinstance(admission, NamedAdmission) else admission._taken_at_ms is not None


@dataclass(unsafe_hash=True)  # Never changed. Freezing it would triple the cost of creating it.
class Take:
    """The checked arguments of a take."""

    cost: int
    key: str | None
    plan: str | None
    is_estimate: bool = False
    """Whether it will be settled."""
    ttl_ms: int | None = None
    """For an estimate that expires."""
    default_ttl: bool = False
    """For an estimate without `ttl_ms`, which expires if the quota has allowances."""
    unresolved: Literal["key", "plan"] | None = None
    """What the middleware could not determine. A quota with allowances rejects a take that it could not bill."""

    @property
    def ttl_fields(self) -> dict[str, Any]:
        """For the take, and for its cancel."""
        if self.ttl_ms is not None:
            return {"ttlMs": self.ttl_ms}
        return {"defaultTtl": True} if self.default_ttl else {}


def check_take(cost: int, key: Key | None, plan: str | None) -> Take:
    return Take(check_integer(cost, "cost", 1, TOKENS_MAX), None if key is None else check_key(key), plain(plan))


def check_integer(value: float, what: str, low: int, high: int) -> int:
    if type(value) is int and low <= value <= high:
        return value
    value = plain(value)
    whole = isinstance(value, _INTEGERS) or (isinstance(value, float) and value.is_integer())
    if not whole or isinstance(value, bool) or not low <= value <= high:
        raise InvalidArgumentError(f"{what} must be an integer from {low} to {high}; got {value!r:.80}")
    return int(value)


def check_actual(actual: float | Decimal | Fraction) -> int:
    """Rounds a fraction up."""
    value: Any = plain(actual)
    if not isinstance(value, _INTEGERS) and isinstance(value, numbers.Real | Decimal):
        with contextlib.suppress(ArithmeticError):  # A Decimal that is not a number cannot be compared.
            value = value if value < 0 or not value <= TOKENS_MAX else math.ceil(value)
    return check_integer(value, "actual", 0, TOKENS_MAX)


def key_text(key: object) -> str:
    if isinstance(key, str):
        return plain(key)
    if isinstance(key, UUID):
        return str(key)
    if isinstance(key, numbers.Integral) and not isinstance(key, bool):
        return str(int(plain(key)))
    raise InvalidArgumentError(f"key must be a string, an integer or a UUID; got {type(key).__name__}")


def is_valid_key(text: str) -> bool:
    try:
        return 0 < len(text.encode()) <= _KEY_BYTES_MAX
    except UnicodeEncodeError:
        return False


def check_key(key: Key) -> str:
    if type(key) is str and key.isascii() and 0 < len(key) <= _KEY_BYTES_MAX:
        return key
    if not is_valid_key(text := key_text(key)):
        raise InvalidArgumentError(f"key must be 1 to {_KEY_BYTES_MAX} bytes of UTF-8; got {text!r:.40}")
    return text


def settle_body(take: Take, admission: Admission, actual: int) -> dict[str, Any]:
    if isinstance(admission, NamedAdmission):
        if take.default_ttl:  # A proxy need not list the route of reservations unless the program sets a ttl.
            return {"receipt": admission.receipt, "actual": actual}
        return {"key": take.key, "reservation": admission.reservation_id, "actual": actual}
    body = {"key": take.key, "reserved": admission.charged, "actual": actual}
    if admission._taken_at_ms is None:
        # After failing open, the settle charges the whole cost, which must be counted under the take's plan.
        if admission._failed_open:
            return {**body, "plan": take.plan}
        # The quota may have been given an allowance since, which this take did not charge.
        return {**body, "takenAtMs": LONG_AGO_MS} if admission.charged else body
    return {**body, "takenAtMs": admission._taken_at_ms, "plan": take.plan, "estimate": admission._is_estimate or None}


def admission_of(reply: Reply) -> Admission:
    """The reply must be an admission or a denial."""
    body, headers = reply.body, reply.headers
    get, how = body.get, body.get("how")
    # The constructor of a frozen dataclass would take a tenth of a take's time.
    admission = object.__new__(NamedAdmission if "reservation" in body else Admission)
    values = {
        "admitted": reply.code is None,
        "charged": get("taken", 0) if how in ("key", "exact") or "takenAtMs" in body else 0,
        "remaining": get("remaining", 0),
        "limit": get("limit", 0),
        "reset": get("resetMs", 0) / 1000,
        "retry_after": 0.0 if reply.code is None else reply.error().retry_after,
        "reason": get("reason"),
        "quota": get("quota"),
        "headers": {name: headers[name] for name in _HEADERS if name in headers},
        "limits": limits_of(body) if "limits" in body else (),
        "_failed_open": how == "unavailable",
        "_taken_at_ms": get("takenAtMs"),
        "_is_estimate": get("estimate") is True,
    }
    if named := get("reservation"):
        values.update(reservation_id=named["id"], charged=named["tokens"], is_counted=named["counted"])
        values["receipt"] = get("receipt")
    object.__setattr__(admission, "__dict__", values)
    return admission
