"""`run_once()`: runs a scheduled job in one of the processes that try it at about the same time.

With `attempts`, a caller waits for the other callers' runs and repeats a failed one. The cluster decides who runs each
attempt, and `after_reply` what follows an acquire without a grant. Invariant: once a caller has joined a window, every
acquire names it, so no delay makes it run the job for another.
"""

import math
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from ._config.checks import Duration, check_integer, check_name, check_seconds, log, reject_milliseconds
from ._config.plain import plain
from ._leases.job_attempt import run_attempt
from ._leases.job_call import JobCall, patience_of
from ._leases.job_policy import Caller, Sighting, after_reply
from ._leases.outcomes import Recording
from ._runtime import clock
from ._runtime.callbacks import WrongKindError
from ._runtime.failures import is_from_signal_handler
from ._transport.activity import Operation
from ._transport.backoff import jitter
from ._transport.transport import Transport
from .errors import (
    InvalidArgumentError,
    JobFailedError,
    JobFailure,
    JobHeldError,
    LeaseHeldError,
    LeaseholdError,
    closed_error,
    is_transient,
)
from .lease import Acquisition, BlockOptions, Grant

DAY = 86400.0
ATTEMPTS_MAX = 100
# The time between a waiting caller's acquires. The longest leaves it two before a holder that has failed may retry.
_POLL_FIRST, _POLL_MAX = 0.2, 2.0
# A caller whose attempt failed retries this much later, so that it also follows others with the same holder name.
_OWN_FAILURE_DELAY = 0.5
_TICK = 0.05  # How often a waiting caller checks whether the client is closing.
_OR_REVOKE = "or revoke the lease to run it now"
_REMEDIES = {
    "notRepeated": f"set attempts to repeat a failed run, {_OR_REVOKE}",
    "betweenAttempts": f"raise wait to outlast the backoff before the next attempt, {_OR_REVOKE}",
}


@dataclass(frozen=True)
class RunResult[T]:
    """The result of `Client.run_once`. It is true if this call ran the work."""

    ran: bool
    """Whether this call ran the work. If it did not, another caller is running the job or has succeeded."""
    value: T | None
    """What the work returned, or None if the call was skipped."""

    def __bool__(self) -> bool:
        return self.ran

    def __repr__(self) -> str:
        failure = f", failure={vars(self)['_failure']!r}" if "_failure" in vars(self) else ""
        running = ", running=True" if "_running" in vars(self) else ""
        return f"RunResult(ran={self.ran!r}, value={self.value!r}{failure}{running})"

    @property
    def failure(self) -> JobFailure | None:
        """With `running`, how an earlier attempt failed, if this call saw that.

        It is not a field, so `==`, `astuple` and `asdict` ignore it.
        """
        return vars(self).get("_failure")

    @property
    def running(self) -> bool:
        """Whether this call was skipped because its `wait` ended under another's run. It is not a field either."""
        return "_running" in vars(self)


def _still_running[T](failure: JobFailure | None) -> RunResult[T]:
    result: RunResult[T] = RunResult(ran=False, value=None)
    vars(result)["_running"] = True
    if failure is not None:
        vars(result)["_failure"] = failure
    return result


async def run_once[T](
    transport: Transport,
    name: str,
    work: Callable[[Grant], Awaitable[T]],
    *,
    at_least: Duration,
    renew_for: Duration | None,
    renew_on_use: bool,
    ttl: Duration,
    holder: str | None,
    attempts: int | None,
    expect_every: Duration | None,
    wait: Duration | None,
    retry_delay: Duration | None,
    timeout: Duration | None,
) -> RunResult[T]:
    recording = Recording("job", at_least=check_hold(at_least, "at_least", 0))
    ttl = check_hold(ttl, "ttl", 0.1)
    if attempts is None:
        ttl = max(ttl, recording.at_least)  # So that a crash does not cut `at_least` short.
    else:
        recording.attempts = check_integer(attempts, "attempts", 1, ATTEMPTS_MAX)
    if attempts is None and wait is not None:
        raise InvalidArgumentError("wait needs attempts; without them, no caller of run_once waits")
    if attempts is None and retry_delay is not None:
        raise InvalidArgumentError("retry_delay needs attempts; without them, a failed run is not repeated")
    if retry_delay is not None:
        recording.retry_delay = check_seconds(retry_delay, "retry_delay", 0.001, 3600)
    wait = None if wait is None else check_seconds(wait, "wait")
    if expect_every is not None:
        recording.expect_every = check_seconds(expect_every, "expect_every", 1, 400 * DAY)
    timeout = None if timeout is None else check_seconds(timeout, "timeout", 0.001, DAY)
    job_name = check_name(name)
    patience = patience_of(transport.timeout, recording.at_least, wait, timeout)
    call = JobCall(transport, job_name, recording.at_least, patience)
    options = BlockOptions(ttl=ttl, holder=holder, renew_for=renew_for, renew_on_use=renew_on_use)
    job = _Job(transport, name, options, recording, call, work, wait)
    return await transport.activity.track(Operation("job", job_name), job.run)


