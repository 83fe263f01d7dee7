"""The loop behind `partitions()`: it reads the group, and starts or ends tenures until this worker has its share.

Safety rests on the partitions' leases alone, so an outdated view of the group costs only balance. The caller's thread
or task only supervises, so an exception from a signal handler or a cancellation interrupts no request and no work.

| health  | entered when                                            | for a while, the worker |
|---------|---------------------------------------------------------|-------------------------|
| working | a round ends in time, or an abandoned call returns      | keeps its share         |
| suspect | a call times out, or only suspended partitions are left | acquires nothing        |
| stuck   | it is suspect, and has no partition left that can run   | stays out of the group  |
"""

from __future__ import annotations

import _thread
import asyncio
import math
import os
import time
from functools import partial
from typing import Literal

from .._activity import Operation
from .._runtime import lock
from .._stalls import SupersededError
from .._transport import CLEANUP_TIMEOUT, Transport, jitter
from ..errors import LeaseholdError, LeaseLostError
from ..lease import Grant
from .group import BATCH_MAX, Group, standby_error
from .jobs import AsyncioJobs, Jobs
from .options import Options
from .reporter import Reporter
from .shares import poll_seconds, share_of
from .tenure import Tenure

# How long a partition is suspended after its latest abandoned call, by their number. Each may hold a connection.
_SUSPENDED = (0.0, 0.0, 0.0, 300.0, 3600.0, math.inf)
_RECOVERED = 300.0  # Once a tenure has worked for this long, the partition's earlier hangs no longer count.
# A stuck worker first tries again after the longer of these. The delay grows until a round ends in time.
_REJOIN_MIN, _REJOIN_TTLS = 60.0, 6
_TICK = 0.05  # `stop` is polled: `Event.wait` takes a lock, on which a signal handler's `set` would deadlock.


async def partitions(transport: Transport, options: Options) -> None:
    # The worker's jobs copy the context, so it is created inside the operation.
    await transport.activity.run_loop(Operation("partitions", options.name), lambda: Worker(transport, options).run())


