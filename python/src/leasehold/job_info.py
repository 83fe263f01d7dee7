"""Reads and deletes the records of jobs, leaders and partition groups.

Durations are in seconds, and times are in UTC, by the leader's clock.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Any, Literal

from ._config.checks import path_of
from ._transport.call import Call
from ._transport.transport import Transport
from .quota_settings import camel_case

JobStatus = Literal["failing", "overdue", "unowned", "ok"]
"""The most urgent condition of a job, a leader or a partition group. `JobSummary` describes each."""
MissedMode = Literal["latest", "all", "skip"]
"""What a schedule does with the due times that it has missed.

- "latest": One run, for the last of them, covers them all.
- "all": Each gets its own run, in order.
- "skip": Like "latest", but only within `grace`.
"""


@dataclass(frozen=True)
class RecordedFailure:
    """A failed run or round. Treat its texts as untrusted."""

    error: str
    """The error's class and code, or "expired", "hang", "timeout", "revoked" or "released"."""
    message: str | None
    """The error's message, if that holder's client has `record_error_messages`."""
    holder: str
    """The holder that ran it."""
    slot: int | None
    """The slot or partition. None if a worker of a group failed as a whole."""
    at: datetime
    """When the failure was recorded."""


@dataclass(frozen=True)
class JobWindow:
    """The attempts for the latest scheduled time of a job that has `attempts`."""

    state: Literal["running", "retrying", "succeeded", "failed"]
    """Whether an attempt is running or will follow, or how the last one ended."""
    attempts: int
    """The runs that have started."""
    attempts_max: int
    """The most runs."""


@dataclass(frozen=True)
class JobSchedule:
    """The settings and the progress of a schedule. It has either `cron` or `every`."""

    cron: str | None
    """See `ScheduleOptions.cron`."""
    time_zone: str
    """See `ScheduleOptions.time_zone`."""
    every: float | None
    """See `ScheduleOptions.every`."""
    missed: MissedMode
    """See `ScheduleOptions.missed`."""
    grace: float
    """See `ScheduleOptions.grace`."""
    jitter: float
    """See `ScheduleOptions.jitter`."""
    attempts: int
    """See `ScheduleOptions.attempts`."""
    retry_delay: float
    """See `ScheduleOptions.retry_delay`."""
    paused: bool
    """Whether it is paused, so that no run starts without a trigger."""
    paused_until: datetime | None
    """When the pause ends, if it has an end."""
    triggered: bool
    """A trigger waits for a worker."""
    ahead: bool
    """A wrong date has moved it into the future. `Client.skip_schedule` moves it back."""
    next_run: datetime | None
    """When the next run that is not owed yet is due to start, unless the schedule is stopped."""
    owed_since: datetime | None
    """The earliest due time that has passed without a run."""
    covered_until: datetime
    """Where the span of the next new run starts."""
    failed_span_count: int
    """The number of `JobInfo.failed_spans`."""
    awaits_first_run: bool
    """No run has ever started under its name."""


@dataclass(frozen=True)
class JobSpan:
    """The time that a run of a schedule covers."""

    previous_at: datetime
    """Where the span starts."""
    scheduled_at: datetime
    """Where it ends, which is the run's due time."""
    is_manual: bool
    """Whether `scheduled_at` is the time of an operator's trigger."""


@dataclass(frozen=True)
class JobSummary:
    """A job, a leader or a partition group as of the read."""

    name: str
    """The name of its lease."""
    kind: Literal["job", "leader", "group"]
    """Which of the three it is. A schedule is a "job"."""
    status: JobStatus
    """The most urgent of the next three conditions."""
    failing: bool
    """A job has failed and is not being retried, or a leader, partition or worker keeps failing."""
    overdue: bool
    """No success is as recent as `expect_every`, or a schedule's due time has not started within `grace`."""
    unowned: bool
    """Nobody holds the leader's lease, or a partition of the group."""
    holders: tuple[str, ...]
    """Who runs it now: at most 10 of `holder_count`."""
    holder_count: int
    """The number of distinct holders that run it now."""
    slot_count: int
    """The slots of the lease, or the partitions of a group."""
    held_count: int
    """The slots that are held."""
    failing_count: int
    """The slots that are failing."""
    hanging_calls: int
    """The calls of a group that still run although their partition has expired."""
    workers_failing: bool
    """Workers of the group keep crashing, or nothing succeeds on one of them."""
    last_holder: str
    """The holder that started last."""
    last_start: datetime
    """When the latest holder started. With `JobSchedule.awaits_first_run`, when the schedule was recorded."""
    last_success: datetime | None
    """When the latest success was reported."""
    failures: int
    """How many of the latest runs or rounds failed in a row."""
    last_error: RecordedFailure | None
    """The latest failure that makes it failing, or else the latest of all."""
    expect_every: float | None
    """The longest expected time between successes."""
    due_at: datetime | None
    """When it becomes overdue without another success, or a schedule without another run."""
    window: JobWindow | None
    """Its latest attempts, if it is a job with `attempts`."""
    schedule: JobSchedule | None
    """Its schedule, if it has one."""


