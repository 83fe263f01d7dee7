"""Leases: acquiring, local validity, renewal on use, and release.

Invariants: validity counts from before the answered attempt was sent; a lease that has ended never becomes valid
again; and an acquire that returns no lease is canceled if the cluster may have executed it.
"""

import asyncio
import contextvars
import functools
import inspect
import math
import os
import threading
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from typing import Any, Literal, NoReturn, Protocol, Self, TypedDict

from ._config.checks import Duration, check_keywords, check_name, check_seconds, log, path_of
from ._config.plain import plain
from ._leases.outcomes import REVOKED, TIMEOUT, OutcomeLog, Recording, cause_of
from ._leases.term import LossCallback, Start, Term, current_term
from ._leases.watch import Backup, Watch, Work, check_renew_for, check_renewal, new_work
from ._runtime import clock
from ._runtime.core import call_on_loop, current_pid, lock, run
from ._runtime.stalls import SupersededError
from ._transport.activity import Operation
from ._transport.backoff import jitter
from ._transport.call import WAIT_MAX, Abort, Call, Reply
from ._transport.sequences import RequestId
from ._transport.state import ProcessState
from ._transport.transport import CLEANUP_TIMEOUT, Transport
from .errors import InvalidArgumentError, JobHeldError, LeaseHeldError, LeaseholdError, LeaseLostError

Decision = Literal["again", "stop"]
"""What follows a round of `Client.lead`: another round, or the release of the lease."""
TTL_DEFAULT = 10.0
_GRANT = ("token", "slot", "ttlMs", "remainingMs", "clusterMs")


class LeaseOptions(TypedDict, total=False):
    """The keyword arguments of `Client.acquire`. `Client.lease` and `Client.lead` take them too."""

    ttl: Duration
    """The time to live: how long the lease outlasts its last renewal. The default is 10 s."""
    wait: Duration
    """How long to queue for a lease that is held, up to `math.inf`. The default is 0.

    A waiter can lose its place in a failover if its client has over 50 waiters.
    """
    slots: int
    """The most holders that may share the lease. The default is 1."""
    priority: int
    """A waiter with a higher priority is served first. The default is 0."""
    lock_delay: Duration
    """How long the lease stays unavailable after an expiry or a revocation. The default is 0."""
    holder: str | None
    """The name that others see on the lease. The default is the client's holder name."""
    meta: str | None
    """Text that `Client.get` shows to others, such as an address."""


class BlockOptions(LeaseOptions, total=False):
    """The keyword arguments of `Client.lease` and `Client.lead`."""

    renew_for: Duration | None
    """The longest that the lease is renewed for the work: up to 365 days.

    For a block, the default is 1 hour or a longer `ttl`. A default limit starts over at each `Lease.ensure` or
    `Lease.renew`, but a stated one does not.
    """
    renew_on_use: bool
    """If true, only `Lease.ensure` and `Lease.renew` renew the lease, so hung work loses it after one TTL.

    It cannot be combined with `renew_for`.
    """


_OPTIONS = BlockOptions.__optional_keys__


