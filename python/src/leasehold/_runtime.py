"""The two ways to wait: by blocking the thread, or on the asyncio event loop.

All logic is written once, as coroutines that wait only through a `Runtime`. Under the blocking runtime they never
suspend, so `run` completes them in one step, without an event loop.

gevent may patch the standard library after this module is imported, so whatever blocks is looked up on each use.
"""

from __future__ import annotations

import _thread
import asyncio
import math
import os
import select
import socket
import threading
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar, cast

from ._failures import DeadlineError

T = TypeVar("T")

_WAIT_MAX = 86400.0  # Locks and timers reject infinity.
_locks: dict[int, _thread.RLock] = {}


def lock() -> _thread.RLock:
    """The lock for all shared state, never held while waiting. A forked child gets its own.

    gevent replaces `threading.RLock` with Python code, which an exception from a signal handler can leave locked.
    """
    pid = os.getpid()
    return _locks.get(pid) or _locks.setdefault(pid, _thread.RLock())


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Completes a coroutine that uses the blocking runtime."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    raise AssertionError("a blocking call was suspended")


class Wakeup:
    """Wakes one waiting thread or greenlet, from any thread. The waiter must check its condition again."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def set(self) -> None:
        with lock():
            if self._lock.locked():
                self._lock.release()

    async def wait(self, timeout: float) -> None:
        """Returns after the timeout, or once `set` has been called since the last return."""
        self._lock.acquire(timeout=max(0.0, min(timeout, _WAIT_MAX)))


class _TaskWakeup(Wakeup):
    def __init__(self) -> None:
        self._loop, self._event = asyncio.get_running_loop(), asyncio.Event()

    def set(self) -> None:
        call_on_loop(self._loop, self._event.set)

    async def wait(self, timeout: float) -> None:
        timer = self._loop.call_later(min(timeout, _WAIT_MAX), self._event.set)
        try:
            await self._event.wait()
        finally:
            timer.cancel()
            self._event.clear()


def call_on_loop(loop: asyncio.AbstractEventLoop, function: Callable[[], object]) -> None:
    """Schedules a call from any thread, unless the loop is closed."""
    try:
        loop.call_soon_threadsafe(function)
    except RuntimeError:
        if not loop.is_closed():
            raise


class Runtime:
    """The blocking runtime."""

    def wakeup(self) -> Wakeup:
        return Wakeup()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def ready(self, sock: socket.socket, write: bool, timeout: float) -> None:
        """Returns when the socket is ready, or after the timeout."""
        # `selectors` would swallow an InterruptedError from a signal handler.
        if hasattr(select, "poll"):  # `select` fails on descriptors above 1023.
            poll = select.poll()
            poll.register(sock, select.POLLOUT if write else select.POLLIN)
            poll.poll(math.ceil(timeout * 1000))
        else:
            select.select([] if write else [sock], [sock] if write else [], [sock], timeout)

    async def blocking(self, function: Callable[[], T], timeout: float) -> T:
        """Calls a function that reads files or resolves names."""
        return function()

    async def shielded(self, cleanup: Coroutine[Any, Any, T]) -> T:
        """Runs a cleanup that must outlive the cancellation of its caller."""
        return await cleanup

    async def close(self) -> None:
        """Waits for cleanups, and frees resources."""


class AsyncioRuntime(Runtime):
    """Waits on the running event loop. No request occupies a thread, and the loop's default executor is not used."""

    def __init__(self) -> None:
        self._executor = ThreadPoolExecutor(8, "leasehold")
        # The event loop references its tasks only weakly.
        self._cleanups: set[asyncio.Task[Any]] = set()

    def wakeup(self) -> Wakeup:
        return _TaskWakeup()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def ready(self, sock: socket.socket, write: bool, timeout: float) -> None:
        loop, event, fd = asyncio.get_running_loop(), asyncio.Event(), sock.fileno()
        (loop.add_writer if write else loop.add_reader)(fd, event.set)
        timer = loop.call_later(timeout, event.set)
        try:
            await event.wait()
        finally:
            timer.cancel()
            (loop.remove_writer if write else loop.remove_reader)(fd)

    async def blocking(self, function: Callable[[], T], timeout: float) -> T:
        future = asyncio.wrap_future(self._executor.submit(function))
        try:
            # Before Python 3.12, `wait_for` can swallow a cancellation.
            await asyncio.wait([future], timeout=timeout)
            if not future.done():
                raise DeadlineError("timed out resolving a name or reading a file")
            return future.result()
        finally:
            future.cancel()

    async def shielded(self, cleanup: Coroutine[Any, Any, T]) -> T:
        task = asyncio.create_task(cleanup)
        self._cleanups.add(task)
        task.add_done_callback(self._cleanups.discard)
        return await asyncio.shield(task)

    async def close(self) -> None:
        loop = asyncio.get_running_loop()
        await asyncio.gather(
            *(task for task in list(self._cleanups) if task.get_loop() is loop), return_exceptions=True
        )
