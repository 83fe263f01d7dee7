"""A rate limit for one Django view."""

import functools
import inspect
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Unpack, cast

from django.core.signals import got_request_exception  # type: ignore[import-untyped]
from django.http import HttpResponse  # type: ignore[import-untyped]

from .._runtime.core import run
from ..errors import InvalidArgumentError
from ..quota import AsyncQuota, Quota
from ._calls import WrappedCall
from ._charges import inherit_charges
from ._limiter import Limiter, Rejected
from ._options import RateLimitOptions
from ._views import RefundedStream, check_view, refunded_async_stream, start_response

__all__ = ["rate_limit"]

_ON_500 = "leasehold.on_500"  # In META: the refunds that are due if a view's exception becomes a 500.


def rate_limit[View: Callable[..., Any]](
    quota: Quota | AsyncQuota, **options: Unpack[RateLimitOptions]
) -> Callable[[View], View]:
    """Returns a decorator for views. In a class, use `method_decorator(limit)`.

    Async views need the quota of an `AsyncClient`. In Django REST framework, put the decorator below `@api_view` or on
    the handler method, where the user is authenticated.

    `Request.native` is the request that the view gets. Nested calls are charged as for `flask.rate_limit`.
    """
    if not isinstance(quota, Quota | AsyncQuota):
        raise InvalidArgumentError(f"rate_limit needs client.quota(name); got {type(quota).__name__}")
    blocking = isinstance(quota, Quota)
    limiter = Limiter(quota._quota if isinstance(quota, Quota) else quota, options, blocking)

    def decorate(view: View) -> View:
        check_view(view, 'use method_decorator(limit, name="dispatch")')
        # `method_decorator` first decorates a placeholder of its own, and then the bound method on every request.
        if getattr(view, "__module__", None) != "django.utils.decorators" and _is_async(view) == blocking:
            kind, client = ("async", "AsyncClient") if blocking else ("not async", "Client")
            name = getattr(view, "__qualname__", type(view).__name__)
            raise InvalidArgumentError(f"the view {name} is {kind}, so its rate limit needs {client}(...).quota(name)")

        async def limited(request: Any, /, *args: Any, **kwargs: Any) -> Any:
            with WrappedCall():
                return await _respond(limiter, blocking, request, lambda: view(request, *args, **kwargs))

        def limited_blocking(request: Any, /, *args: Any, **kwargs: Any) -> Any:
            return run(limited(request, *args, **kwargs))

        return cast(View, functools.wraps(view)(limited_blocking if blocking else limited))

    return decorate


def _is_async(view: object) -> bool:
    """The `dispatch` method of an async class-based view is a plain function that returns a coroutine."""
    while isinstance(view, functools.partial):
        view = view.func
    return bool(inspect.iscoroutinefunction(view) or getattr(getattr(view, "__self__", None), "view_is_async", False))


async def _respond(limiter: Limiter, blocking: bool, native: Any, call_view: Callable[[], Any]) -> Any:
    if not hasattr(native, "META"):
        raise InvalidArgumentError(
            f"rate_limit got a {type(native).__name__} instead of a request; on a method, use method_decorator(limit)"
        )
    inherit_charges(native.META, getattr(native, "scope", None))
    headers = {name.lower(): value for name, value in native.headers.items()}
    request = limiter.request(native.method, native.path, headers, native.META.get("REMOTE_ADDR"), native.META)
    request = replace(request, native=native)
    if isinstance(verdict := await limiter.decide(request), Rejected):
        status, fields, body = await limiter.response(verdict, request)
        return HttpResponse(body, status=status, headers=dict(fields))
    try:
        response = call_view() if blocking else await call_view()
    except BaseException as error:
        # It counts for now, because only middleware further out knows whether it becomes a 500 or, say, a 401.
        await limiter.end(verdict, request, None)
        if verdict.share is not None and isinstance(error, Exception):
            revise = functools.partial(verdict.share.revise, await limiter.refund_for(500, (), request))
            native.META[_ON_500] = (*native.META.get(_ON_500, ()), revise)
        raise
    if not hasattr(response, "status_code"):  # Django reports this mistake.
        await limiter.end(verdict, request, None)
        return response
    await start_response(verdict, response.status_code, response.headers)
    if (share := verdict.share) is not None:
        refund = await limiter.refund_for(response.status_code, response.headers.items(), request)
        if refund != "nothing" and response.streaming:
            wrap = refunded_async_stream if response.is_async else RefundedStream
            response.streaming_content = wrap(response.streaming_content, share, refund)
        else:
            await share.end(refund)
    return response


def _refund_500(request: Any = None, **_: object) -> None:
    """Django sends this signal only for an exception that it turns into a 500."""
    for revise in getattr(request, "META", {}).pop(_ON_500, ()):
        revise()


got_request_exception.connect(_refund_500)
