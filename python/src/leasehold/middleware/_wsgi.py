"""The WSGI adapter. Where it can, it returns the application's own iterable, so that sendfile keeps working."""

from collections.abc import Callable, Iterable, Iterator
from http import HTTPStatus
from typing import Any, Unpack

from .._runtime.core import run
from ..errors import InvalidArgumentError
from ..quota import Quota
from ._charges import inherit_charges
from ._limiter import Headers, Limiter, Passed, Rejected
from ._options import RateLimitOptions
from ._request import Request

type StartResponse = Callable[..., Callable[[bytes], object]]
type Application = Callable[[dict[str, Any], StartResponse], Iterable[bytes]]


class WSGIRateLimit:
    """WSGI middleware that charges each request to `quota`, under its `key` or its client's address.

    Responses get `RateLimit` headers, and a denied request gets 429.

    Attributes:
        app: The application that it wraps.
    """

    def __init__(self, app: Application, quota: Quota, **options: Unpack[RateLimitOptions]) -> None:
        if not isinstance(quota, Quota):
            raise InvalidArgumentError(f"WSGIRateLimit needs Client(...).quota(name); got {type(quota).__name__}")
        self.app = app
        self._limiter = Limiter(quota._quota, options, blocking=True)

    def __call__(self, environ: dict[str, Any], start_response: StartResponse) -> Iterable[bytes]:
        limiter, request = self._limiter, request_of(self._limiter, environ)
        verdict = run(limiter.decide(request))
        if isinstance(verdict, Rejected):
            status, headers, body = run(limiter.response(verdict, request))
            start_response(f"{status} {HTTPStatus(status).phrase}", headers)
            return [body]
        return _WatchedResponse(limiter, verdict, request).call(self.app, environ, start_response)


class _WatchedResponse:
    """Calls the application, and ends the request by its response when the server closes that."""

    def __init__(self, limiter: Limiter, verdict: Passed, request: Request) -> None:
        self._limiter, self._verdict, self._request = limiter, verdict, request
        self._status: int | None = None
        self._headers: Headers = []
        self._body: Iterable[bytes] = ()
        self._is_complete = False

    def call(self, app: Application, environ: dict[str, Any], start_response: StartResponse) -> Iterable[bytes]:
        def start(status: str, headers: Headers, exc_info: Any = None) -> Callable[[bytes], object]:
            self._status, self._headers = int(status[:3]), headers
            return start_response(status, run(self._verdict.start_response(self._status, headers)), exc_info)

        try:
            self._body = app(environ, start)
        except BaseException as error:
            self._end(500 if isinstance(error, Exception) and self._status is None else None)
            raise
        awaits_status = self._verdict.charge is not None and self._verdict.charge.awaits_response
        return self if awaits_status or self._verdict.share is not None else self._body

    def __iter__(self) -> Iterator[bytes]:
        try:
            for chunk in self._body:  # noqa: UP028 (`yield from` would close the body a second time.)
                yield chunk
        except Exception:
            self._end(None)
            raise
        self._is_complete = True

    def close(self) -> None:
        try:
            if hasattr(self._body, "close"):
                self._body.close()
        finally:
            self._end(self._status if self._is_complete else None)

    def _end(self, status: int | None) -> None:
        run(self._limiter.end(self._verdict, self._request, status, self._headers))


def request_of(limiter: Limiter, environ: dict[str, Any]) -> Request:
    inherit_charges(environ, environ.get("asgi.scope"))
    headers = {
        name.removeprefix("HTTP_").replace("_", "-").lower(): value
        for name, value in environ.items()
        if name.startswith("HTTP_") or (name in ("CONTENT_TYPE", "CONTENT_LENGTH") and value)
    }
    # WSGI presents the bytes of the path as Latin-1.
    path = (environ.get("SCRIPT_NAME", "") + environ.get("PATH_INFO", "")).encode("latin-1", "replace")
    method, peer = environ["REQUEST_METHOD"], environ.get("REMOTE_ADDR")
    return limiter.request(method, path.decode(errors="replace"), headers, peer, environ)
