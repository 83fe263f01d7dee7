"""A rate limit for one Flask view."""

import functools
import inspect
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Unpack

import flask

from .._runtime.core import run
from ..errors import InvalidArgumentError
from ..quota import Quota
from ._calls import WrappedCall
from ._limiter import Limiter, Rejected
from ._options import RateLimitOptions
from ._views import RefundedStream, check_view, start_response
from ._wsgi import request_of

__all__ = ["rate_limit"]

type View = Callable[..., Any]

_PASSED = "_leasehold_passed"  # On the request, since sub-requests copy the environ: the limits that it has passed.
_APPLIED = "_leasehold_limits_applied"  # On a decorated view: the number of limits that a call of it passes.
_DECLARED = "_leasehold_limits_declared"  # On the function inside: the number of limits above its `def`.


def rate_limit(quota: Quota, **options: Unpack[RateLimitOptions]) -> Callable[[View], View]:
    """Returns a decorator. Put it below `@app.route`, or in a class's `decorators`.

    For a blueprint, use `blueprint.before_request(limit(lambda: None))`. `Request.native` is Flask's request.

    Each call of a decorated view is charged. It is not charged again if it is nested in another such call, or if a
    middleware or hook has made the same charge. A call in another thread is nested only if it has the outer call's
    context, so start it with `asyncio.to_thread` or `contextvars.copy_context().run`.
    """
    if not isinstance(quota, Quota):
        raise InvalidArgumentError(f"a Flask view needs Client(...).quota(name); got {type(quota).__name__}")
    limiter = Limiter(quota._quota, options, blocking=True)

    def decorate(view: View) -> View:
        check_view(view, "add the limit to its list `decorators`")

        @functools.wraps(view)
        def limited(*args: Any, **kwargs: Any) -> Any:
            with WrappedCall() as call:
                result = respond(*args, **kwargs)
                call.has_answer = result is not None
                return result

        def respond(*args: Any, **kwargs: Any) -> Any:
            native = flask.request._get_current_object()  # type: ignore[attr-defined]
            request = replace(request_of(limiter, native.environ), native=native)
            if isinstance(verdict := run(limiter.decide(request)), Rejected):
                status, headers, body = run(limiter.response(verdict, request))
                response = flask.current_app.response_class(body, status)
                response.headers.update(headers)
                return response
            vars(native).setdefault(_PASSED, []).append((limiter, verdict, request))
            return flask.current_app.ensure_sync(view)(*args, **kwargs)

        setattr(limited, _APPLIED, applied := getattr(view, _APPLIED, 0) + 1)
        # A function whose name is already bound is being wrapped by a call, and may also be in use without the limit.
        if inspect.isfunction(inner := inspect.unwrap(view)) and inner.__globals__.get(inner.__name__) is not inner:
            setattr(inner, _DECLARED, applied)
        return limited

    return decorate


@flask.request_started.connect
def _check_order(app: flask.Flask, **_: object) -> None:
    """A decorator above `@app.route` is not part of the registered view. Only a request shows which app that is."""
    if (view := app.view_functions.get(flask.request.endpoint or "")) is None:
        return
    inner = inspect.unwrap(view)
    if getattr(view, _APPLIED, 0) >= (declared := getattr(inner, _DECLARED, 0)):
        return
    # The same function may have one route with the limit, and another without.
    if all(getattr(one, _APPLIED, 0) < declared for one in app.view_functions.values() if inspect.unwrap(one) is inner):
        raise InvalidArgumentError(
            f"the rate limit of {flask.request.endpoint} would never run; move its decorator below the route's"
        )


@flask.request_finished.connect
def _finish(_app: flask.Flask, response: flask.Response, **_: object) -> None:
    """Sees the final response, after error handlers and `after_request` functions."""
    for limiter, verdict, request in reversed(vars(flask.request).pop(_PASSED, [])):
        run(start_response(verdict, response.status_code, response.headers))
        if verdict.share is not None:
            refund = run(limiter.refund_for(response.status_code, response.headers.items(), request))
            has_body = request.method != "HEAD" and response.status_code not in (204, 304)
            if refund != "nothing" and response.is_streamed and has_body:
                response.response = RefundedStream(response.response, verdict.share, refund)  # type: ignore[assignment]
            else:
                run(verdict.share.end(refund))


@flask.request_tearing_down.connect
def _abandon(_app: flask.Flask, exc: BaseException | None = None, **_: object) -> None:
    """A request that ends without a response counts."""
    if exc is None:  # A copy of the context may end before the request does.
        return
    for limiter, verdict, request in vars(flask.request).pop(_PASSED, []):
        run(limiter.end(verdict, request, None))
