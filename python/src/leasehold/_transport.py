"""Sends a call to the cluster: connection reuse, failover, and retries with jitter within a budget."""

from __future__ import annotations

import contextlib
import json
import math
import os
import random
import socket
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from ._clock import Clock
from ._config import Endpoint, Secrets
from ._http import Connection
from ._runtime import Runtime, lock
from .errors import InvalidArgumentError, LeaseholdError

jitter = random.SystemRandom()  # It has no state for a forked child to share.

_POLLS_PER_SECOND = 50
_POLL_MAX = 30.0  # Most proxies close a connection that is silent for 60 s.
CLEANUP_TIMEOUT = 2.0
_PATIENCE_FACTOR = 2.5  # On a slow cluster, a write takes one or two round trips to etcd.
_PATIENCE_MAX = 10.0
_IDLE_CONNECTIONS_MAX = 64
_UNANSWERED_MAX = 3
_CLEANUPS_MAX = 1024
_FAILOVER = {"UNREACHABLE", "OUTCOME_UNKNOWN", "NO_QUORUM", "SHUTTING_DOWN", "WRONG_CLUSTER"}


def backoff_max(failures: int, persistent: bool) -> float:
    """No lease expires for 1 s after an election, so persistent calls retry at least that often."""
    return min(1.0 if persistent else 2.0, 0.05 * 2.0 ** min(failures - 1, 16))


@dataclass
class Call:
    """One request, with all its attempts."""

    method: str
    path: str
    body: dict[str, Any] | None = None
    headers: dict[str, str] = field(default_factory=dict)
    expect: tuple[str, ...] = ()
    """The integer fields that a successful response must have."""
    repeatable: bool = True
    """False if it must not be sent again once it may have been executed."""
    persistent: bool = False
    """Retried until its deadline, whatever the budget, because giving up would lose a lease or a place in a queue."""
    patience: float = 1.0
    """How long the first attempt waits. It doubles after each round of the endpoints, up to 4 s."""
    waiting: bool = False
    """A queued acquire, which the member answers periodically to show that it is not frozen."""
    logged: bool = False
    """A write that does not wait in a queue, and so takes as long as the cluster's log. Late replies count too."""
    maybe_executed: bool = False


@dataclass
class Reply:
    status: int
    headers: dict[str, str]
    body: dict[str, Any]
    sent: float
    """`Clock.now()` from before the attempt was sent."""

    @property
    def code(self) -> str | None:
        return None if self.status < 400 else str(self.body["code"])

    def error(self) -> LeaseholdError:
        body, header = self.body, self.headers.get("retry-after", "")
        detail = f"{body.get('detail')!s:.1000}"
        if self.code == "INVALID_ARGUMENT":
            return InvalidArgumentError(detail)
        after = body.get("retryAfterMs")
        seconds = after / 1000 if isinstance(after, int) else int(header[:9]) if header.isdecimal() else 0
        unknown = self.status >= 500 and body.get("executed") is not False
        return LeaseholdError(
            str(self.code), detail, bool(body.get("retryable")), "unknown" if unknown else "no", seconds
        )


@dataclass
class _Unanswered:
    """An attempt that has timed out. The cluster may only be slow, and then the next attempt is no faster."""

    connection: Connection
    endpoint: Endpoint
    sent: float


class _ProcessState:
    """What a forked child must not share with its parent."""

    def __init__(self, runtime: Runtime, endpoints: list[Endpoint]) -> None:
        self.pid = os.getpid()
        self.runtime = runtime
        self.endpoints = jitter.sample(endpoints, len(endpoints))  # The first is in use; failed ones go last.
        self.idle: dict[Endpoint, list[Connection]] = {endpoint: [] for endpoint in endpoints}
        self.cleanups: deque[Call] = deque(maxlen=_CLEANUPS_MAX)
        self.waiting: set[int] = set()  # The IDs of the waiting calls in flight.
        self.budget = 10.0
        self.last_retry = -math.inf
        self.write_patience = 0.0  # The least patience of a logged call. It follows how long the last one took.