class _Job[T]:
    def __init__(
        self,
        transport: Transport,
        name: str,
        options: BlockOptions,
        recording: Recording,
        call: JobCall,
        work: Callable[[Grant], Awaitable[T]],
        wait: float | None,
    ) -> None:
        self._transport, self._activity, self._pid = transport, transport.activity, os.getpid()
        self._name, self._recording, self._work = plain(name), recording, work
        self._acquisition = Acquisition(transport, name, options, block=True, recording=recording)
        self._call, self._caller = call, Caller(has_attempts=recording.attempts is not None)
        self._own_error: Exception | None = None  # What this caller's latest attempt raised.
        self._failure: JobFailure | None = None  # The latest that the cluster has reported in the latest window.
        self._polls = 0  # Since this caller's latest attempt.
        self._has_warned_of_outage = False
        self._wait = wait
        self._start_wait()

    def _start_wait(self) -> None:
        """The wait for the runs of others starts with the first reply, and again after each attempt of this caller."""
        self._wait_end = clock.monotonic() + (math.inf if self._wait is None else self._wait)

    async def run(self) -> RunResult[T]:
        try:
            # This is the only check: once the acquire is sent, other replicas may skip the job because of it.
            while not self._activity.draining:
                if isinstance(result := await self._run_or_skip(), RunResult):
                    return result
                await self._pause(retry_in=result)
            raise self._own_error or closed_error()
        except BaseException as error:
            await self._acquisition.abandon(error)
            raise
        finally:
            self._own_error = None  # Its traceback refers to this object.

    async def _run_or_skip(self) -> RunResult[T] | float:
        """One acquire. Without a result, it returns the seconds until this caller may run the job, or 0 if unknown."""
        recording, caller = self._recording, self._caller
        recording.window, recording.after_window = caller.window, caller.after_window
        acquire, is_first = self._acquisition.acquire, caller.window == caller.after_window == 0
        try:
            grant = await (self._call.run(acquire) if is_first else acquire())
        except LeaseHeldError as held:
            if is_first:
                self._start_wait()
            return self._follow(held.job if isinstance(held, JobHeldError) else "noRun", held)
        except LeaseholdError as error:
            if is_first or not (is_transient(error) or self._activity.draining):
                raise
            if not self._has_warned_of_outage:
                log.warning("still waiting for the job %s: %s", self._name, error)
            self._has_warned_of_outage = True
            return self._follow("noReply", error)
        return await self._attempt(grant)

    def _follow(self, job: Sighting, error: LeaseholdError) -> RunResult[T] | float:
        """Takes the step after an acquire that ended with `error`."""
        if not isinstance(job, str) and (job["error"] is not None or job["window"] != self._caller.window):
            self._failure = None if job["error"] is None else JobFailure(job["holder"], job["error"], job["message"])
        match step := after_reply(self._caller, job, clock.monotonic() >= self._wait_end):
            case "skip":
                return RunResult(ran=False, value=None)
            case "stillRunning":
                return _still_running(self._failure)
            case "held":
                raise error
            case "failed" | "notRepeated" | "betweenAttempts":
                raise JobFailedError(self._name, self._failure, _REMEDIES.get(step)) from self._own_error
        self._caller = step
        if step.window == 0 and self._wait is None and self._transport.is_first_warning(self._name, "wait"):
            message = "waiting for an earlier run of %s; set wait, or such callers pile up while the job is slow"
            log.warning(message, self._name)
        return 0.0 if isinstance(job, str) or step.window == 0 else float(job["retryInMs"]) / 1000

    async def _pause(self, retry_in: float) -> None:
        poll = min(_POLL_MAX, _POLL_FIRST * 2 ** min(self._polls, 16)) * jitter.uniform(0.75, 1)
        later = 0.0 if self._own_error is None else _OWN_FAILURE_DELAY
        now = clock.monotonic()
        end = now + (retry_in + later if 0 < retry_in <= poll + later else poll)
        if now < self._wait_end or not self._caller.has_failed:  # One that outlasts its wait keeps its usual pace.
            end = min(end, self._wait_end)
        self._polls += 1
        while not (self._activity.draining or self._transport.closed) and (left := end - clock.monotonic()) > 0:
            await self._transport.runtime.sleep(min(left, _TICK))
        if self._pid != os.getpid():  # Greenlets and tasks survive a fork.
            raise LeaseholdError("CLOSED", "run_once() began before a fork, and continues only in the parent")

    async def _attempt(self, grant: Grant) -> RunResult[T] | float:
        """Runs the job and releases the lease. Returns 0 if it failed, and may be tried again."""
        recording, recorded = self._recording, grant.outcomes.recorded if grant.outcomes else None
        grant.keep_until = clock.monotonic() + recording.at_least
        window, attempt = (recorded.window, recorded.attempt) if recorded else (0, 1)
        if (
            recording.expect_every is not None
            and recorded is None
            and self._transport.is_first_warning(self._name, "record")
        ):
            log.warning("the cluster cannot tell when %s is overdue: it has no room for a record", self._name)
        try:
            return RunResult(ran=True, value=await run_attempt(self._acquisition, grant, self._work))
        except Exception as error:
            if window == 0 or attempt >= (recording.attempts or 1) or self._ends_call(error):
                raise
            await self._acquisition.abandon()
            self._own_error, self._polls = error, 0
            self._caller = self._caller._replace(window=window, has_failed=True, is_running=False)
            self._start_wait()
            log.warning("attempt %d of %d of %s failed", attempt, recording.attempts, self._name, exc_info=error)
            return 0.0

    def _ends_call(self, error: Exception) -> bool:
        """Whether this caller leaves any further attempt to others. Celery's soft time limit is a signal handler."""
        is_stopping = self._activity.draining or self._transport.closed or self._pid != os.getpid()
        return is_stopping or isinstance(error, WrongKindError) or is_from_signal_handler(error)


def check_hold(value: Duration, option: str, low: float) -> float:
    """For a duration during which other callers skip the job."""
    seconds = check_seconds(value, option, low, DAY)
    reject_milliseconds(value, option)
    return seconds
