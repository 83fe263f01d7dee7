"""`schedule()`: its arguments, its runs and its handles, and an operator's verbs."""

import uuid
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from functools import partial
from typing import Any, Literal, Self, TypedDict

from ._config.checks import (
    Duration,
    check_integer,
    check_keywords,
    check_name,
    check_seconds,
    path_of,
    reject_milliseconds,
)
from ._config.plain import plain
from ._leases.outcomes import Recording
from ._leases.schedule_loop import ScheduleLoop
from ._quotas.refusals import word_refusal
from ._runtime.callbacks import Callback
from ._runtime.core import run
from ._transport.call import Abort, Call, Reply
from ._transport.transport import Transport
from .errors import InvalidArgumentError, LeaseholdError
from .job_info import MissedMode
from .lease import TTL_DEFAULT, Acquisition, AsyncLease, Grant, Lease
from .run_once import ATTEMPTS_MAX, DAY, check_hold

_EPOCH = datetime.fromtimestamp(0, UTC)
_SPAN_MAX = 400 * DAY
_DURATIONS = {
    "everyMs": ("every", 1, _SPAN_MAX),
    "graceMs": ("grace", 1, _SPAN_MAX),
    "jitterMs": ("jitter", 0, DAY),
    "retryDelayMs": ("retry_delay", 0.001, 3600),
}
_ARGUMENTS = {"timeZone": "time_zone"} | {field: argument for field, (argument, *_) in _DURATIONS.items()}


class ScheduleOptions(TypedDict, total=False):
    """The keyword arguments of `Client.schedule`, which needs `cron` or `every`. None is the same as omitting one."""

    cron: str | None
    """The due times: five fields, six with the seconds first, or a name such as "@daily"."""
    time_zone: str | tzinfo | None
    """The time zone of `cron`, as an IANA name or a `ZoneInfo`. The default is UTC."""
    every: Duration | None
    """Instead of `cron`, the time between due times, counted from the Unix epoch: at least 1 s."""
    missed: MissedMode | None
    """What happens to due times that pass during an outage, a pause or a run. The default is "latest"."""
    grace: Duration | None
    """A due time that has not started after this long makes the job overdue. The default is 5 minutes."""
    jitter: Duration | None
    """Delays each start by a fixed time below this, from a hash of the name. The default is 0."""
    attempts: int | None
    """The most runs for one due time, among all workers: 1 to 100. The default is 1."""
    retry_delay: Duration | None
    """With `attempts`, the first backoff. The default is 1 s. It doubles with each attempt, up to 30x."""
    ttl: Duration | None
    """See `LeaseOptions.ttl`. It must outlast any step that holds the GIL or blocks gevent."""
    renew_for: Duration | None
    """See `BlockOptions.renew_for`. It limits each run. The default is a day."""
    renew_on_use: bool | None
    """See `BlockOptions.renew_on_use`."""
    holder: str | None
    """See `LeaseOptions.holder`."""
    on_error: Callable[[Exception], object] | None
    """`on_error(error)` gets the errors of runs, lost leases, and each lasting outage once.

    By default, they are logged as warnings. The worker goes on, even if this function raises.
    """


@dataclass(frozen=True)
class ScheduledRun[L: (Lease, AsyncLease) = Lease]:
    """A run of a schedule, which must cover the time from `previous_at` to `scheduled_at`. Both are in UTC."""

    scheduled_at: datetime
    """Its due time, which a retry keeps."""
    previous_at: datetime
    """The due time up to which earlier runs have covered the time. Key the run's writes by it."""
    attempt: int
    """The number of this attempt, from 1."""
    is_manual: bool
    """Whether `scheduled_at` is the time of an operator's trigger."""
    lease: L
    """The lease that the run holds."""


class Schedule:
    """This process's worker of a schedule. Leaving a `with` block stops it."""

    def __init__(self, loop: ScheduleLoop) -> None:
        self._loop = loop

    def stop(self) -> None:
        """Stops claiming runs, and waits for the current one. The schedule stays stored, and other workers go on.

        In a signal handler, or in the schedule's own work, it returns at once. It is safe to repeat.
        """
        run(self._loop.stop())

    def wait(self) -> None:
        """Blocks until `Schedule.stop` or `Client.close` has ended the worker and its run.

        If something else has ended the worker, it raises that: the cluster's refusal after an outage, the error for
        work of the wrong kind, or the `SystemExit` of a run.
        """
        run(self._loop.wait())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


class AsyncSchedule:
    """`Schedule` for asyncio."""

    def __init__(self, loop: ScheduleLoop) -> None:
        self._loop = loop

    async def stop(self) -> None:
        """See `Schedule.stop`. Canceling the caller does not cancel the run."""
        await self._loop.stop()

    async def wait(self) -> None:
        """See `Schedule.wait`. Canceling the caller does not stop the worker."""
        await self._loop.wait()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()


