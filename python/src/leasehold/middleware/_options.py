"""The middleware's options. They are checked at setup, because a wrong one could disable the limit unnoticed."""

import inspect
import math
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Any, Literal, TypedDict, cast

from .._config.checks import Duration, check_seconds
from .._config.plain import plain
from .._quotas.takes import TOKENS_MAX, check_integer
from ..errors import InvalidArgumentError
from ._request import Request, RequestKey, Response

type Body = str | bytes | dict[str, Any] | list[Any]


class RateLimitOptions(TypedDict, total=False):
    """The keyword arguments of every rate limit. With an `AsyncClient`, the callbacks may be async functions.

    A rejection bypasses your error handlers, so use `body` to change it.

    Limits can be stacked, also under the middleware. A copy of the environ or scope with another method or path counts
    as another request.
    """

    key: Callable[[Request], RequestKey | Awaitable[RequestKey]] | None
    """Returns the `RequestKey` that selects the bucket. Pass None for a quota that is not per-key.

    The default is `Request.address`, and needs `trusted_proxies`. The caller's IPv6 address becomes its network.
    """
    cost: float | Callable[[Request], float | Awaitable[float]]
    """The tokens to charge. Fractions are rounded up, and 0 is free. Default: 1."""
    plan: Callable[[Request], str | Awaitable[str | None] | None] | None
    """Selects one of the quota's plans. None selects the quota's own limits.

    If it raises, or returns an unknown name or another type, a quota with allowances gives 503, unless the key has an
    assigned plan. Any other quota applies its own limits.
    """
    skip: Callable[[Request], bool | Awaitable[bool]] | None
    """Returns True for requests that always pass and are not counted. Any other true value only logs a warning."""
    without_key: Literal["share", "pass", "refuse"] | None
    """Whether requests without a key share a bucket, pass or get 400. If set, it also applies if `key` raises.

    By default, they get 400 from a quota with allowances, and share a bucket in any other.
    """
    wait: Duration
    """How long a request may wait for tokens. Default: 0."""
    timeout: Duration
    """The longest wait for the cluster's decision, in addition to `wait`. The default is 250 ms.

    The first handshake to complete does not count, but it must also finish within this time, so keep it above two round
    trips. While the cluster decides other takes of this client, a request waits up to 10 s longer.
    """
    count: Collection[int] | Callable[[Response, Request], bool | Awaitable[bool]] | None
    """The statuses that count against the limit, or `count(response, request)`. By default, all count.

    The function must return a bool. Any other value counts the request. A request whose response is cut short always
    counts.

    Every request is charged before it is handled, and refunded afterward, so concurrent requests cannot exceed the
    limit. While requests in flight hold a key's tokens, others wait for a refund within `wait`, or get
    `Retry-After: 1`.
    """
    refund_500: bool
    """Also refunds the rates for a 500 that does not count. By default, only its allowances are refunded.

    Set it only if a 500 never reveals whether a guess was right.
    """
    when_unavailable: Literal["allow", "deny"] | None
    """Whether a request without a decision passes or gets 503. Default: as the quota was last seen, or 503."""
    when_missing: Literal["error", "deny", "allow"]
    """If the quota does not exist: raise (default), respond with 503, or pass."""
    when_forbidden: Literal["error", "deny", "allow"] | None
    """The choices of `when_missing`, for `FORBIDDEN`, `UNAUTHENTICATED`, or a proxy's 401 or 403. Default: "deny"."""
    body: Body | Callable[[dict[str, Any], Request], Body | Awaitable[Body]] | None
    """Replaces the problem document of a 429, with text (str or UTF-8 bytes) or JSON."""
    trusted_proxies: str | Sequence[str]
    """The addresses and networks, or "unix" for a Unix socket, whose `X-Forwarded-For` sets `Request.address`.

    Without `key`, it is required. Pass `[]` if callers connect directly. uvicorn itself trusts `127.0.0.1`.
    """
    ipv6_prefix: int
    """The length of the IPv6 prefix that identifies a client. Default: 64."""


