"""Sends a call to the cluster: connection reuse, failover, and retries with jitter within a budget."""

from __future__ import annotations

import json
import math
import os
import random
import re
import socket
import time
import weakref
from collections import OrderedDict, deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Literal, Protocol

from ._activity import Activity
from ._clock import Clock
from ._config import Endpoint, Secrets, log
from ._failures import DeadlineError, NetworkError, ProxyError, is_interruption, is_io_failure
from ._http import Connection
from ._lanes import Lane, Lanes
from ._refunds import Refunds
from ._runtime import Runtime, Wakeup, lock, run
from ._sequences import Sequences, sequences_of
from ._stalls import StallMeter
from ._timers import spawn
from .errors import InvalidArgumentError, LeaseholdError, closed_error

jitter = random.SystemRandom()  # It has no state for a forked child to share.

_JSON = json.JSONEncoder(allow_nan=False)
_WAITED_MAX = 7 * 86400
WAIT_MAX = 3600.0  # The longest wait that one request can ask for.
_WARNING_INTERVAL = 60.0
CLEANUP_TIMEOUT = 2.0
_PATIENCE_FACTOR = 2.5  # On a slow cluster, a write takes one or two round trips to etcd.
_PATIENCE_MAX = 10.0
_CONNECT_PATIENCE_MAX = 3.0
_IDLE_CONNECTIONS_MAX = 64
_UNANSWERED_MAX = 3
_LATE_WAIT = 0.1  # How often a thread that waits for a late response checks whether it is still needed.
_ATTEMPT_MAX = 65535
REDIALS_MAX = 2  # The immediate retries after a member has stopped. One endpoint may lead to several members.
_CLEANUPS_MAX = 4096
OUTAGE = {"UNREACHABLE", "OUTCOME_UNKNOWN", "NO_QUORUM", "SHUTTING_DOWN"}
_FAILOVER = {*OUTAGE, "WRONG_CLUSTER"}
_REDIRECTS = (301, 302, 303, 307, 308)


def backoff_max(failures: int, persistent: bool) -> float:
    """No lease expires for 1 s after an election, so persistent calls retry at least that often."""
    return min(1.0 if persistent else 2.0, 0.05 * 2.0 ** min(failures - 1, 16))


class Observer(Protocol):
    """Learns the outcome of each attempt of a call."""

    def answered(self) -> None:
        """A member has responded with a status below 500."""

    def failed(self, error: LeaseholdError, since: float) -> None:
        """`since` is the `time.monotonic()` from which the member was failing. Raising the error ends the call."""

    def why_waiting(self) -> str | None:
        """For the warning about a wait that goes on through an outage. None if the outage is about to end the wait."""


class Abort:
    """Lets another thread end a call with CLOSED, even in the middle of a long poll."""

    def __init__(self) -> None:
        self.requested = False
        self.waiter: Wakeup | None = None
        self.sending: weakref.ref[_Sending] | None = None

    def request(self) -> None:
        """Wakes the call where it waits now. Repeat it until the call has ended: it may have been about to wait."""
        with lock():
            self.requested = True
            if self.waiter is not None:
                self.waiter.set()
            if self.sending is not None and (sending := self.sending()) is not None:
                sending.caller.set()
                if (connection := sending.connection) is not None:
                    connection.shut_down()


