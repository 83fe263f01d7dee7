"""The WSGI adapter. It returns the application's own iterable, so streaming, `close()` and sendfile keep working."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from .._quotas.takes import Take
from .._runtime.core import run
from ..errors import InvalidArgumentError
from ..quota import Quota
from ._limiter import Headers, Limiter, Rejected
from ._options import RateLimitOptions
from ._request import Request

if TYPE_CHECKING:
    from typing_extensions import Unpack

StartResponse = Callable[..., Callable[[bytes], object]]
Application = Callable[[dict[str, Any], StartResponse], Iterable[bytes]]


class WSGIRateLimit:
    """Charges each request to `quota`, by default under its client's address. See `RateLimitOptions`."""

    def __init__(self, app: Application, quota: Quota, **options: Unpack[RateLimitOptions]) -> None:
        if not isinstance(quota, Quota):
            raise InvalidArgumentError(f"WSGIRateLimit needs Client(...).quota(name); got {type(quota).__name__}")
        self.app = app
        self._limiter = Limiter(quota._quota, options, blocking=True)

    def __call__(self, environ: dict[str, Any], start_response: StartResponse) -> Iterable[bytes]:
        limiter, request = self._limiter, self._request(environ)
        evaluated = run(limiter.evaluate(request))
        verdict = run(limiter.charge(evaluated)) if isinstance(evaluated, Take) else evaluated
        if isinstance(verdict, Rejected):
            status, headers, body = run(limiter.response(verdict, request))
            start_response(f"{status} {HTTPStatus(status).phrase}", headers)
            return [body]

        def start(status: str, headers: Headers, exc_info: Any = None) -> Callable[[bytes], object]:
            return start_response(status, verdict.add_to(headers), exc_info)

        return self.app(environ, start)

    def _request(self, environ: dict[str, Any]) -> Request:
        headers = {
            name.removeprefix("HTTP_").replace("_", "-").lower(): value
            for name, value in environ.items()
            if name.startswith("HTTP_") or (name in ("CONTENT_TYPE", "CONTENT_LENGTH") and value)
        }
        # WSGI presents the bytes of the path as Latin-1.
        path = (environ.get("SCRIPT_NAME", "") + environ.get("PATH_INFO", "")).encode("latin-1", "replace")
        method, peer = environ["REQUEST_METHOD"], environ.get("REMOTE_ADDR")
        return self._limiter.request(method, path.decode(errors="replace"), headers, peer, environ)