class Worker:
    def __init__(self, transport: Transport, options: Options) -> None:
        self._transport, self.options, self._pid = transport, options, os.getpid()
        self._activity = transport.activity
        self.jobs = (AsyncioJobs if options.is_async else Jobs)(self.fail)
        self.gate = _thread.RLock()
        """Tenures take it before the shared lock, so that a renewal waits behind one of them, not a thousand."""
        self.group = Group(transport, options, self.jobs, self.is_stopping)
        self._reporter = Reporter(options, self.jobs)
        self._tenures: set[Tenure] = set()  # All that have not finished.
        self._lost: set[Tenure] = set()  # Those that have had the loss signal.
        self._abandoned: dict[int, dict[Tenure, float]] = {}  # By partition, when leases ended under calls.
        self._counted: set[Tenure] = set()  # Those that have been added to it.
        self._health: Literal["working", "suspect", "stuck"] = "working"
        self._health_until = -math.inf
        self._times_stuck = 0
        self._retried: set[str] = set()  # The causes of timeouts after which it has tried again at once.
        self._problem: str | None = None  # The error of the last poll, so that a lasting one is reported once.
        self._poll_wakeup = transport.runtime.wakeup()
        self._polling = False
        self._stopping = False
        self._failure: BaseException | None = None

    @property
    def forked(self) -> bool:
        """Whether this is a copy in a child process. Greenlets, tasks and the forking thread survive a fork."""
        return self._pid != os.getpid()

    async def run(self) -> None:
        try:
            self.jobs.start(self.options.name, self._poll)
            while not self.is_stopping():
                await self._supervise()
            if not self._is_asked_to_stop():
                self._transport.check_open()
        except GeneratorExit:
            self._stopping = True
            raise
        except BaseException as error:
            self.fail(error)
        await self._shut_down()
        if self.forked:
            raise LeaseholdError("CLOSED", "partitions() began before a fork, and continues only in the parent")
        if self._failure is not None:
            raise self._failure

    def _is_asked_to_stop(self) -> bool:
        stop = self.options.stop
        return self._stopping or self._activity.draining or (stop is not None and stop.is_set())

    def is_stopping(self) -> bool:
        if self._is_asked_to_stop():
            self._stopping = True  # The application may clear the event again.
        return self._stopping or self._transport.closed or self.forked

    def is_suspended(self, partition: int) -> bool:
        """Whether so many earlier calls for this partition still hang that no other may start."""
        return partition in self._abandoned and self._suspended_for(partition) > 0

    def _suspended_for(self, partition: int) -> float:
        with lock():
            times = self._abandoned.get(partition, {}).values()
            return max(times, default=-math.inf) + _SUSPENDED[min(len(times), len(_SUSPENDED) - 1)] - time.monotonic()

    def progressed(self, partition: int, ran: float) -> None:
        """A round has returned or raised in time, `ran` seconds into its tenure."""
        with lock():
            self._health, self._times_stuck = "working", 0
            self._retried.clear()
            if ran >= _RECOVERED:
                self._abandoned.pop(partition, None)

    def _timed_out(self) -> None:
        if self._health != "stuck":
            self._health, self._health_until = "suspect", time.monotonic() + self.options.ttl

    def stop(self) -> None:
        """No further round starts. The supervisor ends the tenures."""
        self._stopping = True

    def fail(self, error: BaseException) -> None:
        """Stops, and makes `run` raise the first error. An interruption replaces an ordinary one."""
        with lock():
            if self._failure is None or (isinstance(self._failure, Exception) and not isinstance(error, Exception)):
                self._failure = error
        self.stop()

    def report(self, error: Exception, partition: int | None) -> None:
        self._reporter.add(error, partition)

    def lost(self, tenure: Tenure, loss: LeaseLostError) -> None:
        """Its lease has ended, or is no longer renewed."""
        with lock():
            if tenure in self._tenures:
                self._lost.add(tenure)
            if tenure.in_call and loss.reason == "expired":
                self._timed_out()
        if not self._transport.closed:
            self.report(loss, tenure.partition)

    async def _supervise(self) -> None:
        with lock():
            hung = [tenure for tenure in self._lost if tenure.should_cancel]
        for tenure in hung:
            tenure.cancel()
        self._reporter.flush()
        await self._transport.runtime.sleep(_TICK)

    async def _shut_down(self) -> None:
        """Waits for each call while its lease lasts, and briefly after that.

        A second interruption ends the wait, and so does the end of `close(drain=...)`.
        """
        self.stop()
        deadline = time.monotonic() + CLEANUP_TIMEOUT
        try:
            while not self.forked:
                try:
                    self._poll_wakeup.set()
                    self._end_tenures()
                    if not (self._polling or self._tenures or self._reporter.busy):
                        return
                    await self._supervise()
                except BaseException as error:
                    repeated = self._failure is not None and not isinstance(self._failure, Exception)
                    if isinstance(error, GeneratorExit) or (repeated and not isinstance(error, asyncio.CancelledError)):
                        raise
                    self.fail(error)
                if self._polling or not all(tenure.abandoned for tenure in self._unfinished()):
                    deadline = time.monotonic() + CLEANUP_TIMEOUT
                if time.monotonic() >= deadline or self._activity.finished:
                    for tenure in self._unfinished():
                        tenure.cancel()
                    return
        finally:
            self._reporter.close()

    async def _poll(self) -> None:
        self._polling = True
        await self.jobs.guard(self._keep_balance)
        await self.jobs.guard(self.group.leave)
        self._polling = False

    async def _keep_balance(self) -> None:
        while not self.is_stopping():
            try:
                wants_more = await self._balance()
                self._problem = None
                if wants_more:
                    continue
            except SupersededError:
                return
            except LeaseholdError as error:
                if not self.is_stopping():
                    self._poll_failed(error)
            await self._poll_wakeup.wait(poll_seconds(self.group.size, jitter.random()))

    def _poll_failed(self, error: LeaseholdError) -> None:
        # An acquire is lost or STALE if it or its reply was delayed for long.
        if not error.retryable and error.code not in ("STALE", "LEASE_LOST"):
            raise error
        problem = str(error) if error.code == "LEASE_HELD" else error.code
        if problem != self._problem:
            self.report(error, None)
        self._problem = problem

    async def _balance(self) -> bool:
        """One poll. Returns True if the next should follow at once."""
        self._check_health()
        if self._health == "stuck":
            await self._stay_out()
        token = await self.group.join()
        workers = await self.group.workers()
        if all(worker.token != token for worker in workers):
            # The membership was revoked. The partitions continue until the next poll has joined again.
            await self.group.leave()
            return False
        kept = self._check_health()
        wanted = share_of(workers, token) - len(kept)
        if wanted < 0:
            self._shed(kept, -wanted)
        if (active := workers[0].count) != (count := self.options.count):
            raise standby_error(f"its count is {count}, and it starts once older workers with {active} have left")
        # The other partitions may be about to expire too, and acquiring each again would keep it from healthy workers.
        if wanted <= 0 or (self._health != "working" and time.monotonic() < self._health_until):
            return False
        grants = await self.group.acquire_partitions(wanted)
        self._check_health()
        await self._start(grants)
        return len(grants) == BATCH_MAX

    def _check_health(self) -> list[Tenure]:
        """Returns the tenures that count toward the share."""
        with lock():
            for tenure in self._tenures - self._counted:
                if tenure.abandoned:
                    self._counted.add(tenure)
                    self._abandoned.setdefault(tenure.partition, {})[tenure] = time.monotonic()
            kept = [tenure for tenure in self._tenures if tenure.kept]
            if any(not self.is_suspended(tenure.partition) for tenure in kept):
                return kept
            if kept:
                self._timed_out()
            # A later timeout of a call that is already running must not count as a failed retry.
            if self._health == "suspect" and not any(tenure.may_time_out for tenure in self._tenures):
                # A pause of the process ends the membership too, and slow work returns, or is canceled if it is a task.
                # Each gets one retry; hung work gets none.
                hangs = any(self._abandoned.values()) and not self.options.is_async
                cause = "pause" if self.group.lapsed else None if hangs else "slow work"
                if cause is not None and cause not in self._retried:
                    self._retried.add(cause)
                    self._health = "working"
                else:
                    delay = max(_REJOIN_MIN, _REJOIN_TTLS * self.options.ttl) * 2 ** min(self._times_stuck, 6)
                    self._health, self._health_until = "stuck", time.monotonic() + delay
                    self._times_stuck += 1
            return kept

    async def _stay_out(self) -> None:
        """Raises unless it is time to try again. Without another worker that is at once: some partitions may work."""
        self._end_tenures()
        await self.group.leave()
        can_run = not all(map(self.is_suspended, range(self.options.count)))
        if can_run and (time.monotonic() >= self._health_until or not await self.group.workers()):
            self._health = "working"
        if self._health == "stuck":
            why = "its work hangs on all of its partitions, so it has left the group, and tries again later"
            raise standby_error(why)

    def _shed(self, kept: list[Tenure], excess: int) -> None:
        """Prefers partitions that do not work here, then those that can move at once, and then the newest."""

        def order(one: Tenure) -> tuple[int, int]:
            rank = 0 if self.is_suspended(one.partition) else 3 if one.in_call else 1 if one.failures else 2
            return rank, -one.grant.token

        for tenure in sorted(kept, key=order)[:excess]:
            tenure.end()

    async def _start(self, grants: list[Grant]) -> None:
        for index, grant in enumerate(grants):
            if (left := self._suspended_for(grant.slot)) > 0:
                limit = f", or for {math.ceil(left / 60)} min" if left < math.inf else ""
                detail = (
                    f"several calls for partition {grant.slot} still hang, so this worker keeps it without "
                    f"running it until one returns{limit}; make the work stop when `ending` is set"
                )
                self.report(LeaseholdError("LIMIT_REACHED", detail), grant.slot)
            tenure = Tenure(self, grant)
            try:
                with lock():
                    self._tenures.add(tenure)
                self.jobs.start(f"{grant.name} partition {grant.slot}", partial(self._run_tenure, tenure))
            except BaseException:
                self._remove(tenure)
                await self.group.release_all(grants[index:])
                raise

    async def _run_tenure(self, tenure: Tenure) -> None:
        await self.jobs.guard(tenure.run)
        self._remove(tenure)

    def _remove(self, tenure: Tenure) -> None:
        with lock():
            self._tenures.discard(tenure)
            self._lost.discard(tenure)
            self._counted.discard(tenure)
            if self._abandoned.get(tenure.partition, {}).pop(tenure, None) is not None and not tenure.canceled:
                self._health = "working"

    def _unfinished(self) -> list[Tenure]:
        with lock():
            return list(self._tenures)

    def _end_tenures(self) -> None:
        with lock():
            for tenure in self._tenures:
                tenure.end()