@dataclass
class Call:
    """One request, with all its attempts."""

    method: str
    path: str
    body: dict[str, Any] | None = None
    headers: dict[str, str] = field(default_factory=dict)
    expect: tuple[str, ...] = ()
    """The integer fields that a successful response must have."""
    keeps_none: bool = False
    """Fields of the body that are None are sent as null, instead of being omitted."""
    repeatable: bool = True
    """False if it must not be sent again once it may have been executed."""
    repeats_if_cut: int = 0
    """How often it is sent again anyway if its connection closes without a response, as when a member stops."""
    persistent: bool = False
    """Retried until its deadline, whatever the budget, because giving up would lose a lease or a place in a queue."""
    final: tuple[str, ...] = ()
    """The codes of 5xx problems that are returned like a 4xx problem, instead of being retried."""
    patience: float = 1.0
    """How long the first attempt waits. It doubles after each round of the endpoints, up to 4 s."""
    connect_patience: float = 0.0
    """The least that an attempt waits for a new connection with its TLS handshake."""
    separate_handshake: bool = False
    """For a timeout that may cover only one round trip. The first handshake to complete does not count against it, and
    one that it cuts short is completed in a thread, for a later call. Nothing has been sent on such a connection."""
    renewal: bool = False
    """A renewal or a claim, which queues behind no other kind of request."""
    background: bool = False
    """Sent by one of this library's threads, which blocks even if the client is for asyncio."""
    not_after: float = math.inf
    """Time queued for a connection extends the timeout, but not beyond this `time.monotonic()`."""
    expires: float = math.inf
    """Stalls of this process extend the timeout and `not_after`, but not beyond this `time.monotonic()`."""
    superseded: Callable[[], bool] | None = None
    """Once it returns true, the call raises `SupersededError` instead of waiting."""
    logged: bool = False
    """A write that does not wait in a queue, and so takes as long as the cluster's log. Late replies count too."""
    waiting_since: float | None = None
    """The `time.monotonic()` that sets a waiting take's place in the queue, at any member."""
    current_headers: Callable[[], dict[str, str]] | None = None
    """Returns the headers whose values change from one attempt to the next."""
    current_fields: Callable[[], dict[str, Any]] | None = None
    """The same for fields of the body."""
    optional_fields: Callable[[], dict[str, Any]] | None = None
    """The same for fields that a member before 0.6.0 rejects. It then becomes None, and the call is sent again."""
    attempts: int | None = None
    """The attempts so far, if their numbers must keep rising from one poll or `send` to the next."""
    maybe_executed: bool = False
    observer: Observer | None = None
    on_success: Callable[[], None] | None = None
    """For `clean_up`, which may succeed after its caller has left."""
    on_late_success: Callable[[Reply], None] | None = None
    """For a logged call. A thread reads its late replies as they arrive, until it is superseded, even if it fails."""
    abort: Abort | None = None

    def check_not_aborted(self) -> None:
        if self.abort is not None and self.abort.requested:
            raise closed_error()


@dataclass
class Reply:
    status: int
    headers: dict[str, str]
    body: dict[str, Any]
    sent: float
    """`Clock.now()` from before the attempt was sent."""
    in_doubt: bool = False
    """Another attempt of its call may have been executed."""

    @property
    def code(self) -> str | None:
        return None if self.status < 400 else str(self.body["code"])

    def rejects(self, name: str) -> bool:
        """Whether the member is too old to know this field or query parameter. It has then executed nothing."""
        if self.code != "INVALID_ARGUMENT":
            return False
        kind, _, names = str(self.body.get("detail")).partition(": ")
        return kind in ("unknown field", "unknown query parameter") and f'"{name}"' in names

    def error(self) -> LeaseholdError:
        body, header = self.body, self.headers.get("retry-after", "")
        detail = f"{body.get('detail')!s:.1000}"
        after = body.get("retryAfterMs")
        seconds = after / 1000 if isinstance(after, int) else int(header[:9]) if header.isdecimal() else 0
        error = (
            InvalidArgumentError(detail)
            if self.code == "INVALID_ARGUMENT"
            else LeaseholdError(str(self.code), detail, bool(body.get("retryable")), retry_after=seconds)
        )
        if self.in_doubt or (self.status >= 500 and body.get("executed") is not False):
            error.executed = "unknown"
        return error


@dataclass
class _Unanswered:
    """An attempt that has timed out. The cluster may only be slow, and then the next attempt is no faster."""

    connection: Connection
    endpoint: Endpoint
    sent: float
    place: Wakeup
    """Its place in the lane for late responses."""
    in_thread: bool = False
    """A thread reads and closes the connection, instead of the call."""

    def close(self, lanes: Lanes) -> None:
        self.connection.close()
        lanes.late.leave(self.place)


@dataclass
class _Wait:
    """A call that waits at the member, which answers each poll in time to show that it is not frozen."""

    waiter: Wakeup
    end: float
    polled: bool = False


@dataclass
class _Sending:
    """What one `send` holds. Its methods are idempotent."""

    call: Call
    runtime: StallMeter
    lanes: Lanes
    lane: Lane
    caller: Wakeup
    deadline: float
    """On the clock of `runtime`, like every timeout of an attempt."""
    wait: _Wait | None
    connection: Connection | None = None
    unanswered: list[_Unanswered] = field(default_factory=list)
    timed_out: bool = False
    """The last attempt got no response in time."""
    connected: bool = False
    """An attempt has opened a connection."""
    handshake_cut_short: bool = False
    """The deadline has passed during a `separate_handshake`, so the member may only be far away."""
    retried_at: float | None = None
    """When it last retried, on the monotonic clock. None if the budget was empty from its first retry on."""
    cuts: int = 0
    """The attempts whose connection closed before the response."""
    proxy_error: str = ""
    """The latest redirect or rejection by a proxy, which an attempt that fails later must not hide."""

    @property
    def repeats(self) -> bool:
        """Whether `repeats_if_cut` allows another attempt."""
        return 0 < self.cuts <= self.call.repeats_if_cut

    def end_attempt(self) -> None:
        if self.connection is not None:
            self.connection.close()
            self.connection = None
        self.lane.leave(self.caller)

    def close(self) -> None:
        self.end_attempt()
        for one in self.own_unanswered():
            one.close(self.lanes)

    def own_unanswered(self) -> list[_Unanswered]:
        return [one for one in self.unanswered if not one.in_thread]