async def start_schedule[L: (Lease, AsyncLease)](
    transport: Transport, name: str, work: Callable[[ScheduledRun[L]], object], lease: type[L], options: ScheduleOptions
) -> ScheduleLoop:
    check_keywords(options, ScheduleOptions.__optional_keys__, "schedule")
    given: dict[str, Any] = {option: value for option, value in options.items() if value is not None}
    is_async = lease is AsyncLease
    call = Callback("the work", work, ["run"], is_async)
    on_error = Callback("on_error", given["on_error"], ["error"], is_async, True) if "on_error" in given else None
    holder = check_name(given["holder"], "holder") if "holder" in given else transport.holder
    own = {option: given[option] for option in ("renew_for", "renew_on_use") if option in given}
    own |= {"holder": holder or transport.state.default_holder}
    own |= {"ttl": check_hold(given.get("ttl", TTL_DEFAULT), "ttl", 0.1)}
    acquisition = Acquisition(transport, name, own, block=True, recording=Recording("job", is_scheduled=True))
    poll = partial(_poll, transport, f"{path_of('jobs', name)}/poll", {"holder": own["holder"], **_settings_of(given)})

    def run_work(grant: Grant) -> Awaitable[object]:
        recorded = grant.outcomes.recorded if grant.outcomes else None
        assert recorded is not None and recorded.span is not None
        end, start = (_EPOCH + timedelta(milliseconds=recorded.span[at]) for at in ("scheduledAtMs", "previousAtMs"))
        return call(ScheduledRun(end, start, recorded.attempt, recorded.span["isManual"], lease(grant)))

    loop = ScheduleLoop(acquisition, poll, run_work, on_error)
    await loop.start()
    return loop


def _settings_of(given: dict[str, Any]) -> dict[str, Any]:
    """Only what the caller has stated. The cluster has the defaults, and checks the texts and the combinations."""
    if ("cron" in given) == ("every" in given):
        raise InvalidArgumentError('schedule() needs either cron, such as "0 3 * * *", or every, such as "10m"')
    zone = given.get("time_zone")
    texts = {"cron": given.get("cron"), "missed": given.get("missed")}
    texts["timeZone"] = "UTC" if zone is UTC else getattr(zone, "key", None) or zone
    settings = {field: plain(text) for field, text in texts.items() if text is not None}
    for field, text in settings.items():
        if not isinstance(text, str):
            kind = (
                "time_zone must be an IANA name or a ZoneInfo" if field == "timeZone" else f"{field} must be a string"
            )
            raise InvalidArgumentError(f"{kind}; got {text!r:.80}")
    for field, (argument, low, high) in _DURATIONS.items():
        if argument in given:
            settings[field] = _milliseconds(given[argument], argument, low, high)
    if "attempts" in given:
        settings["attempts"] = check_integer(given["attempts"], "attempts", 1, ATTEMPTS_MAX)
    return settings


def _milliseconds(value: Duration, argument: str, low: float, high: float) -> int:
    seconds = check_seconds(value, argument, low, high)
    reject_milliseconds(value, argument)
    return round(seconds * 1000)


async def _poll(
    transport: Transport, path: str, body: dict[str, Any], store: bool, abort: Abort, timeout: float
) -> float:
    call = Call("POST", path, {**body, "store": store or None}, expect=("waitMs",), logged=store)
    call.abort, call.is_poll = abort, True
    reply = await transport.send(call, timeout)
    if reply.code is not None:
        raise _error_with_arguments(reply)
    return float(reply.body["waitMs"]) / 1000


def _error_with_arguments(reply: Reply) -> LeaseholdError:
    if reply.reason == "conflictingFields" and reply.field:  # The other field's value would be in milliseconds.
        names = [_ARGUMENTS.get(field, field) for field in (reply.field[0], *reply.values["given"])]
        reply.body["detail"] = " cannot be combined with ".join(names)
    elif detail := word_refusal(reply, _ARGUMENTS):
        reply.body["detail"] = detail
    return reply.error()


async def control_schedule(
    transport: Transport,
    name: str,
    action: Literal["pause", "resume", "trigger", "skip"],
    duration: Duration | None = None,
) -> None:
    body = None if duration is None else {"forMs": _milliseconds(duration, "duration", 0.001, _SPAN_MAX)}
    path, headers = f"{path_of('jobs', name)}/{action}", {"Idempotency-Key": uuid.uuid4().hex}
    reply = await transport.send(Call("POST", path, body, headers, logged=True))
    if reply.code is not None:
        raise reply.error()
