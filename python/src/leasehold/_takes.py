"""A take's arguments and result, and the request for a take that does not wait."""

from __future__ import annotations

import numbers
from collections.abc import Mapping
from dataclasses import dataclass, field
from uuid import UUID

from ._transport import Call, Reply
from .errors import InvalidArgumentError

Key = str | int | UUID
"""A rate-limit key. An integer or a UUID selects the same bucket as its string form."""

TOKENS_MAX = 1_000_000_000
_KEY_BYTES_MAX = 255


@dataclass(frozen=True)
class Admission:
    """The result of a take, true if it was admitted. Durations are in seconds."""

    admitted: bool
    charged: int
    """The tokens charged. 0 if denied, or if admitted by `shadow` or `whenUnavailable`."""
    remaining: int
    limit: int
    reset: float
    """The time until the bucket is full."""
    retry_after: float
    reason: str | None
    """Either "paused" or "blocked", if that caused the denial."""
    quota: str | None = None
    """The quota that denied a `take_all`."""
    headers: Mapping[str, str] = field(default_factory=dict, compare=False, repr=False)
    """RateLimit, RateLimit-Policy and Retry-After, by lowercase name, for the response to your own caller."""
    _failed_open: bool = field(default=False, compare=False, repr=False)

    def __bool__(self) -> bool:
        return self.admitted


@dataclass(frozen=True)
class Take:
    """The checked arguments of a take."""

    cost: int
    key: str | None
    plan: str | None


def check_take(cost: int, key: Key | None, plan: str | None) -> Take:
    return Take(check_integer(cost, "cost", 1, TOKENS_MAX), None if key is None else check_key(key), plan)


def check_integer(value: float, what: str, low: int, high: int) -> int:
    whole = isinstance(value, numbers.Integral) or (isinstance(value, float) and value.is_integer())
    if not whole or isinstance(value, bool) or not low <= value <= high:
        raise InvalidArgumentError(f"{what} must be an integer from {low} to {high}; got {value!r:.80}")
    return int(value)


def key_text(key: object) -> str:
    if isinstance(key, str):
        return key
    if isinstance(key, UUID):
        return str(key)
    if isinstance(key, numbers.Integral) and not isinstance(key, bool):
        return str(int(key))
    raise InvalidArgumentError(f"key must be a string, an integer or a UUID; got {type(key).__name__}")


def is_valid_key(text: str) -> bool:
    try:
        return 0 < len(text.encode()) <= _KEY_BYTES_MAX
    except UnicodeEncodeError:
        return False


def check_key(key: Key) -> str:
    if not is_valid_key(text := key_text(key)):
        raise InvalidArgumentError(f"key must be 1 to {_KEY_BYTES_MAX} bytes of UTF-8; got {text!r:.40}")
    return text


def take_call(path: str, take: Take, repeatable: bool) -> Call:
    """The cluster does not deduplicate takes, so a repeated one may be charged twice."""
    return Call("POST", f"{path}/take", dict(vars(take)), expect=("taken",), repeatable=repeatable)


def admission_of(reply: Reply) -> Admission:
    """Raises any error other than a denial."""
    if reply.code not in (None, "QUOTA_EXCEEDED"):
        raise reply.error()
    get = reply.body.get
    # Callers that pace themselves by the headers would obey a shadow limit. Members before 0.4.0 send them anyway.
    names = () if get("how") == "shadow" else ("ratelimit", "ratelimit-policy", "retry-after")
    return Admission(
        admitted=reply.code is None,
        charged=get("taken", 0) if get("how") in ("key", "exact") else 0,
        remaining=get("remaining", 0),
        limit=get("limit", 0),
        reset=get("resetMs", 0) / 1000,
        retry_after=0.0 if reply.code is None else reply.error().retry_after,
        reason=get("reason"),
        quota=get("quota"),
        headers={name: reply.headers[name] for name in names if name in reply.headers},
        _failed_open=get("how") == "unavailable",
    )
