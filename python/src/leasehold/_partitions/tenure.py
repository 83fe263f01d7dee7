"""One worker's ownership of one partition: `setup`, the rounds, `cleanup` and the release, in one thread or task.

Invariants: the application's calls never overlap, and the lease is never released under one. `setup` and rounds start
only under a valid lease. A timer renews it between the calls, but during one only for `renew_for`.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Literal

from .._callbacks import Callback, WrongKindError
from .._runtime import lock
from .._transport import jitter
from .._watch import Work
from ..errors import InvalidArgumentError, LeaseholdError, LeaseLostError
from ..lease import Grant
from .group import NO_CALL

if TYPE_CHECKING:
    from .worker import Worker

_IDLE_MAX = 1.0
_BACKOFF_BASE, _BACKOFF_MAX = 0.5, 30.0


class Tenure:
    def __init__(self, worker: Worker, grant: Grant) -> None:
        self._worker, self._options, self._jobs = worker, worker.options, worker.jobs
        self.grant, self.partition = grant, grant.slot
        self._lease = self._jobs.lease(grant)
        self._ending = self._jobs.event()
        self._ended = False  # Another thread cannot set an asyncio event at once.
        self._signaled = False  # `end` has run without an interruption.
        self._wakeup = grant.transport.runtime.wakeup()
        self._task: asyncio.Task[object] | None = None
        self._prepared = False  # `setup` has succeeded, or would have if there were one.
        self._state: object = None
        self._pause = 0.0
        self._first_call_at = math.inf
        self._work = Work(self._options.renew_for)
        self._call_began: Literal["under the lease", "after the lease"] | None = None
        self.failures = 0
        """Consecutive calls that raised."""
        self.canceled = False
        """The worker has canceled one of its calls, whose end is therefore no sign of progress."""

    @property
    def kept(self) -> bool:
        """Whether it counts toward the worker's share."""
        return not self._ended and not self._ending.is_set() and self.grant.remaining() > 0

    @property
    def in_call(self) -> bool:
        return self._call_began is not None

    @property
    def abandoned(self) -> bool:
        """Whether a call is still running although the lease has ended."""
        return self.in_call and self.grant.remaining() == 0

    @property
    def may_time_out(self) -> bool:
        """Whether a call is running, and its lease is valid or the signal of its loss is still to come."""
        return self.in_call and (self.grant.remaining() > 0 or not self._ended)

    @property
    def should_cancel(self) -> bool:
        """Whether the lease was lost under the running call of a task."""
        cancelable = self._task is not None and not self.canceled and self._call_began == "under the lease"
        return cancelable and self.grant.usable() == 0 and self.grant.loss().reason != "released"

    def end(self) -> None:
        """Asks the running call to end, and starts no further round."""
        self._ended = True
        if not self._signaled:
            self._jobs.set(self._ending)
            self._wakeup.set()
            self._signaled = True

    def cancel(self) -> None:
        if self._task is not None and self.in_call:
            self.canceled = True
            self._task.cancel()

    async def run(self) -> None:
        """Returns after the release."""
        self._task = self._jobs.current_task()
        stop_listening = self.grant.watch.listen(self._on_loss)
        try:
            while not self._ended and not self._worker.forked:
                await self._attempt(self._step)
            if self._options.cleanup is not None and self._prepared and not self._worker.forked:
                await self._attempt(self._renew_for_cleanup)
                await self._attempt(self._clean_up)
        finally:
            self.grant.watch.end_work()
            stop_listening()
        if not self._worker.forked:
            await self._worker.group.release(self.grant)  # After a local expiry too: the cluster may still have it.

    def _on_loss(self, loss: LeaseLostError) -> None:
        if loss.reason not in ("released", "forked"):
            self._worker.lost(self, loss)
        self.end()

    async def _attempt(self, step: Callable[[], Awaitable[None]]) -> None:
        """Passes the step's exception to the worker."""
        try:
            try:
                await step()
            except asyncio.CancelledError as cancellation:
                await self._jobs.absorb_cancellation()
                if self.kept:
                    raise RuntimeError("the work, or something that it awaited, was canceled") from cancellation
        except WrongKindError as error:
            self._worker.fail(error)
        except Exception as error:
            if not self._is_interruption(error):
                self._worker.report(error, self.partition)
            self._pause = jitter.uniform(0, min(_BACKOFF_MAX, _BACKOFF_BASE * 2 ** min(self.failures, 16)))
            self.failures += 1
        except asyncio.CancelledError:
            self.end()
        except GeneratorExit:
            raise
        except BaseException as error:
            self._worker.fail(error)

    async def _step(self) -> None:
        """Runs `setup` until it has succeeded, and then one round at a time."""
        pause, self._pause = self._pause, 0.0
        if pause > 0 and not self._ending.is_set():
            await self._wakeup.wait(pause)
        if self._worker.is_suspended(self.partition) and self.kept:
            self._idle()
        elif not await self._begin_step(paused=pause > 0):
            self.end()
        elif self._options.setup is not None and not self._prepared:
            self._state = await self._call(self._options.setup, self._ending)
            self._prepared = True
        else:
            self._prepared = True
            await self._round()

    async def _begin_step(self, paused: bool) -> bool:
        """Begins a call with at least a quarter of the TTL left. Returns False if no further round may start."""
        grant, needed = self.grant, self.grant.ttl / 4
        renews_early = not paused and self._options.renew_for is None  # Otherwise the timer does.
        while not self._ended:
            await self._jobs.turn(paused)
            if self._worker.is_stopping():
                break
            with self._worker.gate, lock():
                if not self.kept:
                    break
                if grant.remaining() >= (grant.ttl / 2 if renews_early else needed):
                    self._begin_call()
                    return True
            await grant.ensure(needed)
            renews_early = False
        return False

    def _idle(self) -> None:
        self._pause = min(_IDLE_MAX, self.grant.ttl / 8)

    async def _round(self) -> None:
        state = () if self._options.setup is None else (self._state,)
        decision = await self._call(self._options.work, self._ending, *state)
        if decision == "stop":
            self._worker.stop()
        elif decision == "idle":
            self._idle()
        elif decision != "again" and self.kept:
            raise InvalidArgumentError(f'the work must return "again", "idle" or "stop"; got {decision!r:.80}')
        self.failures = 0

    async def _renew_for_cleanup(self) -> None:
        with contextlib.suppress(LeaseholdError):
            await self.grant.ensure(self.grant.ttl / 4)

    async def _clean_up(self) -> None:
        assert self._options.cleanup is not None
        try:
            self._begin_call()
            await self._call(self._options.cleanup, self._state)
        except WrongKindError:
            raise
        except Exception as error:
            self._worker.report(error, self.partition)

    def _begin_call(self) -> None:
        self._first_call_at = min(self._first_call_at, time.monotonic())
        self.grant.watch.replace_work(NO_CALL, self._work)
        self._call_began = "under the lease" if self.grant.usable() > 0 else "after the lease"

    async def _call(self, callback: Callback, *args: object) -> object:
        """Follows `_begin_call`, with no wait between them."""
        try:
            return await callback(self.partition, self._lease, *args)
        finally:
            if not self._worker.forked:  # In a child, the gate may be held by a thread that it did not inherit.
                with self._worker.gate, lock():
                    if callback is self._options.work and self.kept:  # Ending only when asked to is no progress.
                        self._worker.progressed(self.partition, time.monotonic() - self._first_call_at)
                    self._call_began = None
                    self.grant.watch.replace_work(self._work, NO_CALL)

    def _is_interruption(self, error: Exception) -> bool:
        """Work that raises because its tenure is ending has not failed."""
        if isinstance(error, LeaseLostError):
            return error.token == self.grant.token and not self.kept
        return isinstance(error, LeaseholdError) and error.code == "CLOSED" and self.grant.transport.closed