_DEFAULTS: RateLimitOptions = {
    "key": lambda request: request.address,
    "cost": 1,
    "plan": None,
    "skip": None,
    "without_key": None,
    "wait": 0.0,
    "timeout": 0.25,
    "count": None,
    "refund_500": False,
    "when_unavailable": None,
    "when_missing": "error",
    "when_forbidden": None,
    "body": None,
    "trusted_proxies": (),
    "ipv6_prefix": 64,
}
_CHOICES = {
    "without_key": ("share", "pass", "refuse", None),
    "when_unavailable": ("allow", "deny", None),
    "when_missing": ("error", "deny", "allow"),
    "when_forbidden": ("error", "deny", "allow", None),
}


def check_options(given: RateLimitOptions, blocking: bool) -> RateLimitOptions:
    """Returns the options with their defaults."""
    given = cast(RateLimitOptions, {name: plain(value) for name, value in given.items()})
    options: RateLimitOptions = {**_DEFAULTS, **given}
    for name, value in given.items():
        if name not in _DEFAULTS:
            raise InvalidArgumentError(f"a rate limit has no option {name}; use one of {', '.join(_DEFAULTS)}")
        if name in _CHOICES and value not in _CHOICES[name]:
            raise InvalidArgumentError(f"{name} must be one of {_CHOICES[name]}; got {value!r:.80}")
        if name in ("key", "plan", "skip") and value is not None and not callable(value):
            raise InvalidArgumentError(f"{name} must be a function of the request; got {value!r:.80}")
        if blocking and inspect.iscoroutinefunction(value):
            raise InvalidArgumentError(f"{name} is an async function, which WSGI cannot await; pass a plain function")
    if "key" not in given and "trusted_proxies" not in given:
        raise InvalidArgumentError(
            "a rate limit without key limits each address, so it needs trusted_proxies: your proxies' networks, such as"
            ' "10.0.0.0/8", or [] if callers connect directly. For a quota that is not per-key, pass key=None'
        )
    if not callable(options["cost"]):
        to_cost(options["cost"])
    check_integer(options["ipv6_prefix"], "ipv6_prefix", 1, 128)
    if check_seconds(options["wait"], "wait") == math.inf and options["when_unavailable"] == "allow":
        raise InvalidArgumentError('wait=inf outlasts every outage, so when_unavailable="allow" cannot apply')
    if options["key"] is None and options["plan"] is not None:
        raise InvalidArgumentError("plan needs a per-key quota, but key is None; remove one of them")
    _check_count(options)
    return options


def _check_count(options: RateLimitOptions) -> None:
    count, refund_500 = options["count"], options["refund_500"]
    if not isinstance(refund_500, bool):
        raise InvalidArgumentError(f"refund_500 must be True or False; got {refund_500!r:.80}")
    if count is None:
        if refund_500:
            raise InvalidArgumentError("refund_500 needs count, such as count=[401]")
        return
    statuses = count if isinstance(count, list | tuple | set | frozenset | range) else ()
    if not (callable(count) or (statuses and all(isinstance(one, int) and 200 <= one <= 599 for one in statuses))):
        raise InvalidArgumentError(f"count must be a function, or HTTP statuses such as [401, 403]; got {count!r:.80}")
    if options["key"] is None:
        raise InvalidArgumentError(
            'count needs a key, because only a per-key quota can refund; for one bucket, use key=lambda request: "all"'
        )


def ineffective_options(options: RateLimitOptions) -> list[str]:
    """A warning for each checked option that has no effect in combination with the others."""
    unused = ["without_key"] if options["key"] is None else []
    if not any(callable(value) for value in options.values()):  # Nothing can read `request.address`.
        unused += ["trusted_proxies", "ipv6_prefix"]
    given = [name for name in unused if options.get(name) and options.get(name) != _DEFAULTS.get(name)]
    warnings = [f"{name} has no effect, because key is None; remove one of them" for name in given]
    if options["wait"] == math.inf and options["when_unavailable"] is not None:
        warnings.append("when_unavailable has no effect in an outage, which wait=inf outlasts; pass a finite wait")
    return warnings


def to_cost(value: object) -> int:
    value = plain(value)
    if isinstance(value, bool) or not isinstance(value, int | float) or not value >= 0:
        raise InvalidArgumentError(f"a rate limit's cost must be a number of 0 or more; got {value!r:.80}")
    return math.ceil(min(value, TOKENS_MAX))
