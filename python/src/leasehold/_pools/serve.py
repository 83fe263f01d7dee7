"""`serve()`: runs the rounds of a pool's worker, and shuts it down without failing a request.

The caller only supervises, so that nothing of the application can delay the leave. The rounds, the health checks and
`drain` each have a daemon thread or a task, and `membership.py` sends the requests.
"""

import asyncio
import math
import os
import threading
from collections.abc import Awaitable, Callable
from contextvars import copy_context
from typing import Literal

from .._config.checks import log
from .._leases.process_exit import run_until_exit
from .._runtime import clock
from .._runtime.callbacks import Callback, Event, WrongKindError, check_stop
from .._runtime.core import run
from .._runtime.event import new_event
from .._runtime.failures import is_from_signal_handler
from .._transport.activity import Operation
from .._transport.transport import Transport
from ..errors import InvalidArgumentError, LeaseholdError, closed_error
from .membership import Membership
from .serve_options import ServeOptions, Settings

type ServeDecision = Literal["again", "idle", "stop"]
"""What follows a round: another at once ("again"), another after at most 1 s ("idle"), or the worker's shutdown."""
type _Part = Literal["membership", "rounds", "health", "drain"]

_TICK = 0.02  # `stop` is polled: `Event.wait` takes a lock, on which a signal handler's `set` would deadlock.
_IDLE_MAX = 1.0
_HEALTH_EVERY = 1.0


class ServingWorker:
    """The worker, as the work of `Pool.serve` sees it. It lasts across joins.

    Attributes:
        id: The worker's ID.
    """

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self.id = membership.id

    @property
    def token(self) -> int:
        """The fencing token of the latest join."""
        return self._membership.token

    def check_in(self) -> None:
        """Reports progress during a round that may take over half of the TTL. It never waits or raises."""
        self._membership.progress()


