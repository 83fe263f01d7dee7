"""The releases and cancellations that have failed. A thread repeats them, so that nobody waits for that.

Invariant: a call stays in the queue until it is answered or `pop` takes it, so closing the client finds each one.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections import deque
from collections.abc import Callable

from .._runtime.core import lock
from .._runtime.timers import Workers
from .backoff import jitter
from .call import Call

CLEANUPS_MAX = 4096
_OUTAGE_MAX = 600.0  # Leases do not expire while the cluster is down, so a cleanup is repeated this long after the TTL.
_PAUSE = 0.25


def _pause(seconds: float) -> None:
    """Like a daemon thread, it delays no exit: `gevent.wait()` does not wait for it."""
    sleep: Callable[..., None] = time.sleep
    sleep(seconds, **({"ref": False} if sleep.__module__ == "gevent.hub" else {}))


class Cleanups:
    """Belongs to one client in one process."""

    def __init__(self) -> None:
        self._calls: deque[Call] = deque(maxlen=CLEANUPS_MAX)
        self._pid, self._thread = os.getpid(), Workers(1)
        self._is_stopped = False
        self._repeat_until = 0.0
        """0 unless the thread is repeating the calls."""

    def __bool__(self) -> bool:
        return bool(self._calls)

    def add(self, call: Call, ttl: float, repeat: Callable[[Call], bool]) -> None:
        """`repeat` runs in the thread, and returns False if the call needs another attempt."""
        with lock():
            self._calls.append(call)
            if not self._is_stopped and (self._repeat_until or self._thread.submit(lambda: self._work(repeat))):
                self._repeat_until = max(self._repeat_until, time.monotonic() + ttl + _OUTAGE_MAX)

    def pop(self) -> Call | None:
        with lock():
            return self._calls.popleft() if self._calls else None

    def stop(self) -> None:
        """Ends the thread after its current attempt."""
        self._is_stopped = True

    def _work(self, repeat: Callable[[Call], bool]) -> None:
        while self._pid == os.getpid():  # Greenlets survive a fork.
            with lock():
                if self._is_stopped or not self._calls or time.monotonic() >= self._repeat_until:
                    self._repeat_until = 0.0
                    return
                call = self._calls[0]
            if not repeat(call):
                _pause(jitter.uniform(0.5, 1) * _PAUSE)
                continue
            with lock(), contextlib.suppress(ValueError):
                self._calls.remove(call)