class Grant:
    """The state and logic of one lease, shared by `Lease` and `AsyncLease`."""

    # Most grants never change these.
    _failed_renewals: weakref.WeakSet[LeaseholdError] | None = None
    outcomes: OutcomeLog | None = None
    """None unless the acquire asked for a record."""
    failed_rounds = 0
    """For a partition: its consecutive failures, under any owner."""
    _early_renewal_at = -math.inf
    keep_until = -math.inf
    """For `run_once`: after the release, the cluster keeps the lease held until this `clock.monotonic()`."""
    term: Term | None = None
    recalled = False
    """A drain has reached its deadline. The application sees a loss, but the grant lasts while the work stops."""

    def __init__(self, acquisition: Acquisition, state: ProcessState, path: str, reply: Reply) -> None:
        self.transport, self._path = acquisition.transport, path
        self.name, self.given_name, self.slots = acquisition.name, acquisition.given_name, acquisition.slots
        self.token: int = reply.body["token"]
        self.slot: int = reply.body["slot"]
        self.ttl: float = reply.body["ttlMs"] / 1000
        self._pid, self.activity = state.pid, state.activity
        self.loop = state.runtime.loop()
        """The event loop that last used it."""
        self._expiry = -math.inf
        self._reason: str | None = None
        self._ended_on_cluster = self._finished = False
        self._kept: bool | None = None  # Set by the release: whether the lease lasted until then.
        self.renewal_error: LeaseholdError | None = None
        self.awaits_renewal = False
        """Whether a renewal has begun since the last one succeeded."""
        self.has_owner = False
        """Whether a block, job or loop will release it. A drain releases the others, once they have no `blocks`."""
        self.blocks: set[Operation] = set()
        self.watch = Watch(self, state.limits)

    @property
    def failed_renewals(self) -> weakref.WeakSet[LeaseholdError]:
        """Unlike `renewal_error`, it is not overwritten by a concurrent renewal."""
        with lock():
            if self._failed_renewals is None:  # Creating it is slow, and most grants need none.
                self._failed_renewals = weakref.WeakSet()
            return self._failed_renewals

    def remaining(self) -> float:
        if self._pid == os.getpid():  # The lock is needed only to end the grant.
            if self._reason:
                return 0.0
            if (left := self._expiry - self.transport.lease_clock.now()) >= 0.0005:
                return left
        pid = current_pid()
        with lock():
            left = self._expiry - self.transport.lease_clock.now()
            if self._pid != pid:
                self._reason = "forked"
            elif left < 0.0005:  # It rounds to 0 ms.
                self._reason = self._reason or ("unreachable" if self.renewal_error else "expired")
            return 0.0 if self._reason else left

    def check(self) -> float:
        left = self.remaining()
        if left == 0:
            raise self.loss()
        return left

    def usable(self) -> float:
        """`remaining`, as the application sees it."""
        return 0.0 if self.recalled else self.remaining()

    def check_usable(self) -> float:
        left = self.check()
        if self.recalled:
            raise self.loss()
        return left

    def begin_block(self, work: Work, step: Operation | None = None) -> None:
        """Starts a `with` block, which `finish` ends. A `step` releases nothing, and `end_block` ends it."""
        block = step or Operation("block", self.name)
        with lock():
            if self.recalled:  # The drain may be releasing it.
                raise self.loss()
            self.has_owner = self.has_owner or step is None
            self.blocks.add(block)
            self.activity.begin(block)
        self.watch.start_work(work)

    def end_block(self, block: Operation) -> None:
        self.activity.end(block)
        self.blocks.discard(block)

    def loss(self) -> LeaseLostError:
        reason = self._reason or "closed"  # Without a reason, it is only recalled.
        return LeaseLostError(self.name, self.token, reason, self.watch.hint(reason))

    def signal_loss(self) -> None:
        self.watch.update()

    def extend(self, reply: Reply) -> bool:
        """Applies a grant, and returns whether any validity is left. Of concurrent replies, the latest expiry wins."""
        with lock():
            lease_clock = self.transport.lease_clock
            expiry = lease_clock.expiry(reply.sent, reply.body["remainingMs"], reply.body["clusterMs"])
            self._expiry, self.renewal_error, self.awaits_renewal = max(self._expiry, expiry), None, False
            if self.outcomes is not None:
                self.outcomes.note_grant(reply.body)
            self.watch.stalls.clear()
            return self._expiry - lease_clock.now() >= 0.001

    def log_success(self) -> None:
        if self.outcomes is not None:
            self.outcomes.succeeded()

    def log_failure(self, error: BaseException) -> None:
        """Call it before the work's block ends. After a timeout or a revocation, the work may raise anything."""
        if self.outcomes is not None:
            is_revoked = self.outcomes.is_job and self._reason == "revoked"
            cause = TIMEOUT if self.watch.has_timed_out() else REVOKED if is_revoked else None
            self.outcomes.failed(cause or cause_of(error, self.transport.record_error_messages))

    def _call(self, action: str, expect: tuple[str, ...] = ()) -> Call:
        call = Call("POST", f"{self._path}/{action}", {"token": self.token}, None, expect, logged=True)
        call.persistent = True
        return call

    async def send_renewal(
        self,
        within: float,
        expires_in: float,
        background: bool = False,
        superseded: Callable[[], bool] | None = None,
        on_late_success: Callable[[Reply], None] | None = None,
    ) -> Reply:
        """Renews the grant or claims the offer, leaving time to try other members if one is frozen.

        Stalls of this process extend `within`, up to `expires_in`.
        """
        timeout, now = min(within, self.transport.timeout), clock.monotonic()
        call = self._call("renew", _GRANT)
        call.attempt_timeout = min(1.0, max(0.25, timeout / 3))
        # A handshake may use all of a short timeout: unlike a write, it cannot succeed after it has timed out.
        call.connect_timeout = min(1.0, expires_in / 3, self.transport.timeout / 3)
        call.renewal, call.background, call.superseded = True, background, superseded
        call.serves_work = self.watch.has_running_work
        call.not_after, call.expires, call.on_late_success = now + within, now + expires_in, on_late_success
        if self.outcomes is not None:
            call.current_fields = self.outcomes.for_renewal
        reply = await self.transport.send(call, timeout)
        if reply.code == "LEASE_LOST":
            self._end_on_cluster(reply)
            self.check()
        if reply.code is not None:
            raise reply.error()
        return reply

    def _end_on_cluster(self, reply: Reply) -> None:
        with lock():
            self._ended_on_cluster = True
            self._reason = self._reason or str(reply.body.get("reason", "unknown"))
        self.watch.update()

    async def check_revocation(self) -> None:
        """Ends the grant if the cluster has. Unlike a renewal, the read does not keep the lease for hung work."""
        path = f"{self._path}?token={self.token}"
        call = Call("GET", path, expect=("token",), background=True)
        call.serves_work = self.watch.has_running_work
        reply = await self.transport.send(call)
        if reply.code == "LEASE_NOT_FOUND" or reply.body.get("state") == "delayed":
            await self.renew(background=True)  # It fails, with the reason.

    async def renew(self, timeout: float = math.inf, background: bool = False, enough: float = math.inf) -> None:
        """Returns early if another renewal leaves `enough` seconds.

        In the background, not even a stall extends the timeout, which is the limit of `renew_for`.
        """
        left = self.check() if background else self.check_usable()
        if not background:  # Or a loop that never ends, but calls ensure(), would keep the lease.
            self.watch.check_limit()
        within, backup, self.awaits_renewal = min(timeout, left), Backup(), True

        def is_done() -> bool:
            return backup.renewed or self.remaining() >= enough

        def apply(reply: Reply) -> None:
            """On a slow cluster, the reply to an attempt that has timed out may be the only one before the expiry."""
            with lock():
                if self.remaining() > 0:  # A reply that comes after the local expiry does not revive the lease.
                    self.extend(reply)
                backup.renewed = True
            self.transport.lease_clock.warn_if_slow()

        try:
            if not background and (loop := self.transport.runtime.loop()):
                self.loop = loop
                self.watch.add_backup(backup)
            reply = await self.send_renewal(within, within if background else left, background, is_done, apply)
        except (LeaseholdError, SupersededError) as error:
            if isinstance(error, LeaseholdError) and not is_done():
                self.renewal_error = error
                self.failed_renewals.add(error)
                self.check()
                raise
        else:
            apply(reply)
        finally:
            self.watch.remove_backup(backup)
        self.check()

    def _early_renewal_is_due(self, left: float) -> bool:
        return left < self.ttl / 2 and clock.monotonic() >= self._early_renewal_at

    async def ensure(self, duration: Duration, yields: bool = False) -> None:
        """With `yields`, other tasks run even if no renewal is due. They may have leases of their own to renew."""
        seconds = self.transport.lease_clock.check_validity(duration, "the argument of ensure()", self.ttl)
        due = (left := self.check_usable()) < seconds or self._early_renewal_is_due(left)
        if yields and not due:
            await asyncio.sleep(0)
        with lock():
            left = self.check()
            early = seconds < left and self._early_renewal_is_due(left)
            if early:
                self._early_renewal_at = math.inf  # Other threads and tasks need not renew too.
        if early:
            try:
                # It holds up the work for longer than 1 s only if the cluster is known to be that slow.
                one_attempt = self.transport.connect_timeout + self.transport.write_timeout
                await self.renew(max(one_attempt, min(1.0, (left - seconds) / 2)), enough=self.ttl / 2)
            except LeaseholdError as error:
                log.debug("the early renewal of %s failed: %s", self.name, error)
            finally:
                pause = jitter.uniform(0, min(1.0, self.ttl / 10)) if self.renewal_error else 0
                self._early_renewal_at = clock.monotonic() + pause
        if yields and due:
            if self.check() < seconds:
                await self.renew(enough=seconds)
            await asyncio.sleep(0)  # A renewal never suspends if its response is there at the first read.
        for _ in range(3):
            if self.check() >= seconds:
                return
            await self.renew(enough=seconds)
        if (left := self.check()) >= seconds:
            return
        detail = f"cannot ensure {seconds:g} s: renewals leave only {left:.3f} s"
        if left >= self.ttl / 2:
            raise InvalidArgumentError(f"{detail}; use a longer ttl")
        # A renewal that has used up half of the TTL shows a stall or a slow cluster, which may pass.
        detail += ", because the cluster is slow or this process stalls; retry, or use a longer ttl"
        slow = LeaseholdError("UNREACHABLE", detail, retryable=True, executed="unknown")
        self.failed_renewals.add(slow)
        raise slow

    def release(self, timeout: float = math.inf, background: bool = False) -> Coroutine[Any, Any, bool]:
        return self.activity.track(Operation("release", self.name), self._release, timeout, background)

    async def _release(self, timeout: float, background: bool) -> bool:
        with lock():
            valid = self.remaining() > 0
            if self._pid != os.getpid():
                return False
            # It ends locally first: the next holder may start before the reply arrives.
            self._reason = self._reason or "released"
            self._kept = valid if self._kept is None else self._kept
            self.activity.remove_grant(self)
        self.watch.update()
        if self._ended_on_cluster:
            if self.outcomes is not None and self.outcomes.is_late:  # The reply no longer matters.
                await self._send_release(min(timeout, CLEANUP_TIMEOUT), background)
            return self._kept
        reply = await self._send_release(timeout, background)
        if isinstance(reply, LeaseholdError):
            raise reply
        if reply.code not in (None, "LEASE_LOST"):
            raise reply.error()
        # An expiry while the release was in flight came after the work.
        reason = reply.body.get("reason", "released")
        if self._kept and reason not in ("released", "expired"):
            self._kept, self._reason = False, reason
        if reason == "expired" and self.outcomes is not None and self.outcomes.is_job_done:
            log.warning("%s succeeded, but is recorded as expired, because its release arrived too late", self.name)
        self._ended_on_cluster = True
        return self._kept

    def _send_release(self, timeout: float, background: bool) -> Awaitable[Reply | LeaseholdError]:
        call = self._call("release")
        call.operation, call.background = ("release", self.name), background
        if self.outcomes is not None:
            call.current_fields = functools.partial(self._release_fields, self.outcomes)
            call.lasting = self.outcomes.is_job
        return self.transport.clean_up(call, min(timeout, self.transport.timeout), self.ttl)

    def _release_fields(self, outcomes: OutcomeLog) -> dict[str, Any]:
        left = self.keep_until - clock.monotonic()
        return {"keepMs": int(left * 1000) if left >= 0.001 else None, **outcomes.for_release()}

    async def free(self) -> bool:
        """The application's own release, with which the work of `run_once` lets another caller try."""
        self.keep_until = -math.inf
        self.watch.note_own_release()
        return await self.release()

    def warn_of_failed_release(self, error: LeaseholdError) -> None:
        message = "could not release %s, which may stay held until it expires: %s"
        if self.outcomes is not None and self.outcomes.is_job_done:
            message += "; the job succeeded, but may be recorded as expired"
        log.warning(message, self.name, error)

    async def finish(self, report_loss: bool) -> None:
        """Releases after the work. With `report_loss`, raises if the lease ended before the work did.

        A block then also raises its stop signal. A job or a round has judged that itself, for its outcome.
        """
        signal = self.watch.end_work()
        if not self.blocks:
            signal = None
        try:
            if not self._finished:
                # An exception, such as a cancellation, is not held up for a whole timeout.
                timeout = math.inf if report_loss else CLEANUP_TIMEOUT
                # A drain waits for the owner's block, which includes this release.
                await (self._release if self.has_owner and self.blocks else self.release)(timeout, False)
        except LeaseholdError as failure:
            self.warn_of_failed_release(failure)
        except asyncio.CancelledError:
            self._finished = True  # The release is done, or continues in a task of its own.
            raise
        finally:
            for block in list(self.blocks):
                self.end_block(block)
        self._finished = True
        if report_loss and (not self._kept or self._pid != os.getpid()):
            self.check()
        if report_loss and signal is not None:
            raise signal


