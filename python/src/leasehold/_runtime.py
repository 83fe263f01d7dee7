"""The two ways to wait: by blocking the thread, or on the asyncio event loop.

All logic is written once, as coroutines that wait only through a `Runtime`. Under the blocking runtime they never
suspend, so `run` completes them in one step, without an event loop.
"""

from __future__ import annotations

import asyncio
import os
import selectors
import socket
import threading
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar, cast

T = TypeVar("T")

# `select` fails on descriptors above 1023, and epoll would need a descriptor of its own.
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)
_locks: dict[int, threading.RLock] = {}


def lock() -> threading.RLock:
    """The lock for all shared state, never held while waiting. A forked child gets its own."""
    pid = os.getpid()
    return _locks.get(pid) or _locks.setdefault(pid, threading.RLock())


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Completes a coroutine that uses the blocking runtime."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    raise AssertionError("a blocking call was suspended")


class Runtime:
    """The blocking runtime."""

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def ready(self, sock: socket.socket, write: bool, timeout: float) -> None:
        """Returns when the socket is ready, or after the timeout."""
        with _Selector() as selector:
            selector.register(sock, selectors.EVENT_WRITE if write else selectors.EVENT_READ)
            selector.select(timeout)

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
                raise TimeoutError("timed out resolving a name or reading a file")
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
