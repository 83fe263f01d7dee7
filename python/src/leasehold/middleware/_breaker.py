"""A circuit breaker, so that requests do not each wait for a timeout during an outage."""

from __future__ import annotations

import math
import time

from .._runtime.core import lock

_FAILURES_TO_OPEN = 2
_PAUSE_MIN, _PAUSE_MAX = 0.25, 2.0
_BACKLOG_REQUESTS, _BACKLOG_SECONDS = 64, 1.0


class Backlog:
    """Detects a flood: the cluster decides a request, but only after many others have begun."""

    def __init__(self) -> None:
        self._begun = 0
        self._seen_at = -math.inf

    def begin(self) -> int:
        """Returns the request's number."""
        with lock():
            self._begun += 1
            return self._begun

    def decided(self, number: int) -> None:
        if self._begun - number >= _BACKLOG_REQUESTS:
            self._seen_at = time.monotonic()

    def explains_timeout(self, started: float) -> bool:
        return started < self._seen_at + _BACKLOG_SECONDS


class CircuitBreaker:
    """Opens after consecutive failures, and then lets one request at a time probe the cluster.

    Requests that were in flight together count as one failure, so a single stall or frozen member does not open it.
    """

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._failures = 0
        self._failed_at = self._probe_at = -math.inf

    @property
    def open(self) -> bool:
        return self._failures >= _FAILURES_TO_OPEN

    def start_probe(self) -> bool:
        """Whether this request is a probe. If it is canceled, the next is due after its timeout."""
        with lock():
            now = time.monotonic()
            if now < self._probe_at:
                return False
            # After a time without requests the outage may be long over, so all of them probe until one fails.
            if now < self._probe_at + _PAUSE_MAX:
                self._probe_at = now + self._timeout + _PAUSE_MIN
            return True

    def succeeded(self) -> None:
        self._failures = 0

    def failed(self, started: float) -> None:
        with lock():
            if started >= self._failed_at:
                self._failures += 1
                self._failed_at = time.monotonic()
                pause = _PAUSE_MIN * 2 ** min(self._failures - _FAILURES_TO_OPEN, 16)
                self._probe_at = self._failed_at + min(_PAUSE_MAX, pause)