class Sender(Protocol):
    """Sends the acquire of a job, with `try_once(timeout)`. If it raises, a request that may be granted is canceled."""

    async def send(self, call: Call, try_once: Callable[[float], Awaitable[Grant]]) -> Grant: ...


class Acquisition:
    """One acquire. It remembers its grant, so that an exception on the way back to the caller cannot strand it."""

    _grant: Grant | None = None

    def __init__(
        self,
        transport: Transport,
        name: str,
        options: Mapping[str, Any],
        block: bool = False,
        recording: Recording | None = None,
    ) -> None:
        """With `block`, the caller releases the grant after its work, so a drain does not."""
        check_keywords(options, _OPTIONS, "acquire" if not block else "lease" if recording is None else "lead")
        self.transport, self._options, self._block, self._recording = transport, options, block, recording
        self.name, self.ttl, self.slots = plain(name), options.get("ttl", TTL_DEFAULT), plain(options.get("slots", 1))
        self.given_name = name
        """For `Lease.name`, which is the caller's own object."""
        self._renew_on_use = options.get("renew_on_use", not block)
        if not block and (options.get("renew_for") is not None or "renew_on_use" in options):
            raise InvalidArgumentError(
                "renew_for and renew_on_use need a block, and acquire() renews only on use: "
                "pass them to lease() or lead(), or use lease.renew_for()"
            )
        self._renew_for = check_renewal(options.get("renew_for"), self._renew_on_use)

    def new_work(self, default_renew_for: float) -> Work:
        """One block or round under the grant."""
        return new_work(self._renew_for, self._renew_on_use, default_renew_for)

    def acquire(self, sender: Sender | None = None) -> Coroutine[Any, Any, Grant]:
        wait, abort, state = check_seconds(self._options.get("wait", 0.0), "wait"), Abort(), self.transport.state
        operation = Operation("acquire", self.name, wait < math.inf, abort)
        return state.activity.track(operation, self._acquire, state, wait, abort, sender)

    def campaign(self, abort: Abort, sender: Sender | None = None) -> Coroutine[Any, Any, Grant]:
        """An acquire that a drain ends at once."""
        wait, state = check_seconds(self._options.get("wait", 0.0), "wait"), self.transport.state
        operation = Operation("campaign", self.name, False, abort)
        return state.activity.track(operation, self._acquire, state, wait, abort, sender)

    def _body(self, state: ProcessState) -> dict[str, Any]:
        """The member has the same defaults for the fields that it omits."""
        options, given = self._options, self._options.get("holder")
        holder = (self.transport.holder or state.default_holder) if given is None else check_name(given, "holder")
        body = {
            "holder": holder,
            "ttlMs": round(check_seconds(self.ttl, "ttl", 0.1, 86400) * 1000),
            "waitMs": 0,
        }
        if "lock_delay" in options:
            body["lockDelayMs"] = round(check_seconds(options["lock_delay"], "lock_delay", 0, 3600) * 1000)
        if "priority" in options:
            body["priority"] = plain(options["priority"])
        if "meta" in options:
            body["meta"] = options["meta"]
        if "slots" in options:
            body["slots"] = self.slots
        if self._recording is not None:
            body.update(self._recording.acquire_fields())
        return body

    async def _acquire(self, state: ProcessState, wait: float, abort: Abort, sender: Sender | None) -> Grant:
        transport, path, body = self.transport, path_of("leases", self.name), self._body(state)
        wait_end = clock.monotonic() + wait
        if state.cleanups:
            await transport.flush_before_call(limit=8)
        while True:
            request_id, left = RequestId(state.sequences), wait_end - clock.monotonic()
            call, may_queue = Call("PUT", path, body, request_id.headers.copy(), _GRANT), left > 0
            call.abort = abort
            if left > WAIT_MAX:  # Too long for one request, so it has no limit at the cluster, and ends with a cancel.
                call.body = {**body, "waitForever": True}
            try:
                if sender is None:
                    grant = await self._try_once(state, call, wait_end, None)
                else:
                    grant = await sender.send(call, functools.partial(self._try_once, state, call, wait_end))
                with lock():
                    transport.check_open()  # Work must not begin under a lease that cannot be renewed.
                    grant.check()
                    self._grant, grant.has_owner = grant, self._block
                    grant.activity.add_grant(grant)
                request_id.acknowledge()  # From here on, `abandon` releases the grant by its token.
                return grant
            except BaseException as error:
                if not call.maybe_executed:
                    request_id.acknowledge()
                # GeneratorExit is the garbage collector closing a coroutine, which can no longer wait.
                elif state.pid == os.getpid() and not isinstance(error, GeneratorExit):
                    cancel = Call("POST", f"{path}/cancel", None, request_id.headers)
                    cancel.persistent, cancel.on_success = True, request_id.acknowledge
                    cancel.lasting = self._recording is not None and self._recording.kind == "job"
                    await transport.clean_up(cancel)
                if request_id.switch_to_keys(error):
                    # An earlier attempt may have bypassed that proxy, and the cancel cannot pass it.
                    if call.maybe_executed and not may_queue:
                        detail = f"lease {self.name} may have been granted to an attempt that had no response"
                        raise LeaseholdError("OUTCOME_UNKNOWN", detail, True, "unknown") from error
                    continue
                # After a missed offer, or if the cluster has dropped the request, queue again for the rest of the wait.
                # If an offer was missed as the wait ended, a last request finds out whether the lease is free.
                missed = isinstance(error, LeaseLostError) and may_queue
                again = isinstance(error, LeaseholdError) and (error.retryable or error.code == "STALE")
                if not missed and not (again and clock.monotonic() < wait_end):
                    raise
                pause = max(getattr(error, "retry_after", 0.0), jitter.uniform(0.01, 0.1))
            await transport.runtime.sleep(max(0.0, min(pause, wait_end - clock.monotonic())))
            state = transport.state

    async def _try_once(self, state: ProcessState, call: Call, wait_end: float, timeout: float | None) -> Grant:
        call.logged = clock.monotonic() >= wait_end
        if call.logged:
            call.operation = "acquire", self.name
            reply = await self.transport.send(call, timeout)
        else:
            priority = plain(self._options.get("priority", 0))
            reply = await self.transport.wait(call, wait_end, target=(call.path, repr(priority)))
        if reply.code is not None:
            if reply.code == "LEASE_HELD":
                call.maybe_executed = False
            raise _refusal(self.name, reply)
        grant = Grant(self, state, call.path, reply)
        if self._recording is not None:
            grant.outcomes = OutcomeLog(self._recording)
        # An offer needs a claim. So does a grant whose reply took so long that no validity is left.
        if reply.status == 202 or not grant.extend(reply):
            within = reply.body["claimWithinMs"] / 1000 if reply.status == 202 else grant.ttl
            try:
                grant.extend(await grant.send_renewal(within, max(within, grant.ttl)))
            except LeaseLostError:
                call.maybe_executed = False  # The cluster has ended it, so there is nothing to cancel.
                raise
        self.transport.lease_clock.warn_if_slow()
        return grant

    async def abandon(self, failure: BaseException | None = None) -> None:
        """Releases the grant, if there is one, while an exception propagates.

        `failure` is the outcome of a job that has none: its work could not be started, or an interruption came between
        its end and the logging of its outcome.
        """
        if (grant := self._grant) is not None:
            if failure is not None and grant.outcomes is not None and grant.outcomes.is_empty:
                grant.log_failure(failure)
            await grant.finish(report_loss=False)


