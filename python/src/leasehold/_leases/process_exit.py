"""Stops the `lead()` and `partitions()` loops that are still running in daemon threads when the process exits.

Otherwise their leases would stay held for a TTL, and the cluster would count a crash. Each loop releases its own leases
once its work has returned, so none is released under running work. The client stays open for other exit handlers.
"""

from __future__ import annotations

import atexit
import os
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from .._config.checks import log
from .._transport.activity import Operation
from .._transport.transport import CLEANUP_TIMEOUT, Transport

_TICK = 0.01


@dataclass(eq=False)
class _Loop:
    transport: Transport
    operation: Operation
    stop: Callable[[], None]
    pid: int = field(default_factory=os.getpid)
    is_exiting: bool = False


_loops: set[_Loop] = set()


async def run_until_exit(
    transport: Transport, operation: Operation, run: Callable[[], Awaitable[None]], stop: Callable[[], None]
) -> None:
    """Runs a loop of a `Client`. At exit, `stop` is called repeatedly until the loop has ended."""
    loop = _Loop(transport, operation, stop)
    try:
        _loops.add(loop)
        await transport.activity.run_loop(operation, run)
    finally:
        _loops.discard(loop)
    if loop.is_exiting:
        # The caller does not expect a return, and might restart the loop or report a failure. The process normally
        # ends during this pause, which is finite because another exit handler may join the thread.
        await transport.runtime.sleep(2 * CLEANUP_TIMEOUT)


@atexit.register  # It runs after the non-daemon threads have ended, and after the handlers registered since the import.
def _stop_loops() -> None:
    # A drain has its own deadline, and the exit waits for it.
    loops = [loop for loop in list(_loops) if loop.pid == os.getpid() and not loop.transport.activity.draining]
    deadline = time.monotonic() + CLEANUP_TIMEOUT
    while (running := [loop for loop in loops if loop in _loops]) and time.monotonic() < deadline:
        for loop in running:
            loop.is_exiting = True
            loop.stop()
        time.sleep(_TICK)
    for loop in running:
        log.warning(
            "the process exits while %s() of %s is still running, so its leases may stay held until they expire; "
            "call close(drain=...) first",
            *(loop.operation.kind, loop.operation.name),
        )
