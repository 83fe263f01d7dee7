"""The ASGI adapter, for asyncio. It limits HTTP requests; lifespan events and WebSockets pass through."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, MutableMapping
from typing import Any, Unpack

from .._quotas.takes import Take
from .._transport.refunds import Refunds
from ..errors import InvalidArgumentError
from ..quota import AsyncQuota
from ._charges import record_rejection
from ._limiter import Headers, Limiter, Passed, Rejected
from ._options import RateLimitOptions
from ._request import Request, join_headers

type Message = MutableMapping[str, Any]
type Receive = Callable[[], Awaitable[Message]]
type Send = Callable[[Message], Awaitable[None]]
type Application = Callable[[Message, Receive, Send], Awaitable[None]]
type PassedLimit = tuple[Limiter, Passed, Request]

_READ_AHEAD_MAX = 64 * 1024
_AWAITS_REFUNDS = "leasehold.awaits_refunds"  # In the scope, so that stacked limits wait only once.
_BODY_TYPES = "http.response.body", "http.response.pathsend", "http.response.zerocopysend"


class ASGIRateLimit:
    """ASGI middleware that works like `WSGIRateLimit`, with a quota of an `AsyncClient`. It does not limit WebSockets.

    In FastAPI, call `app.add_middleware(ASGIRateLimit, quota=..., key=...)` before you add CORS, so that browsers can
    read a 429.

    Attributes:
        app: The application that it wraps.
    """

    def __init__(self, app: Application, quota: AsyncQuota, **options: Unpack[RateLimitOptions]) -> None:
        if not isinstance(quota, AsyncQuota):
            raise InvalidArgumentError(f"ASGIRateLimit needs AsyncClient(...).quota(name); got {type(quota).__name__}")
        self.app = app
        self._limiter = Limiter(quota, options, blocking=False)

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return await pass_through(self.app, scope, receive, send)
        limiter, request = self._limiter, request_of(self._limiter, scope)
        evaluated = await limiter.evaluate(request)
        if not isinstance(evaluated, Take):
            return await self._respond(evaluated, request, receive, send)
        # Reading ahead would invite the body of a request that may be rejected.
        if not limiter.wait or "expect" in request.headers:
            return await self._respond(await limiter.charge(evaluated, request), request, receive, send)
        reader, charging = _ReadAhead(receive), asyncio.ensure_future(limiter.charge(evaluated, request))
        try:
            if not await reader.disconnects_before(charging):
                return await self._respond(await charging, request, reader.receive, send)
        finally:
            if charging.cancel():  # The task would record it only after the response.
                record_rejection(request)
            reader.close()
        # Outer middleware expects a response. 499 is the usual status for a client that has gone.
        await send({"type": "http.response.start", "status": 499, "headers": []})
        await send({"type": "http.response.body", "body": b""})

    async def _respond(self, verdict: Passed | Rejected, request: Request, receive: Receive, send: Send) -> None:
        if isinstance(verdict, Rejected):
            status, headers, body = await self._limiter.response(verdict, request)
            await send({"type": "http.response.start", "status": status, "headers": encode_headers(headers)})
            return await send({"type": "http.response.body", "body": body})
        await call_passed(self.app, request.raw, receive, send, [(self._limiter, verdict, request)])


async def pass_through(app: Application, scope: Message, receive: Receive, send: Send) -> None:
    """Delays the end of a lifespan for pending refunds: uvicorn then raises SIGTERM again, which skips `atexit`."""
    if scope["type"] != "lifespan" or _AWAITS_REFUNDS in scope:
        return await app(scope, receive, send)
    scope[_AWAITS_REFUNDS] = True

    has_received = False

    async def watched_receive() -> Message:
        nonlocal has_received
        has_received = True
        return await receive()

    async def send_after_refunds(message: Message) -> None:
        if message["type"].startswith("lifespan.shutdown."):
            await Refunds.flush_all(asyncio.sleep, "the application is shutting down", gives_up=False)
        await send(message)

    try:
        await app(scope, watched_receive, send_after_refunds)
    except Exception:
        if has_received:
            raise
        # This is how an application without a lifespan, such as Django, declines it.
        for _ in "startup", "shutdown":
            await send_after_refunds({"type": f"{(await receive())['type']}.complete"})


def request_of(limiter: Limiter, scope: Message) -> Request:
    headers = join_headers(decode_headers(scope.get("headers", ())))
    peer = client[0] if (client := scope.get("client")) else None
    return limiter.request(scope["method"], scope["path"], headers, peer, scope)


async def call_passed(
    app: Application, scope: Message, receive: Receive, send: Send, passed: list[PassedLimit]
) -> None:
    """Calls the application, which may add to `passed`. Adds their headers to its response, and then ends them."""
    status: int | None = None
    headers: Headers = []
    disconnected = completed = False

    async def end(status: int | None) -> None:
        while passed:
            limiter, verdict, request = passed[-1]
            await limiter.end(verdict, request, status, headers)
            passed.pop()

    async def watched_receive() -> Message:
        nonlocal disconnected
        message = await receive()
        disconnected = disconnected or message["type"] == "http.disconnect"
        return message

    async def watched_send(message: Message) -> None:
        nonlocal status, headers, completed
        if message["type"] == "http.response.start" and passed:
            status, headers = message["status"], decode_headers(message.get("headers", ()))
            for _, verdict, _ in reversed(passed):
                headers = await verdict.start_response(message["status"], headers)
            message = {**message, "headers": encode_headers(headers)}
        # Read before the last message is sent, because servers report a disconnect after every complete response.
        completes = message["type"] in _BODY_TYPES and not message.get("more_body") and not disconnected
        await send(message)
        if completes:
            completed = True
            await end(status)

    try:
        await app(scope, watched_receive, watched_send)
    except Exception:
        if status is None and not disconnected:
            await end(500)
        raise
    finally:
        # Starlette cancels the last `send` of a stream once the response is complete, and with it the first `end`.
        await end(status if completed else None)


class _ReadAhead:
    """ASGI reports a disconnect only through `receive`. The messages that come before it are kept for the app."""

    def __init__(self, receive: Receive) -> None:
        self._receive = receive
        self._reads: deque[asyncio.Future[Message]] = deque()  # Only the last can be pending.

    async def disconnects_before(self, charging: asyncio.Future[Any]) -> bool:
        size = 0
        while size < _READ_AHEAD_MAX:
            self._reads.append(read := asyncio.ensure_future(self._receive()))
            await asyncio.wait([read, charging], return_when=asyncio.FIRST_COMPLETED)
            if charging.done():
                break
            if read.result()["type"] == "http.disconnect":
                return True
            size += max(256, len(read.result().get("body", b"")))
        return False

    async def receive(self) -> Message:
        while self._reads:
            # Frameworks cancel a receive to poll for a disconnect, which must not lose the message.
            await asyncio.shield(read := self._reads[0])
            if self._reads and self._reads[0] is read:
                return self._reads.popleft().result()
        return await self._receive()

    def close(self) -> None:
        for read in self._reads:
            read.cancel()


def decode_headers(headers: Iterable[tuple[bytes, bytes]]) -> Headers:
    return [(name.decode("latin-1"), value.decode("latin-1")) for name, value in headers]


def encode_headers(headers: Headers) -> list[tuple[bytes, bytes]]:
    return [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers]