def _refusal(name: str, reply: Reply) -> LeaseholdError:
    """The error for an acquire that has got a problem."""
    body = reply.body
    if reply.code == "STILL_WAITING":  # The cluster's deadline is later if its time stood still.
        return LeaseHeldError(f"lease {name} was not granted within the wait", lease_name=name)
    if reply.code == "LEASE_HELD":
        detail, job = f"lease {name}: {body.get('detail')}", body.get("job")
        if job:
            return JobHeldError(detail, job, body.get("holder"), lease_name=name)
        return LeaseHeldError(detail, body.get("holder"), body.get("meta"), lease_name=name)
    if reply.code == "LEASE_LOST":
        return LeaseLostError(name, body.get("token", 0), body.get("reason", "unknown"))
    return reply.error()


async def _wait_lost(grant: Grant, timeout: Duration | None) -> LeaseLostError | None:
    end = clock.monotonic() + (math.inf if timeout is None else check_seconds(timeout, "timeout"))
    wakeup, signals = grant.transport.runtime.wakeup(), list[LeaseLostError]()

    def wake(signal: LeaseLostError) -> None:
        signals.append(signal)
        wakeup.set()

    remove = grant.watch.listen(wake)
    try:
        while not signals and (left := end - clock.monotonic()) > 0:
            await wakeup.wait(left)
    finally:
        remove()
    return signals[0] if signals else None


