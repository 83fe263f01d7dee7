"""A rate limit for FastAPI routes, as a dependency.

A dependency can neither send a response nor see the one that is sent, so `enable_rate_limits` adds an exception handler
and a middleware that do.
"""

import inspect
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Unpack, cast

import fastapi
from fastapi.concurrency import run_in_threadpool
from fastapi.requests import HTTPConnection

from ..errors import InvalidArgumentError
from ..quota import AsyncQuota
from ._asgi import (
    Application,
    Message,
    PassedLimit,
    Receive,
    Send,
    call_passed,
    decode_headers,
    encode_headers,
    pass_through,
    request_of,
)
from ._headers import merge_headers
from ._limiter import Headers, Limiter, Rejected
from ._options import RateLimitOptions
from ._request import Request

__all__ = ["enable_rate_limits", "rate_limit"]

_PASSED = "leasehold.passed"  # In the scope: the limits that the request has passed.
_REJECTION_STATUSES = 400, 429, 503


def enable_rate_limits(app: fastapi.FastAPI) -> None:
    """Call it once for each application whose routes depend on `fastapi.rate_limit`. Without it, those routes raise."""
    if _RejectedError not in app.exception_handlers:
        app.add_middleware(_Middleware)
        app.add_exception_handler(_RejectedError, _respond)
    build = app.build_middleware_stack

    # A handler for a status takes precedence over one for a class, and the application may add it after this call.
    def build_middleware_stack() -> Any:
        handlers = app.exception_handlers
        wrapped = {status: _unless_rejected(handlers[status]) for status in _REJECTION_STATUSES if status in handlers}
        app.exception_handlers = {**handlers, **wrapped}
        try:
            return build()
        finally:
            app.exception_handlers = handlers

    app.build_middleware_stack = build_middleware_stack  # type: ignore[method-assign]


def rate_limit(quota: AsyncQuota, **options: Unpack[RateLimitOptions]) -> Callable[..., Awaitable[None]]:
    """Returns a dependency. Use it as `Depends(limit)` on an HTTP route or a router.

    `key`, `cost`, `plan` and `skip` may each be a `Depends(...)`, whose result is then used. `Request.native` is
    FastAPI's request.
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
    async def use_rate_limit_in_depends(
        *, connection: HTTPConnection, response: fastapi.Response | None = None, **values: object
    ) -> None:
        scope = connection.scope
        if scope["type"] != "http":
            raise InvalidArgumentError("rate_limit cannot limit a WebSocket route; call quota.try_take() in it")
        if _PASSED not in scope or _RejectedError not in connection.app.exception_handlers:
            raise InvalidArgumentError("a route has a rate_limit, so call enable_rate_limits(app) on its application")
        request = _InjectedRequest(**{**vars(request_of(limiter, scope)), "native": connection}, injected=values)
        if isinstance(verdict := await limiter.decide(request), Rejected):
            status, headers, body = await limiter.response(verdict, request)
            earlier = [] if response is None else decode_headers(response.raw_headers)
            if any(name == "cache-control" for name, _ in earlier):  # That was meant for the route's own response.
                headers.append(("cache-control", "no-store"))
            raise _RejectedError(verdict, _response(status, merge_headers(earlier, headers), body))
        scope[_PASSED].append((limiter, verdict, request))

    keyword = inspect.Parameter.KEYWORD_ONLY
    parameters = [inspect.Parameter("connection", keyword, annotation=HTTPConnection)]
    parameters += [inspect.Parameter("response", keyword, annotation=fastapi.Response, default=None)]
    parameters += [inspect.Parameter(name, keyword, default=depends) for name, depends in injected.items()]
    use_rate_limit_in_depends.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    return use_rate_limit_in_depends


@dataclass(frozen=True)
class _InjectedRequest(Request):
    injected: Mapping[str, object] = field(default_factory=dict, repr=False)


class _RejectedError(fastapi.HTTPException):
    """Dependencies pass an HTTPException on. One that raises a copy instead keeps the status, detail and headers."""

    def __init__(self, verdict: Rejected, response: fastapi.Response) -> None:
        super().__init__(response.status_code, verdict.problem["detail"], dict(verdict.headers))
        self.response = response


def _response(status: int, headers: Headers, body: bytes) -> fastapi.Response:
    response = fastapi.Response(body, status)
    response.raw_headers = encode_headers(headers)  # A mapping could hold only one Set-Cookie.
    return response


async def _respond(_request: fastapi.Request, error: Any) -> fastapi.Response:
    return cast(_RejectedError, error).response


def _unless_rejected(handler: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps an application's exception handler, so that it gets only the application's own exceptions."""

    async def handle(request: fastapi.Request, error: Exception) -> Any:
        if isinstance(error, _RejectedError):
            return error.response
        if inspect.iscoroutinefunction(handler):
            return await handler(request, error)
        response = await run_in_threadpool(handler, request, error)
        return await response if inspect.isawaitable(response) else response

    return handle


class _Middleware:
    def __init__(self, app: Application) -> None:
        self.app = app

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return await pass_through(self.app, scope, receive, send)
        passed: list[PassedLimit] = []
        scope[_PASSED] = passed
        await call_passed(self.app, scope, receive, send, passed)