class WorkerLoop:
    def __init__(
        self,
        transport: Transport,
        pool: str,
        worker_id: str,
        work: Callable[..., object],
        stop: Event | None,
        options: ServeOptions,
        is_async: bool,
    ) -> None:
        self._transport, self._activity, self._runtime = transport, transport.activity, transport.runtime
        self._work = Callback("the work", work, ["worker", "ending"], is_async)
        self._stop, self._settings = check_stop(stop, is_async), Settings(options, is_async)
        self._membership = Membership(transport, pool, worker_id, self._settings)
        self._pid = os.getpid()
        self._caller = asyncio.current_task() if is_async else None
        self._cancels_before = self._caller.cancelling() if self._caller else 0
        self._ending: Event = asyncio.Event() if is_async else new_event()
        self._rounds_wakeup, self._health_wakeup = self._runtime.wakeup(), self._runtime.wakeup()
        self._running: set[_Part] = set()
        self._tasks: list[asyncio.Task[None]] = []
        self._health_due = math.inf  # When the running health check times out.
        self._has_started = self._is_stopping = self._is_exiting = False
        self._crash: BaseException | None = None
        self._interruption: BaseException | None = None

    async def run(self) -> None:
        if not self._activity.draining:  # A signal can arrive during startup.
            self._transport.check_open()
        operation = Operation("serve", self._membership.name)
        if self._caller is not None:
            await self._activity.run_loop(operation, self._supervise)
        else:
            await run_until_exit(self._transport, operation, self._supervise, self._stop_at_exit)
        if not self._has_started:  # The application's `drain` must still run.
            await self._supervise()
        if self._is_exiting:
            raise LeaseholdError("CLOSED", f"the {operation.name} has stopped because the process is exiting")

    def _stop_at_exit(self) -> None:
        self._is_exiting = True

    @property
    def _is_asked_to_stop(self) -> bool:
        is_set = self._stop is not None and self._stop.is_set()
        return is_set or self._is_stopping or self._is_exiting or self._activity.draining

    def _must_end(self) -> bool:
        has_error = self._crash or self._interruption or self._membership.exclusion
        return bool(has_error) or self._is_asked_to_stop or self._transport.closed

    async def _supervise(self) -> None:
        self._has_started, is_closed = True, False
        try:
            try:
                if not self._must_end():
                    await self._serve()
                is_closed = self._transport.closed and not self._is_asked_to_stop
            except BaseException as error:
                if isinstance(error, GeneratorExit) or self._pid != os.getpid():
                    raise
                self._interruption = error
            self._is_stopping = True
            await self._shut_down()
        finally:  # A second interruption skips the rest of the shutdown.
            self._is_stopping = True
            self._membership.leave(self._crash is not None)
            self._end_rounds()
            for task in self._tasks:
                if not task.get_loop().is_closed():
                    task.cancel()
        if (ending := self._interruption or self._crash or self._membership.exclusion) is not None:
            raise ending
        if is_closed:
            raise closed_error()

    async def _serve(self) -> None:
        membership = self._membership
        self._start("membership", membership.run)
        if self._settings.health is not None:
            self._start("health", self._run_health_checks)
        while not (membership.token or self._must_end()):
            membership.progress()
            await self._tick()
        if not self._must_end():
            self._start("rounds", self._run_rounds)
        while not self._must_end():
            await self._tick()

    async def _shut_down(self) -> None:
        """Leaves before it drains, because leaving is what stops the routers."""
        settings, membership = self._settings, self._membership
        if self._crash is not None:
            self._end_rounds()
        while "membership" in self._running:
            membership.leave(self._crash is not None)
            await self._tick()
        if membership.token and (self._crash is None or settings.drain is not None):
            await self._wait(settings.grace, lambda: self._transport.closed or self._is_exiting)
        self._end_rounds()
        if settings.drain is not None:
            self._start("drain", settings.drain)
        if not await self._wait(settings.drain_timeout, lambda: self._running <= {"health"}):
            detail = f"work is still in flight after the drain_timeout of {settings.drain_timeout:g} s"
            membership.errors.append(TimeoutError(f"{detail}; stopping without it"))
        await self._report_errors()

    def _end_rounds(self) -> None:
        self._ending.set()
        self._rounds_wakeup.set()
        self._health_wakeup.set()

    async def _wait(self, seconds: float, is_done: Callable[[], bool]) -> bool:
        end = clock.monotonic() + seconds
        while not is_done():
            await self._tick()
            if clock.monotonic() >= end:
                return is_done()
        return True

    async def _tick(self) -> None:
        await self._runtime.sleep(_TICK)
        if self._pid != os.getpid():  # Greenlets and tasks survive a fork.
            raise LeaseholdError("CLOSED", "serve() began before a fork, and continues only in the parent")
        if clock.monotonic() >= self._health_due:
            self._set_health(self._health_timeout())
        await self._report_errors()

    async def _report_errors(self) -> None:
        errors, on_error = self._membership.errors, self._settings.on_error
        while errors:
            error = errors.popleft()
            if on_error is None:
                log.warning("serving as %s: %s", self._membership.name, error)
                continue
            try:
                await on_error(error)
            except Exception as failure:
                self._fail(failure)

    def _start(self, part: _Part, function: Callable[[], Awaitable[object]]) -> None:
        async def main() -> None:
            try:
                await function()
            except GeneratorExit:
                raise
            except BaseException as error:
                self._fail(error)
            finally:
                self._running.discard(part)

        name = f"leasehold {part} of {self._membership.name}"
        self._running.add(part)
        if self._caller is not None and part != "membership":
            self._tasks.append(task := asyncio.create_task(main(), name=name))
            task.add_done_callback(lambda _: self._running.discard(part))  # It may be canceled before it starts.
            return
        try:
            threading.Thread(target=lambda: run(main()), name=name, daemon=True, context=copy_context()).start()
        except BaseException:
            self._running.discard(part)
            raise

    def _fail(self, error: BaseException) -> None:
        """Work that an interruption, the end of the event loop or the client's close has ended has not failed."""
        is_canceled = self._caller is not None and self._caller.cancelling() > self._cancels_before
        if isinstance(error, asyncio.CancelledError):
            if not is_canceled:
                self._crash = self._crash or RuntimeError(f"the work of the {self._membership.name} was canceled")
        elif isinstance(error, KeyboardInterrupt) or is_from_signal_handler(error):
            self._interruption = self._interruption or error
        elif not (isinstance(error, LeaseholdError) and error.code == "CLOSED" and self._transport.closed):
            self._crash = self._crash or error

    async def _run_rounds(self) -> None:
        membership, worker = self._membership, ServingWorker(self._membership)
        while not (self._ending.is_set() or self._transport.closed) and self._pid == os.getpid():
            decision = await self._work(worker, self._ending) if membership.is_healthy else "idle"
            if decision == "stop":
                self._is_stopping = True
                return
            if decision != "again" and decision != "idle":
                raise InvalidArgumentError(f'the work must return "again", "idle" or "stop"; got {decision!r:.80}')
            membership.progress()
            if decision == "again":
                await self._runtime.sleep(0)
            else:
                await self._rounds_wakeup.wait(min(_IDLE_MAX, self._settings.ttl / 8))

    async def _run_health_checks(self) -> None:
        while not self._must_end() and self._pid == os.getpid():
            self._health_due = due = clock.monotonic() + self._settings.health_timeout
            failure = await self._check_health()
            self._health_due = math.inf
            self._set_health(self._health_timeout() if clock.monotonic() >= due else failure)
            await self._health_wakeup.wait(_HEALTH_EVERY)

    async def _check_health(self) -> Exception | None:
        """A thread cannot be canceled, so a check that hangs in one delays the next."""
        health = self._settings.health
        assert health is not None
        try:
            if self._caller is None:
                result = await health()
            else:
                async with asyncio.timeout(self._settings.health_timeout):
                    result = await health()
        except Exception as error:
            if isinstance(error, WrongKindError) or is_from_signal_handler(error):
                raise
            return error
        return ValueError("it returned False") if result is False else None

    def _health_timeout(self) -> TimeoutError:
        return TimeoutError(f"no result within {self._settings.health_timeout:g} s")

    def _set_health(self, failure: Exception | None) -> None:
        if self._must_end():  # The shutdown may be the cause.
            return
        was_healthy, self._membership.is_healthy = self._membership.is_healthy, failure is None
        if failure is not None and was_healthy is not False:
            error = RuntimeError(f"the health check failed with {failure!r:.200}; no check-in until it passes")
            error.__cause__ = failure
            self._membership.errors.append(error)