def _on_lost(
    grant: Grant, callback: LossCallback, start: Start, loop: asyncio.AbstractEventLoop | None = None
) -> Callable[[], None]:
    if not callable(callback) or inspect.iscoroutinefunction(callback):
        raise InvalidArgumentError("on_lost() needs a plain function; in a coroutine, await wait_lost() instead")
    term = grant.term or (current_term.get() if loop else None)
    if term is not None and term.open and loop is (term.task and term.task.get_loop()):
        return term.on_lost(grant, callback, start)
    context = contextvars.copy_context()

    def notify(signal: LeaseLostError) -> None:
        if signal.reason != "released":
            start(functools.partial(context.run, callback, signal))

    return grant.watch.listen(notify)


class Renewal:
    """What `Lease.renew_for` returns: a context manager for `with` or `async with`."""

    def __init__(self, grant: Grant, duration: Duration) -> None:
        self._grant, self._work = grant, Work(check_renew_for(duration), "nested")
        self._block = Operation("block", grant.name)

    def __enter__(self) -> None:
        try:
            with lock():  # Work that its limit has stopped must not get a new one.
                if (signal := self._grant.watch.signal()) is not None and self._grant.watch.has_timed_out():
                    raise signal
                self._grant.begin_block(self._work, self._block)
            self._grant.check()
        except BaseException:
            self._end()
            raise

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        try:
            signal = self._end()
        except BaseException:
            self._end()  # A signal handler may have interrupted the first.
            raise
        if error is None and signal is not None:
            raise signal

    def _end(self) -> LeaseLostError | None:
        self._grant.watch.note_use()
        signal = self._grant.watch.end_work(self._work)
        self._grant.end_block(self._block)
        return signal

    async def __aenter__(self) -> None:
        self.__enter__()

    async def __aexit__(self, error: type[BaseException] | None, *_: object) -> None:
        self.__exit__(error)