class _ProcessState:
    """What a forked child must not share with its parent."""

    def __init__(self, runtime: Runtime, endpoints: list[Endpoint]) -> None:
        self.pid = os.getpid()
        self.runtime = runtime
        self.endpoints = jitter.sample(endpoints, len(endpoints))  # The first is in use; failed ones go last.
        self.idle: dict[Endpoint, list[Connection]] = {endpoint: [] for endpoint in endpoints}
        self.answered_at = dict.fromkeys(endpoints, -math.inf)  # The last response below 500, or late handshake.
        self.cleanups: deque[Call] = deque(maxlen=_CLEANUPS_MAX)
        self.lanes = Lanes()
        self.activity = Activity()
        self.refunds = Refunds(len(endpoints))
        self.warned_at = -math.inf
        self.budget = 10.0
        self.last_retry = -math.inf
        self.write_patience = 0.0  # How long a logged call waits for a member. It follows how long the last one took.
        self.connect_patience = 0.0  # The same for a connection with its TLS handshake.

    def demote(self, endpoint: Endpoint) -> None:
        with lock():
            self.endpoints = sorted(self.endpoints, key=lambda one: one is endpoint)

    def fail_over(self, endpoint: Endpoint, stopping: bool = False) -> None:
        with lock():
            self.demote(endpoint)
            while (stopping or self.endpoints[0] is not endpoint) and self.idle[endpoint]:
                self.idle[endpoint].pop().close()