@dataclass(frozen=True)
class JobSlot:
    """The outcomes of one slot or partition."""

    slot: int
    """The number of the slot or partition."""
    holder: str | None
    """Who holds it now."""
    failing: bool
    """Whether it is failing."""
    failures: int
    """See `JobSummary.failures`."""
    last_success: datetime | None
    """See `JobSummary.last_success`."""
    last_error: RecordedFailure | None
    """See `JobSummary.last_error`."""
    backoff: float
    """The time until the partition runs again."""
    backoff_cause: Literal["errors", "hangs", "crashes"] | None
    """Why it has a backoff: errors of rounds, calls that hang, or crashes of workers."""
    hanging_calls: int
    """See `JobSummary.hanging_calls`."""


@dataclass(frozen=True)
class JobRun:
    """A run of a job, or a term of a leader."""

    token: int
    """Its fencing token."""
    holder: str
    """The holder that ran it."""
    slot: int
    """Its slot of the lease."""
    start: datetime
    """When it started."""
    end: datetime | None
    """When its lease was released or expired."""
    duration: float | None
    """The time from `start` to `end`."""
    attempt: int | None
    """With `attempts`, its number, from 1."""
    result: Literal["running", "succeeded", "failed", "stopped"]
    """How it ended. It is "stopped" if it ended without an outcome."""
    error: str | None
    """If it failed, as in `RecordedFailure.error`."""
    span: JobSpan | None
    """For the run of a schedule, the time that it covers."""


@dataclass(frozen=True)
class JobInfo(JobSummary):
    """A job, a leader or a partition group, with its slots and runs."""

    slots: tuple[JobSlot, ...]
    """The slots that have a record, in order."""
    runs: tuple[JobRun, ...]
    """The last 10 runs, newest first. It is empty for a group."""
    failed_spans: tuple[JobSpan, ...]
    """The spans of a schedule with `missed="all"` that have used their attempts. A trigger runs the first."""


async def get_job(transport: Transport, name: str) -> JobInfo | None:
    reply = await transport.send(Call("GET", path_of("jobs", name), expect=("slotCount",)))
    if reply.code == "JOB_NOT_FOUND":
        return None
    if reply.code is not None:
        raise reply.error()
    return _parse(JobInfo, {"failedSpans": (), **reply.body})  # A member without schedules omits it.


async def delete_job(transport: Transport, name: str) -> bool:
    reply = await transport.send(Call("DELETE", path_of("jobs", name), logged=True))
    if reply.code is not None:
        raise reply.error()
    return bool(reply.body["deleted"])


def job_summary_of(body: Mapping[str, Any]) -> JobSummary:
    return _parse(JobSummary, body)


def _parse[T: (RecordedFailure, JobWindow, JobSchedule, JobSpan, JobSummary, JobSlot, JobRun, JobInfo)](
    cls: type[T], body: Mapping[str, Any]
) -> T:
    """Each attribute has the name of its field in the HTTP API, in snake case and without `Ms`."""
    return cls(**{field.name: _value_of(field.name, body) for field in fields(cls)})


def _value_of(name: str, body: Mapping[str, Any]) -> Any:
    field = camel_case(name)
    if (ms := body.get(f"{field}Ms")) is not None:
        return ms / 1000
    value = body.get(field)
    return _PARSERS[name](value) if value is not None and name in _PARSERS else value


_PARSERS: dict[str, Callable[[Any], object]] = {
    **dict.fromkeys(("at", "start", "end", "last_start", "last_success", "due_at"), datetime.fromisoformat),
    **dict.fromkeys(("paused_until", "next_run", "owed_since", "covered_until"), datetime.fromisoformat),
    **dict.fromkeys(("previous_at", "scheduled_at"), datetime.fromisoformat),
    "holders": tuple,
    "schedule": lambda body: _parse(JobSchedule, body),
    "span": lambda body: _parse(JobSpan, body),
    "failed_spans": lambda rows: tuple(_parse(JobSpan, row) for row in rows),
    "last_error": lambda body: _parse(RecordedFailure, body),
    "window": lambda body: _parse(JobWindow, body),
    "slots": lambda rows: tuple(_parse(JobSlot, row) for row in rows),
    "runs": lambda rows: tuple(_parse(JobRun, row) for row in rows),
}