class Transport:
    def __init__(
        self,
        new_runtime: Callable[[], Runtime],
        endpoints: list[Endpoint],
        secrets: Secrets,
        server_name: str | None,
        name: str | None,
        timeout: float,
        clock: Clock,
    ) -> None:
        self._new_runtime, self._endpoints, self._secrets = new_runtime, endpoints, secrets
        self._server_name, self._name = server_name, name
        self.timeout, self.clock = timeout, clock
        self._process = _ProcessState(new_runtime(), endpoints)
        self._cluster_id: str | None = None
        self._closed = False

    @property
    def _state(self) -> _ProcessState:
        with lock():
            if self._process.pid != os.getpid():
                self._process = _ProcessState(self._new_runtime(), self._endpoints)
            return self._process

    @property
    def runtime(self) -> Runtime:
        return self._state.runtime

    @property
    def write_patience(self) -> float:
        return self._state.write_patience

    @property
    def holder(self) -> str:
        return self._name or f"{socket.gethostname()}:{os.getpid()}"

    async def send(self, call: Call, timeout: float | None = None, cleanup: bool = False) -> Reply:
        """Returns a success or a 4xx problem. Raises the last error if it gets neither within the timeout."""
        state, started = self._state, time.monotonic()
        unanswered: list[_Unanswered] = []
        try:
            reply = await self._send(
                call, started + (self.timeout if timeout is None else timeout), cleanup, unanswered
            )
        except LeaseholdError:
            if unanswered:
                waited = time.monotonic() - started
                state.write_patience = min(_PATIENCE_MAX, max(state.write_patience, _PATIENCE_FACTOR * waited))
            raise
        finally:
            for one in unanswered:
                one.connection.close()
        if call.logged:
            state.write_patience = min(_PATIENCE_MAX, _PATIENCE_FACTOR * (self.clock.now() - reply.sent))
        return reply

    async def _send(self, call: Call, deadline: float, cleanup: bool, unanswered: list[_Unanswered]) -> Reply:
        state = self._state
        failed: dict[Endpoint, str] = {}
        attempt = backoffs = 0
        while True:
            if self._closed and not cleanup:
                raise LeaseholdError("CLOSED", "the client is closed; create a new one")
            attempt += 1
            endpoint, credential = state.endpoints[0], self._secrets.credential
            patience = min(4.0, call.patience * 2 ** min((attempt - 1) // len(state.endpoints), 4))
            patience = max(patience, state.write_patience if call.logged else 0.0)
            try:
                reply = await self._attempt(call, endpoint, attempt, patience, deadline, unanswered)
                if reply.status == 401 and attempt == 1:
                    await self._secrets.refresh(state.runtime, patience, force=True)
                    if self._secrets.credential != credential:
                        continue
                if reply.status == 401:
                    reply.body["retryable"] = self._secrets.rejection_is_retryable()
                elif reply.status < 500:
                    self._secrets.accepted()
                if reply.status < 500 and reply.code != "WRONG_CLUSTER":
                    state.budget = min(50.0, state.budget + 0.1)
                    return reply
                error = reply.error()
            except LeaseholdError as failure:
                error = failure
            if late := await self._late_success(call, unanswered):
                return late
            if error.code in _FAILOVER:
                failed[endpoint] = error.code
                with lock():
                    state.endpoints = sorted(state.endpoints, key=lambda one: one is endpoint)
            error.executed = "unknown" if call.maybe_executed else "no"
            some_may_be_ours = list(failed.values()).count("WRONG_CLUSTER") < len(state.endpoints)
            retry = error.retryable or (error.code == "WRONG_CLUSTER" and some_may_be_ours)
            if not retry or (call.maybe_executed and not call.repeatable):
                raise error
            # Trying each member once is free and immediate. Anything more is a retry.
            delay = 0.0
            if error.code not in _FAILOVER or state.endpoints[0] in failed:
                backoffs += 1
                delay = error.retry_after + jitter.uniform(0, backoff_max(backoffs, call.persistent))
            if time.monotonic() + delay >= deadline or not (delay == 0 or call.persistent or self._spend()):
                raise error
            await state.runtime.sleep(delay)

    async def clean_up(self, call: Call, timeout: float = CLEANUP_TIMEOUT) -> Reply | LeaseholdError:
        """Sends a release or a cancel, even after task cancellation or `close`. `flush` repeats failures."""

        async def send() -> Reply | LeaseholdError:
            try:
                return await self.send(call, timeout, cleanup=True)
            except LeaseholdError as error:
                if error.retryable:
                    self._state.cleanups.append(call)
                return error

        return await self.runtime.shielded(send())

    async def flush(self, limit: int = _CLEANUPS_MAX) -> None:
        """Repeats the cleanups that failed, until one fails again."""
        cleanups = self._state.cleanups
        for _ in range(limit):
            with lock():
                call = cleanups.popleft() if cleanups else None
            if call is None or isinstance(await self.clean_up(call), LeaseholdError):
                return

    async def close(self) -> None:
        try:
            await self.runtime.close()
            await self.flush()
        finally:
            with lock():
                self._closed = True
                for idle in self._state.idle.values():
                    while idle:
                        idle.pop().close()

    def _spend(self) -> bool:
        """Pays for a retry. An empty budget still allows one per second."""
        with lock():
            state, now = self._state, time.monotonic()
            if state.budget < 1 and now - state.last_retry < 1:
                return False
            state.budget, state.last_retry = max(0.0, state.budget - 1), now
            return True

    async def _late_success(self, call: Call, unanswered: list[_Unanswered]) -> Reply | None:
        """The success of an earlier attempt, if one has arrived. Any other outcome is left to the later attempts."""
        for one in list(unanswered):
            with contextlib.suppress(OSError, LeaseholdError):
                response = await one.connection.late_response()
                if response is None:
                    continue
                if response[0] == 200:
                    return self._reply(call, one.endpoint, response, one.sent, earlier=True)
            unanswered.remove(one)
            one.connection.close()
        return None

    async def _attempt(
        self,
        call: Call,
        endpoint: Endpoint,
        attempt: int,
        patience: float,
        deadline: float,
        unanswered: list[_Unanswered],
    ) -> Reply:
        state, connection, reply = self._state, None, None
        idle = state.idle[endpoint]
        try:
            if call.waiting:
                # At 1 s, a waiter leaves a frozen member in time to claim an offer. Many waiters poll less often,
                # or they would overload the member, time out, and overload it further.
                state.waiting.add(id(call))
                poll = min(_POLL_MAX, max(1.0, len(state.waiting) / _POLLS_PER_SECOND))
                call.headers["Leasehold-Poll-Ms"] = str(round(poll * 1000))
                patience += 2 * poll - 1
            await self._secrets.refresh(state.runtime, min(patience, deadline - time.monotonic()))
            with lock():
                # Waiters leave one connection, so that a renewal does not queue behind their handshakes.
                while len(idle) > int(call.waiting) and connection is None:
                    connection = idle.pop()
                    if not connection.reusable():
                        connection.close()
                        connection = None
            if connection is None:
                until = min(deadline, time.monotonic() + (max(1.0, patience - 1) if call.waiting else patience))
                context = self._secrets.context
                connection = await Connection.open(state.runtime, endpoint, context, self._server_name, until)
            # A call that cannot be repeated gains nothing by giving up early.
            until = min(deadline, time.monotonic() + patience) if call.repeatable else deadline
            request = self._encode(endpoint, call, attempt, deadline if call.logged else until)
            earlier, call.maybe_executed, sent = call.maybe_executed, True, self.clock.now()
            return (reply := self._reply(call, endpoint, await connection.exchange(request, until), sent, earlier))
        except OSError as error:
            if connection is not None:
                endpoint.skip(connection.address)
                if call.logged and isinstance(error, TimeoutError) and len(unanswered) < _UNANSWERED_MAX:
                    unanswered.append(_Unanswered(connection, endpoint, sent))
                    connection = None
            raise LeaseholdError("UNREACHABLE", f"{endpoint.url}: {error}", retryable=True) from None
        finally:
            with lock():
                state.waiting.discard(id(call))
                if connection is not None and reply and not self._closed and len(idle) < _IDLE_CONNECTIONS_MAX:
                    idle.append(connection)
                elif connection is not None:
                    connection.close()

    def _reply(
        self, call: Call, endpoint: Endpoint, response: tuple[int, dict[str, str], bytes], sent: float, earlier: bool
    ) -> Reply:
        """`earlier`: another attempt may have been executed."""
        status, headers, content = response
        reply = Reply(status, headers, _decode(call, status, content), sent)
        if status >= 400 and reply.code != "STILL_WAITING" and reply.error().executed == "no":
            call.maybe_executed = earlier
        cluster_id = reply.body.get("clusterId")
        if cluster_id is not None:
            with lock():
                self._cluster_id = self._cluster_id or cluster_id
            if cluster_id != self._cluster_id:
                detail = f"{endpoint.url} is in cluster {cluster_id}, but this client first used {self._cluster_id}"
                raise LeaseholdError("WRONG_CLUSTER", f"{detail}; fix the endpoints or create a new client")
        return reply

    def _encode(self, endpoint: Endpoint, call: Call, attempt: int, until: float) -> bytes:
        fields = {name: value for name, value in (call.body or {}).items() if value is not None}
        try:
            body = b"" if call.body is None else json.dumps(fields, allow_nan=False).encode()
        except (TypeError, ValueError) as error:
            raise InvalidArgumentError(f"an argument is not text or a finite number: {error}") from None
        credential = self._secrets.credential
        headers = {
            "Host": endpoint.authority,
            "Accept": "application/json",
            "Content-Type": body and "application/json",
            "Content-Length": call.method != "GET" and str(len(body)),
            "Authorization": credential and f"Bearer {credential}",
            "Leasehold-Client": self._name,
            # Another cluster may have issued the same fencing token to someone else.
            "Leasehold-Cluster-Id": self._cluster_id,
            "Leasehold-Attempt": min(attempt, 255),
            "Leasehold-Remaining-Ms": max(1, min(10_000, int((until - time.monotonic()) * 1000))),
            **call.headers,
        }
        head = "".join(f"{name}: {value}\r\n" for name, value in headers.items() if value)
        return f"{call.method} {call.path} HTTP/1.1\r\n{head}\r\n".encode("latin-1") + body


def _decode(call: Call, status: int, content: bytes) -> dict[str, Any]:
    """Parses a body. A response that no member would send, such as a proxy's error page, counts as no response."""
    if status == 304 and "If-None-Match" in call.headers:
        return {}
    try:
        body = json.loads(content)
    except (ValueError, RecursionError):
        body = None
    if isinstance(body, dict):
        if status >= 400 and isinstance(body.get("code"), str):
            return body
        if status == 202 and isinstance(body.get("token"), int) and isinstance(body.get("claimWithinMs"), int):
            return body
        if status == 200 and all(isinstance(body.get(name), int) for name in call.expect):
            return body
    raise OSError(f"the response with status {status} is not from a Leasehold member")