class Transport:
    def __init__(
        self,
        new_runtime: Callable[[], Runtime],
        endpoints: list[Endpoint],
        secrets: Secrets,
        server_name: str | None,
        name: str | None,
        holder: str | None,
        timeout: float,
        clock: Clock,
        record_error_messages: bool,
    ) -> None:
        self._new_runtime, self._endpoints, self._secrets = new_runtime, endpoints, secrets
        self._server_name, self._name, self._holder = server_name, name, holder
        self.timeout, self.clock, self.record_error_messages = timeout, clock, record_error_messages
        self._process = _ProcessState(new_runtime(), endpoints)
        self.cluster_id: str | None = None
        # Sequences are scoped to the principal, which is the name unless there is a credential.
        self._identity = frozenset(endpoint.url for endpoint in endpoints), None if secrets.authenticates else name
        self._closed = False
        self.counted: dict[tuple[str, ...], bool] = {}
        """Whether the cluster counts, and so deduplicates, a take from these quotas. See `TakeRequest`."""
        self.fails_open: OrderedDict[str, bool] = OrderedDict()
        """Whether a quota's `whenUnavailable` was "allow" at its last take. The least recently used come first."""
        self.warned_jobs: set[tuple[str, str]] = set()
        """The name and topic of each warning that `run_once` logs only once."""

    @property
    def _state(self) -> _ProcessState:
        if (process := self._process).pid == os.getpid():
            return process
        with lock():
            if self._process.pid != os.getpid():
                self._process = _ProcessState(self._new_runtime(), self._endpoints)
            return self._process

    @property
    def runtime(self) -> Runtime:
        return self._state.runtime

    @property
    def lanes(self) -> Lanes:
        return self._state.lanes

    @property
    def activity(self) -> Activity:
        return self._state.activity

    @property
    def refunds(self) -> Refunds:
        return self._state.refunds

    @property
    def sequences(self) -> Sequences:
        return sequences_of(self._identity)

    @property
    def write_patience(self) -> float:
        return self._state.write_patience

    @property
    def connect_patience(self) -> float:
        return self._state.connect_patience

    @property
    def holder(self) -> str:
        return self._holder or f"{socket.gethostname()}:{os.getpid()}"

    @property
    def closed(self) -> bool:
        return self._closed or self.activity.closing

    def check_open(self) -> None:
        if self.closed:
            raise closed_error()

    async def send(self, call: Call, timeout: float | None = None, cleanup: bool = False) -> Reply:
        """Returns a success or a 4xx problem. Raises the last error if it gets neither within the timeout."""
        return await self._send(call, self.timeout if timeout is None else timeout, cleanup, None)

    async def wait(self, call: Call, wait_end: float, target: Hashable, timeout: float | None = None) -> Reply:
        """Long-polls an acquire or a take until `wait_end`, a `time.monotonic()` that may be infinite.

        The call needs a request ID. Each attempt sets its `waitMs`, and outages are retried for the whole wait.
        Calls with an equal `target` must be served in order of arrival. Returns STILL_WAITING only after `wait_end`.
        """
        lanes, wait = self._state.lanes, _Wait(self.runtime.wakeup(), wait_end)
        call.persistent, timeout = True, self.timeout if timeout is None else timeout
        if call.abort is not None:
            call.abort.waiter = wait.waiter
        try:
            try:
                lanes.add_waiter(wait.waiter, target)
                while not lanes.may_poll(wait.waiter, target) and time.monotonic() < wait_end:
                    call.check_not_aborted()
                    await wait.waiter.wait(wait_end - time.monotonic())
                while True:
                    reply = await self._send(call, max(0.0, wait_end - time.monotonic()) + timeout, False, wait)
                    if reply.code != "STILL_WAITING" or time.monotonic() >= wait_end:
                        return reply
                    wait.polled = True
            finally:
                lanes.remove_waiter(wait.waiter, target)
        except BaseException:
            lanes.remove_waiter(wait.waiter, target)  # A signal handler may have interrupted the first.
            raise

    async def _send(self, call: Call, timeout: float, cleanup: bool, wait: _Wait | None) -> Reply:
        state = self._state
        runtime, lanes = Runtime() if call.background else state.runtime, state.lanes
        lane = lanes.cleanups if cleanup else lanes.renewals if call.renewal else lanes.calls
        meter = StallMeter(runtime, call.expires, call.superseded)
        sending = _Sending(call, meter, lanes, lane, runtime.wakeup(), meter.now() + timeout, wait)
        if call.abort is not None:
            call.abort.sending = weakref.ref(sending)
        try:
            reply = await self._retry(sending, cleanup)
            if sending.unanswered:  # Each attempt has released everything else.
                sending.close()
        except BaseException as error:
            sending.close()
            if call.maybe_executed and isinstance(error, LeaseholdError):
                error.executed = "unknown"
            if sending.unanswered and isinstance(error, LeaseholdError):
                waited = meter.now() - (sending.deadline - timeout)
                state.write_patience = min(_PATIENCE_MAX, max(state.write_patience, _PATIENCE_FACTOR * waited))
            raise
        if call.logged and reply.code != "QUOTA_EXCEEDED":  # A denial needs no write.
            self._adapt_write_patience(sending, reply)
        return reply

    def _adapt_write_patience(self, sending: _Sending, reply: Reply) -> None:
        took = max(0.0, self.clock.now() - reply.sent - sending.runtime.stalled)
        self._state.write_patience = min(_PATIENCE_MAX, _PATIENCE_FACTOR * took)

    async def _admit(self, sending: _Sending) -> None:
        """Waits for room in the call's lane. While members answer the calls ahead, the time does not count."""
        lanes, wait, queued_at = sending.lanes, sending.wait, time.monotonic()
        if wait is not None:
            if wait.waiter in lanes.waiting.admitted:
                sending.lane = lanes.waiting
                return
            sending.lane = lanes.rotating if wait.polled and queued_at < wait.end else lanes.joining
        lane, deadline = sending.lane, sending.deadline
        lane.enter(sending.caller)
        while True:
            sending.deadline = min(sending.call.not_after, deadline + max(0.0, lane.answered_at - queued_at))
            if sending.caller in lane.admitted:
                return
            if (left := sending.deadline - sending.runtime.now()) <= 0:
                code = "OVERLOADED" if sending.deadline == sending.call.not_after else "UNREACHABLE"
                detail = f"all {lane.size} of this client's connections for such requests are waiting for a response"
                raise LeaseholdError(code, detail, retryable=True)
            sending.call.check_not_aborted()
            await sending.runtime.wait(sending.caller, left)

    async def _retry(self, sending: _Sending, cleanup: bool) -> Reply:
        state, call, started = self._state, sending.call, sending.runtime.now()
        failed: dict[Endpoint, str] = {}
        attempt = backoffs = redials = 0
        refusal: LeaseholdError | None = None
        last_response, any_timed_out = "", False
        while True:
            await self._admit(sending)
            call.check_not_aborted()
            # While a drain closes the client, `renew_for` still covers the work that is stopping.
            if not cleanup and (self._closed or not (call.renewal and call.background)):
                self.check_open()
            if state.pid != os.getpid():  # Greenlets and tasks survive a fork.
                raise LeaseholdError("CLOSED", "the call began before a fork, and continues only in the parent")
            any_timed_out = any_timed_out or sending.timed_out
            attempt, sending.timed_out = attempt + 1, False
            endpoint, credential = state.endpoints[0], self._secrets.credential
            patience = min(4.0, call.patience * 2 ** min((attempt - 1) // len(state.endpoints), 4))
            attempted_at = time.monotonic()
            write_patience = state.write_patience if call.logged else 0.0
            if call.on_late_success is not None and not any_timed_out and sending.lanes.late.has_room:
                # A frozen member must leave time to renew at another. If it is only slow, its late reply counts.
                write_patience = min(write_patience, (call.expires - attempted_at) / 3)
            patience = max(patience, write_patience)
            try:
                reply = await self._attempt(sending, endpoint, attempt, patience)
                if reply.status == 401 and attempt == 1:
                    await self._secrets.refresh(sending.runtime, patience, force=True)
                    if self._secrets.credential != credential:
                        continue
                if call.optional_fields is not None and reply.code == "INVALID_ARGUMENT":
                    call.optional_fields = None
                    continue
                if reply.status == 401:
                    reply.body["retryable"] = self._secrets.rejection_is_retryable()
                elif reply.status < 500:
                    self._secrets.accepted()
                if (reply.status < 500 and reply.code != "WRONG_CLUSTER") or reply.code in call.final:
                    state.budget = min(50.0, state.budget + 0.1)
                    if call.observer is not None:
                        call.observer.answered()
                    return reply
                error = reply.error()
                last_response = f"{endpoint.url} last responded with {error}"
            except LeaseholdError as failure:
                call.check_not_aborted()  # The member is not at fault.
                error = failure
                if last_response and error.code == "UNREACHABLE":  # The member that is down may not be the cause.
                    error.args = (f"{error}; {last_response}",)
                if error.code == "UNREACHABLE" and sending.proxy_error not in str(error):
                    error.args = (f"{error}; {sending.proxy_error}",)
            if late := await self._late_success(sending):
                return late
            if error.code in _FAILOVER:
                failed[endpoint] = error.code
                if not sending.handshake_cut_short:
                    state.fail_over(endpoint, stopping=error.code == "SHUTTING_DOWN")
                elif state.answered_at[endpoint] < attempted_at:
                    state.demote(endpoint)
            # An attempt that the deadline cuts short is no sign of an outage, on which the caller may fail open.
            if refusal is not None and sending.timed_out and sending.runtime.now() >= sending.deadline:
                error = refusal
            refusal = error if error.code in ("LIMIT_REACHED", "OVERLOADED") else None
            if call.observer is not None:
                call.observer.failed(error, attempted_at if sending.timed_out else time.monotonic())
            some_may_be_ours = list(failed.values()).count("WRONG_CLUSTER") < len(state.endpoints)
            assumed = "Leasehold-Cluster-Id" in call.headers  # The caller has only guessed the cluster.
            retry = error.retryable or (error.code == "WRONG_CLUSTER" and some_may_be_ours and not assumed)
            if not retry or (call.maybe_executed and not call.repeatable and not sending.repeats):
                raise error
            # Trying each member once is free and immediate. Anything more is a retry.
            delay = 0.0
            if error.code not in _FAILOVER or state.endpoints[0] in failed:
                stopped = error.code == "SHUTTING_DOWN" or sending.repeats
                if stopped and redials < REDIALS_MAX:
                    redials += 1
                else:
                    backoffs += 1
                    # The hint of a member that is stopping does not apply to the next one.
                    hint = 0.0 if error.code == "SHUTTING_DOWN" else error.retry_after
                    delay = hint + jitter.uniform(0, backoff_max(backoffs, call.persistent))
            # One short stall times out a whole lane, which no budget covers. The lane and the patience limit that rate.
            free = delay == 0 or call.persistent or sending.timed_out
            if not free:
                delay = self._pay_for_retry(sending, delay, error.code in OUTAGE - {"OUTCOME_UNKNOWN"})
            if sending.runtime.now() + delay >= sending.deadline:
                raise error
            if sending.wait is not None and sending.runtime.now() - started >= min(self.timeout, _WARNING_INTERVAL):
                self._warn_of_outage(call, error)
            if delay > 0:  # On a busy event loop, even a sleep of no time is slow.
                await sending.runtime.sleep(delay)

    def _warn_of_outage(self, call: Call, error: LeaseholdError) -> None:
        """A long wait raises nothing, so a wrong endpoint would otherwise look like a busy lease."""
        state, now = self._state, time.monotonic()
        why = "until its wait ends" if call.observer is None else call.observer.why_waiting()
        if why is not None and now - state.warned_at >= _WARNING_INTERVAL:
            state.warned_at = now
            log.warning("%s %s keeps failing, and is retried %s: %s", call.method, call.path, why, error)

    async def clean_up(self, call: Call, timeout: float = CLEANUP_TIMEOUT) -> Reply | LeaseholdError:
        """Sends a release or a cancel, even after task cancellation or `close`. `flush` repeats failures."""

        async def send(timeout: float) -> Reply | LeaseholdError:
            try:
                reply = await self.send(call, timeout, cleanup=True)
            except LeaseholdError as error:
                if error.retryable:
                    self._state.cleanups.append(call)
                return error
            if reply.code is None and call.on_success is not None:
                call.on_success()
            return reply

        return await (Runtime() if call.background else self.runtime).complete(send, timeout, CLEANUP_TIMEOUT)

    async def flush(self, limit: int = _CLEANUPS_MAX, background: bool = False) -> None:
        """Repeats the cleanups that failed, until one fails again."""
        cleanups = self._state.cleanups
        for _ in range(limit):
            with lock():
                call = cleanups.popleft() if cleanups else None
            if call is None:
                return
            call.background = background
            if isinstance(await self.clean_up(call), LeaseholdError):
                return

    async def close(self) -> None:
        try:
            await self.runtime.close()
            await self.flush()
            await self.refunds.flush(self.runtime)
        finally:
            self.disconnect()

    def disconnect(self) -> None:
        """The last step of closing. From now on, only cleanups are sent."""
        with lock():
            self._closed = True
            for idle in self._state.idle.values():
                while idle:
                    idle.pop().close()

    def _pay_for_retry(self, sending: _Sending, delay: float, outage: bool) -> float:
        """The delay before a retry, or infinity if the budget allows none. An empty budget still allows one per second.

        In an outage, the call that emptied the budget waits for that retry, and so lasts until its timeout. The others
        fail at once, so that a program that goes on without the cluster is held up only once.
        """
        with lock():
            state, now = self._state, time.monotonic()
            wait = max(0.0, state.last_retry + 1 - now) if state.budget < 1 else 0.0
            if wait > 0 and not (outage and sending.retried_at == state.last_retry):
                return math.inf
            delay = max(delay, wait)
            if sending.runtime.now() + delay < sending.deadline:
                if state.budget >= 1 or sending.retried_at is not None:
                    sending.retried_at = now + wait
                state.budget, state.last_retry = max(0.0, state.budget - 1), now + wait
            return delay

    async def _late_success(self, sending: _Sending) -> Reply | None:
        """The success of an earlier attempt, if one has arrived. Any other outcome is left to the later attempts."""
        for one in sending.own_unanswered():
            outcome = await self._late_outcome(sending.call, one, 0.0)
            if isinstance(outcome, Reply):
                return outcome
            if outcome == "failed":
                one.close(sending.lanes)
                sending.unanswered.remove(one)
        return None

    async def _late_outcome(self, call: Call, one: _Unanswered, wait: float) -> Reply | Literal["pending", "failed"]:
        try:
            response = await one.connection.late_response(wait)
            if response is None:
                return "pending"
            if response[0] == 200:
                return self._reply(call, one.endpoint, response, one.sent, earlier=True)
        except (OSError, LeaseholdError) as error:
            if isinstance(error, OSError) and not is_io_failure(error):
                raise
        return "failed"

    def _read_in_thread(self, sending: _Sending, one: _Unanswered, on_success: Callable[[Reply], None]) -> None:
        call, until = sending.call, time.monotonic() + _PATIENCE_MAX
        try:
            one.connection.runtime = Runtime()
            while time.monotonic() < until and not self._closed and not (call.superseded and call.superseded()):
                outcome = run(self._late_outcome(call, one, _LATE_WAIT))
                if isinstance(outcome, Reply):
                    self._adapt_write_patience(sending, outcome)
                    on_success(outcome)
                if outcome != "pending":
                    return
        finally:
            one.close(sending.lanes)

    async def _attempt(self, sending: _Sending, endpoint: Endpoint, attempt: int, patience: float) -> Reply:
        call, wait, sent = sending.call, sending.wait, None
        try:
            if wait is not None:
                poll = sending.lanes.poll_seconds(sending.lane)
                if call.body and call.body.get("waitForever"):  # The member does not know when the wait ends.
                    poll = max(0.001, min(poll, wait.end - time.monotonic()))
                call.headers["Leasehold-Poll-Ms"] = str(round(poll * 1000))
                patience += max(poll, 2 * poll - 1)
            connection = await self._connect(sending, endpoint, max(1.0, patience - 1) if wait else patience)
            if wait is not None:
                wait_ms = max(1, math.ceil(min(WAIT_MAX, wait.end - time.monotonic()) * 1000))
                call.body = {**(call.body or {}), "waitMs": wait_ms}
            if call.waiting_since is not None:
                waited = min(_WAITED_MAX, time.monotonic() - call.waiting_since)
                call.headers["Leasehold-Waited-Ms"] = str(int(waited * 1000))
            if call.current_headers is not None:
                call.headers.update(call.current_headers())
            if call.current_fields is not None:
                call.body = {**(call.body or {}), **call.current_fields()}
            now, deadline = sending.runtime.now(), sending.deadline
            # A call that cannot be repeated gains nothing by giving up early.
            until = min(deadline, now + patience) if call.repeatable or wait else deadline
            if call.attempts is not None:
                attempt = call.attempts = call.attempts + 1
            remaining = (deadline if call.logged else until) - now
            if call.on_late_success is not None:  # Its success counts even after the call has timed out.
                remaining = max(remaining, call.expires - time.monotonic())
            request = self._encode(endpoint, call, attempt, remaining)
            earlier, call.maybe_executed, sent = call.maybe_executed, True, self.clock.now()
            reply = self._reply(call, endpoint, await connection.exchange(request, until), sent, earlier)
            with lock():
                state = self._state
                if reply.status < 500:
                    sending.lane.answered_at = state.answered_at[endpoint] = time.monotonic()
                if self._may_keep_idle(state, endpoint):
                    sending.connection = None
                    state.idle[endpoint].append(connection)
            return reply
        except OSError as error:
            if not is_io_failure(error):
                raise
            sending.timed_out = isinstance(error, DeadlineError)
            if isinstance(error, ProxyError):
                sending.proxy_error = f"{endpoint.url}: {error}"
            if sending.connection is not None and sent is not None:
                sending.cuts += not sending.timed_out
                endpoint.skip(sending.connection.address)
                if call.logged and isinstance(error, DeadlineError):
                    self._keep_for_late_response(sending, _Unanswered(sending.connection, endpoint, sent, Wakeup()))
            raise LeaseholdError("UNREACHABLE", f"{endpoint.url}: {error}", retryable=True) from None
        finally:
            sending.end_attempt()

    async def _connect(self, sending: _Sending, endpoint: Endpoint, patience: float) -> Connection:
        """Sets `sending.connection` to an idle connection or a new one."""
        runtime, idle = sending.runtime, self._state.idle[endpoint]
        if self._secrets.is_stale():
            await self._secrets.refresh(runtime, min(patience, sending.deadline - runtime.now()))
        with lock():
            # Waiters leave one connection, so that a renewal does not queue behind their handshakes.
            while len(idle) > int(sending.wait is not None):
                connection = sending.connection = idle.pop()
                if connection.reusable():
                    connection.runtime = runtime
                    return connection
                connection.close()
        state, started = self._state, runtime.now()
        until = min(sending.deadline, started + max(patience, sending.call.connect_patience, state.connect_patience))
        outlives = sending.call.separate_handshake and until == sending.deadline
        adopt = partial(self._adopt_handshake, state, endpoint, time.monotonic()) if outlives else None
        try:
            context = self._secrets.context
            sending.connection = await Connection.open(runtime, endpoint, context, self._server_name, until, adopt)
        except DeadlineError:
            sending.handshake_cut_short = outlives and runtime.now() >= until
            # Handshakes may be slow at every member. Trying each for as long would use up the timeout.
            state.connect_patience = min(_CONNECT_PATIENCE_MAX, max(state.connect_patience, 2 * (until - started)))
            raise
        took = runtime.now() - started
        state.connect_patience = min(_CONNECT_PATIENCE_MAX, 2 * took)
        if sending.call.separate_handshake and not sending.connected:
            sending.deadline += took  # With sparse traffic, no connection lasts from one call to the next.
        sending.connected = True
        return sending.connection

    def _may_keep_idle(self, state: _ProcessState, endpoint: Endpoint) -> bool:
        count = len(state.idle[endpoint])
        room = count < _IDLE_CONNECTIONS_MAX or count < state.lanes.queued
        return room and not self._closed and endpoint is state.endpoints[0]

    def _adopt_handshake(self, state: _ProcessState, endpoint: Endpoint, since: float, connection: Connection) -> bool:
        """Completes a handshake in a thread, and keeps the connection. Returns False if there is no room for that."""
        lane, place = state.lanes.handshakes, Wakeup()

        def complete() -> None:
            kept = False
            try:
                connection.late_handshake(_CONNECT_PATIENCE_MAX)
                with lock():
                    if max(state.answered_at.values()) < since:  # No other member has proved faster.
                        state.endpoints = sorted(state.endpoints, key=lambda one: one is not endpoint)
                    state.answered_at[endpoint] = time.monotonic()
                    if kept := self._may_keep_idle(state, endpoint):
                        state.idle[endpoint].append(connection)
            except OSError as error:
                if not is_io_failure(error):
                    raise
                state.fail_over(endpoint)
            finally:
                if not kept:
                    connection.close()
                lane.leave(place)

        with lock():
            if adopted := lane.has_room and spawn(complete):
                lane.enter(place)
            return adopted

    def _keep_for_late_response(self, sending: _Sending, one: _Unanswered) -> None:
        lanes, late = sending.lanes, sending.lanes.late
        with lock():
            if len(sending.unanswered) < _UNANSWERED_MAX and late.has_room:
                sending.unanswered.append(one)
                sending.connection = None
                late.enter(one.place)
                if on_success := sending.call.on_late_success:
                    one.in_thread = lanes.late_readers.submit(lambda: self._read_in_thread(sending, one, on_success))

    def _reply(
        self, call: Call, endpoint: Endpoint, response: tuple[int, dict[str, str], bytes], sent: float, earlier: bool
    ) -> Reply:
        """`earlier`: another attempt may have been executed."""
        status, headers, content = response
        reply = Reply(status, headers, _decode(call, status, headers, content), sent, earlier)
        if status in (401, 403) and reply.code not in ("UNAUTHENTICATED", "FORBIDDEN"):  # A proxy's own `code`.
            reply.body["detail"] = f"{endpoint.url}: {_foreign_response(status, headers)}"
        if reply.code == "ROUTE_NOT_FOUND" and endpoint.prefix:
            reply.body["detail"] = (
                f"{endpoint.url}: the member has no route for this request. Members have no path prefix, so remove "
                f"{endpoint.prefix} from the endpoint, or make the proxy strip it without decoding %2F"
            )
        if status >= 400 and reply.code != "STILL_WAITING" and reply.error().executed == "no":
            call.maybe_executed = False
        cluster_id = reply.body.get("clusterId")
        if cluster_id is not None and cluster_id != self.cluster_id:
            with lock():
                self.cluster_id = self.cluster_id or cluster_id
            if cluster_id != self.cluster_id:
                detail = f"{endpoint.url} is in cluster {cluster_id}, but this client first used {self.cluster_id}"
                raise LeaseholdError("WRONG_CLUSTER", f"{detail}; fix the endpoints or create a new client")
        return reply

    def _encode(self, endpoint: Endpoint, call: Call, attempt: int, remaining: float) -> bytes:
        fields = call.body or {}
        if call.optional_fields is not None:
            fields = {**fields, **call.optional_fields()}
        fields = {name: value for name, value in fields.items() if value is not None or call.keeps_none}
        try:
            body = b"" if call.body is None else _JSON.encode(fields).encode()
        except (TypeError, ValueError) as error:
            if is_interruption(error):
                raise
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
            "Leasehold-Cluster-Id": self.cluster_id,
            "Leasehold-Attempt": min(attempt, 255 if call.attempts is None else _ATTEMPT_MAX),
            "Leasehold-Remaining-Ms": max(1, min(10_000, int(remaining * 1000))),
            **call.headers,
        }
        head = "".join([f"{name}: {value}\r\n" for name, value in headers.items() if value])
        return f"{call.method} {endpoint.prefix}{call.path} HTTP/1.1\r\n{head}\r\n".encode("latin-1") + body


def _decode(call: Call, status: int, headers: dict[str, str], content: bytes) -> dict[str, Any]:
    """Parses a body. A response that no member would send, such as a proxy's error page, counts as no response."""
    if status == 304 and "If-None-Match" in call.headers:
        return {}
    try:
        body = json.loads(content)
    except (ValueError, RecursionError) as error:
        if is_interruption(error):
            raise
        body = None
    if isinstance(body, dict):
        if status >= 400 and isinstance(body.get("code"), str):
            return body
        if status == 202 and isinstance(body.get("token"), int) and isinstance(body.get("claimWithinMs"), int):
            return body
        if status == 200 and all(isinstance(body.get(name), int) for name in call.expect):
            return body
    raise (ProxyError if status in (*_REDIRECTS, 401, 403) else NetworkError)(_foreign_response(status, headers))


def _foreign_response(status: int, headers: dict[str, str]) -> str:
    """Describes a response that no member would send."""
    detail = f"the response with status {status} is not from a Leasehold member"
    if status in _REDIRECTS:
        # The userinfo and the query of a login page's URL may contain secrets.
        location = re.split(r"[?#;]", re.sub(r"//[^/]*@", "//", headers.get("location", "")))[0]
        target = f" to {re.sub(r'[^!-~]', '?', location):.200}" if location else ""
        return (
            f"{detail}: a proxy redirected the request{target}, and the client follows no redirect; "
            "use the final URL as the endpoint, or exempt the API from the proxy's login"
        )
    if status in (401, 403):
        return (
            f"{detail}: a proxy {'requires its own authentication' if status == 401 else 'denied the request'}; "
            "allow this client and its Authorization header at the proxy, or use a member's URL as the endpoint"
        )
    return f"{detail}: check the endpoint's address and path prefix" if status == 404 else detail