class _LeaseBase:
    def __init__(self, grant: Grant) -> None:
        self._grant = grant
        self.name: str = grant.given_name
        """The name that it was acquired with."""
        self.token: int = grant.token
        """The fencing token. Send it with every write to the protected resource."""
        self.slot: int = grant.slot
        """The slot of a shared lease, from 0."""
        self.slots: int = grant.slots
        """The `slots` that it was acquired with. For a partition, that is `count`."""
        self.ttl: float = grant.ttl
        """Its time to live, in seconds."""

    @property
    def remaining(self) -> float:
        """Seconds of validity left, by the local clocks. 0 once the lease has ended."""
        return self._grant.usable()

    @property
    def valid(self) -> bool:
        """Whether any validity is left. Once false, it stays false."""
        return self._grant.usable() > 0

    @property
    def failed_rounds(self) -> int:
        """For a partition, how many of its rounds in a row have failed, also on other workers. Otherwise 0.

        Crashes and outages count too, so this never justifies dropping a row.
        """
        return self._grant.failed_rounds

    def check(self) -> None:
        """Raises `LeaseLostError` if the lease is not valid. It sends nothing."""
        self._grant.check_usable()

    def renew_for(self, duration: Duration) -> Renewal:
        """Renews the lease in the background while a `with` block runs, for at most `duration`.

        Use it for one long step, also with `renew_on_use` or `Client.acquire`. It can extend a default `renew_for`, but
        not a stated one, and shortens neither. Its end counts as a call of `Lease.ensure`.

        Leaving the block releases nothing. It raises `LeaseLostError` if the loss signal, as from `Lease.on_lost`, came
        during the block.
        """
        return Renewal(self._grant, duration)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._grant.name} token={self.token} remaining={self.remaining:.3f}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a lease cannot be copied or sent to another process; pass its token instead")


