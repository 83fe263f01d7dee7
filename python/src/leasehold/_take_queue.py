"""Waiting takes. A client keeps one queue for each quota and key, and only the oldest take in it sends requests.

That take waits at the member, in order with those of other clients. If the last response showed spare tokens, it first
asks for those of the next takes too, so that a busy key is not limited to one take per round trip.

Invariant: a queue exists while it has takes, and whoever changes its first take wakes the new one.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
import time
import uuid
import weakref
from collections import OrderedDict
from collections.abc import Hashable
from dataclasses import dataclass, field, replace

from ._runtime import AsyncioRuntime, Runtime, Wakeup, lock
from ._takes import Admission, Take, admission_of, take_call
from ._transport import Transport, jitter
from .errors import LeaseholdError

_POLLS_PER_SECOND = 50
_UPGRADE_CHECK_INTERVAL = 10.0


@dataclass(eq=False)
class _Waiter:
    take: Take
    deadline: float
    wakeup: Wakeup
    in_batch: bool = False
    """A request for its tokens is in flight, so it stays even if its wait has ended."""
    admission: Admission | None = None


@dataclass
class _Queue:
    waiters: OrderedDict[_Waiter, None] = field(default_factory=OrderedDict)
    spare: int = 0
    """The tokens that the last response showed under `plan`."""
    plan: str | None = None

    @property
    def first(self) -> _Waiter | None:
        with lock():
            return next(iter(self.waiters), None)


@dataclass
class _ClientState:
    queues: dict[Hashable, _Queue] = field(default_factory=dict)
    poll_until: float = -math.inf
    """Until then, the member is assumed to be too old to wait."""


# A client has one runtime in each process, so a forked child starts without its parent's takes.
_states: weakref.WeakKeyDictionary[Runtime, _ClientState] = weakref.WeakKeyDictionary()


class WaitingTake:
    """One take with a wait. `timeout` bounds its requests beyond that wait."""

    def __init__(self, transport: Transport, path: str, take: Take, wait: float, timeout: float) -> None:
        self._transport, self._path, self._timeout = transport, path, timeout
        runtime = transport.runtime
        self._waiter = _Waiter(take, time.monotonic() + wait, runtime.wakeup())
        # A take on an event loop that has stopped must not hold up those on another.
        self._target = path, take.key, asyncio.get_running_loop() if isinstance(runtime, AsyncioRuntime) else None
        with lock():
            self._state = _states.get(runtime) or _states.setdefault(runtime, _ClientState())

    async def run(self) -> Admission:
        """Returns a denial if the tokens do not arrive in time."""
        try:
            try:
                admission = await self._wait_in_queue()
            finally:
                self._leave()
        except BaseException:
            self._leave()  # A signal handler may have interrupted the first.
            raise
        # The member has the last word. A queue that was only slow denies nothing, and an outage is reported as one.
        return await self._send(self._waiter.take) if admission is None else admission

    async def _wait_in_queue(self) -> Admission | None:
        waiter = self._waiter
        with lock():
            queue = self._state.queues.setdefault(self._target, _Queue())
            queue.waiters[waiter] = None
        while True:
            with lock():
                if waiter.admission is not None:
                    return waiter.admission
                if queue.first is waiter:
                    break
                left = math.inf if waiter.in_batch else waiter.deadline - time.monotonic()
                if left <= 0:
                    del queue.waiters[waiter]
                    return None
            await waiter.wakeup.wait(left)
        admission = await self._take_batch(queue) or await self._wait_at_member()
        queue.plan, queue.spare = waiter.take.plan, 0
        if admission:
            queue.spare = admission.remaining if admission.charged else admission.limit
        return admission

    def _leave(self) -> None:
        """Idempotent."""
        with lock():
            if (queue := self._state.queues.get(self._target)) is not None:
                queue.waiters.pop(self._waiter, None)
                if (first := queue.first) is None:
                    del self._state.queues[self._target]
                else:
                    first.wakeup.set()

    async def _take_batch(self, queue: _Queue) -> Admission | None:
        """Takes for as many takes as the spare tokens cover, without waiting. Returns None if that admits nothing."""
        batch: list[_Waiter] = []
        cost = 0
        try:
            with lock():
                for waiter in itertools.takewhile(lambda one: one.take.plan == queue.plan, queue.waiters):
                    if cost + waiter.take.cost > queue.spare:
                        break
                    cost += waiter.take.cost
                    batch.append(waiter)
                    waiter.in_batch = True
            admission = None
            if len(batch) > 1:
                # After an error, each take gets its own answer: the burst may have been lowered.
                with contextlib.suppress(LeaseholdError):
                    admission = await self._send(replace(self._waiter.take, cost=cost))
            if admission:
                with lock():
                    for waiter in batch:
                        waiter.admission = replace(admission, charged=waiter.take.cost if admission.charged else 0)
                    for waiter in batch[1:]:
                        queue.waiters.pop(waiter, None)
            return self._waiter.admission
        finally:
            for waiter in batch[1:]:
                waiter.in_batch = False
                waiter.wakeup.set()

    async def _wait_at_member(self) -> Admission | None:
        deadline, spread = self._waiter.deadline, 0.005
        while True:
            admission = await (self._poll() if time.monotonic() < self._state.poll_until else self._long_poll())
            left = deadline - time.monotonic()
            if admission is None:
                if left <= 0:
                    return None
                continue
            if admission or admission.retry_after > left:
                return admission
            # A key can be reset or unblocked at any time. Callers that keep losing a race for tokens spread out.
            delay = min(admission.retry_after, max(1.0, len(self._state.queues) / _POLLS_PER_SECOND))
            spread = min(1.0, spread * 2)
            await self._transport.runtime.sleep(min(left, delay + jitter.uniform(0, spread)))

    async def _long_poll(self) -> Admission | None:
        """Returns None if there is no decision."""
        call = take_call(self._path, self._waiter.take, repeatable=True)
        call.headers["Idempotency-Key"] = uuid.uuid4().hex
        try:
            reply = await self._transport.wait(call, self._waiter.deadline, self._target, self._timeout)
        except LeaseholdError as error:
            if error.code != "LIMIT_REACHED":
                raise
            return await self._send(self._waiter.take)  # The member's queue is full, which is not an outage.
        if reply.code == "INVALID_ARGUMENT" and "waitMs" in str(reply.body.get("detail")):
            self._state.poll_until = time.monotonic() + _UPGRADE_CHECK_INTERVAL
            return None
        return None if reply.code == "STILL_WAITING" else admission_of(reply)

    async def _poll(self) -> Admission | None:
        try:
            return await self._send(self._waiter.take)
        except LeaseholdError as error:
            if not error.retryable or time.monotonic() >= self._waiter.deadline:
                raise
            self._state.poll_until = -math.inf  # A long poll outlasts the outage, which may be the member's upgrade.
            await self._transport.runtime.sleep(jitter.uniform(0.05, 0.1))
            return None

    async def _send(self, take: Take) -> Admission:
        return admission_of(await self._transport.send(take_call(self._path, take, repeatable=True), self._timeout))
