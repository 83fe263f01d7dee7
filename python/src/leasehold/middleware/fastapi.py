"""A rate limit for FastAPI routes, as a dependency.

A dependency can neither send a response nor see the one that is sent, so `enable_rate_limits` adds an exception handler
and a middleware that do.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, cast

import fastapi
from fastapi.requests import HTTPConnection

from ..errors import InvalidArgumentError
from ..quota import AsyncQuota
from ._asgi import Application, Message, PassedLimit, Receive, Send, call_passed, request_of
from ._limiter import Limiter, Rejected
from ._options import RateLimitOptions
from ._request import Request

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["enable_rate_limits", "rate_limit"]

_PASSED = "leasehold.passed"  # In the scope: the limits that the request has passed.


def enable_rate_limits(app: fastapi.FastAPI) -> None:
    """Call it once for each application whose routes depend on a `rate_limit`."""
    if _RejectedError not in app.exception_handlers:
        app.add_middleware(_Middleware)
        app.add_exception_handler(_RejectedError, _respond)


def rate_limit(quota: AsyncQuota, **options: Unpack[RateLimitOptions]) -> Callable[..., Awaitable[None]]:
    """Returns a dependency, for `Depends`. See `RateLimitOptions`; `request.native` is FastAPI's request.

    `key`, `cost`, `plan` and `skip` may each be a `Depends(...)`, whose result is then used.
    """
    if not isinstance(quota, AsyncQuota):
        raise InvalidArgumentError(f"a FastAPI route needs AsyncClient(...).quota(name); got {type(quota).__name__}")
    injected = {
        name: value
        for name, value in options.items()
        if name in ("key", "cost", "plan", "skip") and isinstance(value, fastapi.params.Depends)
    }
    readers = {name: lambda request, name=name: request.injected[name] for name in injected}
    limiter = Limiter(quota, cast(RateLimitOptions, {**options, **readers}), blocking=False)

    # It has no positional parameter, so that using it as a decorator raises.
    async def use_rate_limit_in_depends(*, connection: HTTPConnection, **values: object) -> None:
        scope = connection.scope
        if scope["type"] != "http":
            raise InvalidArgumentError("rate_limit cannot limit a WebSocket route; call quota.try_take() in it")
        if _PASSED not in scope or _RejectedError not in connection.app.exception_handlers:
            raise InvalidArgumentError("a route has a rate_limit, so call enable_rate_limits(app) on its application")
        request = _InjectedRequest(**{**vars(request_of(limiter, scope)), "native": connection}, injected=values)
        if isinstance(verdict := await limiter.decide(request), Rejected):
            status, headers, body = await limiter.response(verdict, request)
            raise _RejectedError(fastapi.Response(body, status, dict(headers)))
        scope[_PASSED].append((limiter, verdict, request))

    keyword = inspect.Parameter.KEYWORD_ONLY
    parameters = [inspect.Parameter("connection", keyword, annotation=HTTPConnection)]
    parameters += [inspect.Parameter(name, keyword, default=depends) for name, depends in injected.items()]
    use_rate_limit_in_depends.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    return use_rate_limit_in_depends


@dataclass(frozen=True)
class _InjectedRequest(Request):
    injected: Mapping[str, object] = field(default_factory=dict, repr=False)


class _RejectedError(Exception):
    def __init__(self, response: fastapi.Response) -> None:
        super().__init__(f"a rate limit rejected the request with status {response.status_code}")
        self.response = response


async def _respond(_request: fastapi.Request, error: Any) -> fastapi.Response:
    return cast(_RejectedError, error).response


class _Middleware:
    def __init__(self, app: Application) -> None:
        self.app = app

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        passed: list[PassedLimit] = []
        scope[_PASSED] = passed
        await call_passed(self.app, scope, receive, send, passed)