class Lease(_LeaseBase):
    """A held lease. It is renewed in the background only while a block, round or job runs under it.

    Renewals come from a thread, which cannot run while a call holds the GIL or blocks gevent's loop. Call
    `Lease.ensure` between such steps.
    """

    def ensure(self, seconds: Duration = 0.0) -> None:
        """Returns once `seconds` of validity are left. It renews if less than that, or than half the TTL, is left.

        With the default `drift`, `seconds` must be under 90% of the TTL. It raises `LeaseLostError` if the lease has
        ended. A failed renewal raises only if less than `seconds` is left.

        Each call starts the default `renew_for` of the running block, round or job over. Once `renew_for` has passed,
        it does not renew, and raises `LeaseLostError` if less than `seconds` is left.
        """
        self._grant.watch.note_use()
        run(self._grant.ensure(seconds))

    def renew(self) -> None:
        """Renews the lease now. Like `Lease.ensure`, it starts the default `renew_for` over.

        Raises `LeaseLostError` if the lease has ended, or `renew_for` has passed.
        """
        self._grant.watch.note_use()
        run(self._grant.renew())

    def release(self) -> bool:
        """Ends the lease, and returns whether it lasted until now. It is safe to repeat."""
        return run(self._grant.free())

    def wait_lost(self, timeout: Duration | None = None) -> LeaseLostError | None:
        """Waits until the lease is lost or released, or `renew_for` has passed, and returns why.

        It returns None after `timeout`. It checks for a revocation about every 2 s.
        """
        return run(_wait_lost(self._grant, timeout))

    def on_lost(self, callback: LossCallback) -> Callable[[], None]:
        """Calls `callback(error)` once, in a new thread, if the lease is lost or `renew_for` passes.

        A release is no loss. The callback stays registered across rounds, until you call the function that this
        returns.
        """
        return _on_lost(self._grant, callback, lambda call: threading.Thread(target=call, daemon=True).start())

    def __enter__(self) -> Self:
        try:
            self._grant.begin_block(Work())
            return self
        except BaseException:
            run(self._grant.finish(report_loss=False))
            raise

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        try:
            run(self._grant.finish(report_loss=error is None))
        except BaseException:
            run(self._grant.finish(report_loss=False))  # A signal handler may have interrupted the first.
            raise


class AsyncLease(_LeaseBase):
    """`Lease` for asyncio."""

    async def ensure(self, seconds: Duration = 0.0) -> None:
        """See `Lease.ensure`. It always lets other tasks run."""
        self._grant.watch.note_use()
        await self._grant.ensure(seconds, yields=True)

    async def renew(self) -> None:
        """See `Lease.renew`."""
        self._grant.watch.note_use()
        await self._grant.renew()

    async def release(self) -> bool:
        """See `Lease.release`. Canceling the task does not stop the release."""
        return await self._grant.free()

    async def wait_lost(self, timeout: Duration | None = None) -> LeaseLostError | None:
        """See `Lease.wait_lost`."""
        return await _wait_lost(self._grant, timeout)

    def on_lost(self, callback: LossCallback) -> Callable[[], None]:
        """See `Lease.on_lost`. The callback runs on the current event loop."""
        loop = asyncio.get_running_loop()
        return _on_lost(self._grant, callback, functools.partial(call_on_loop, loop), loop)

    async def __aenter__(self) -> Self:
        self._grant.begin_block(Work())
        return self

    async def __aexit__(self, error: type[BaseException] | None, *_: object) -> None:
        await self._grant.finish(report_loss=error is None)
