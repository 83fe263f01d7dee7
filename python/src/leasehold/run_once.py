"""`run_once()`: runs a scheduled job in one of the processes that try it at about the same time."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

from ._activity import Operation
from ._config import Duration, check_name, check_seconds, log
from ._runtime import lock
from ._transport import Transport
from ._watch import Work, check_renew_for
from .errors import LeaseHeldError
from .lease import Acquisition, Grant

T = TypeVar("T")

DAY = 86400.0
_WARNED_JOBS_MAX = 1000


@dataclass(frozen=True)
class RunResult(Generic[T]):
    """Whether this call of `run_once()` ran the work, and what that returned. It is true if it ran."""

    ran: bool
    value: T | None

    def __bool__(self) -> bool:
        return self.ran


async def run_once(
    transport: Transport,
    name: str,
    work: Callable[[Grant], Awaitable[T]],
    *,
    at_least: Duration,
    renew_for: Duration,
    ttl: Duration,
    holder: str | None,
) -> RunResult[T]:
    given = {"at_least": at_least, "ttl": ttl}
    at_least, renew_for = check_seconds(at_least, "at_least", 0, DAY), check_renew_for(renew_for)
    # The TTL covers `at_least`, so that a crash does not cut it short.
    ttl = max(check_seconds(ttl, "ttl", 0.1, DAY), at_least)
    _warn_of_milliseconds(transport, check_name(name), given)
    acquisition = Acquisition(transport, name, {"ttl": ttl, "holder": holder}, block=True)
    job = Operation("job", name)
    return await transport.activity.track(job, lambda: _run(acquisition, work, at_least, renew_for))


async def _run(
    acquisition: Acquisition, work: Callable[[Grant], Awaitable[T]], at_least: float, renew_for: float
) -> RunResult[T]:
    # This is the only check: once the acquire is sent, other replicas may skip the job because of it.
    if acquisition.transport.activity.draining:
        return RunResult(ran=False, value=None)
    try:
        try:
            grant = await acquisition.acquire()
        except LeaseHeldError:
            return RunResult(ran=False, value=None)
        grant.watch.start_work(Work(renew_for))
        grant.keep_until = time.monotonic() + at_least
        value = await work(grant)
        await grant.finish(report_loss=True)
        return RunResult(ran=True, value=value)
    except BaseException:
        await acquisition.abandon()
        raise


def _warn_of_milliseconds(transport: Transport, name: str, durations: dict[str, Duration]) -> None:
    """A multiple of 5,000 is a usual number of milliseconds. As seconds, none up to a day is a whole hour."""
    for option, value in durations.items():
        if isinstance(value, int | float) and value > 0 and value % 5000 == 0:
            with lock():
                if name in transport.warned_jobs or len(transport.warned_jobs) >= _WARNED_JOBS_MAX:
                    return
                transport.warned_jobs.add(name)
            log.warning(
                "run_once %s: %s=%d is in seconds, so the job can be skipped for %.1f hours; "
                'write "%ds" if you meant milliseconds, or "%ds" to keep it',
                *(name, option, value, value / 3600, value / 1000, value),
            )
