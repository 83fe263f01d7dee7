"""The blocking and asyncio clients. Both are thin wrappers around the same coroutines."""

import asyncio
import math
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from functools import partial
from types import EllipsisType
from typing import Any, NoReturn, Self, Unpack

from ._config.checks import Duration, check_name, check_seconds
from ._config.environment import resolve
from ._config.plain import plain
from ._config.secrets import FilePath, Secrets, Settings
from ._leases.drain import close, end_block
from ._leases.lead import Leader, LeadErrorCallback
from ._leases.outcomes import Recording
from ._listing import Listing
from ._partitions.options import ErrorCallback, Options, PartitionDecision
from ._partitions.worker import partitions
from ._quotas.takes import Admission
from ._runtime.callbacks import Callback
from ._runtime.core import Runtime, run
from ._runtime.event_loop import AsyncioRuntime
from ._runtime.lease_clock import DRIFT_DEFAULT, DRIFT_MIN, LeaseClock
from ._transport.transport import Transport
from .block import AsyncLeaseBlock, LeaseBlock
from .errors import InvalidArgumentError
from .job_info import JobInfo, JobStatus, JobSummary, delete_job, get_job, job_summary_of
from .lease import Acquisition, AsyncLease, BlockOptions, Decision, Lease, LeaseOptions
from .lease_info import LeaseInfo, get, lease_info_of, revoke
from .pool import AsyncPool, Pool
from .quota import AsyncQuota, Quota, QuotaItem, delete_quota, take_all
from .quota_info import QuotaInfo, get_quota, quota_info_of
from .quota_settings import QuotaSettings, set_quota
from .run_once import RunResult, run_once
from .schedule import AsyncSchedule, Schedule, ScheduledRun, ScheduleOptions, control_schedule, start_schedule
from .updates import PoolUpdate, QuotaUpdate, update_pool, update_quota


class _ClientBase:
    _runtime: type[Runtime]

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        name: str | None = None,
        credential: str | None = None,
        credential_file: FilePath | None = None,
        ca: FilePath | None = None,
        cert: FilePath | None = None,
        key: FilePath | None = None,
        server_name: str | None = None,
        timeout: Duration = 5.0,
        drift: float = DRIFT_DEFAULT,
        record_error_messages: bool = False,
        sessions: bool = True,
    ) -> None:
        """It connects on first use.

        Without `endpoints`, as in `Client()`, it reads the environment variables that are named below. Arguments
        override them. With `endpoints`, it reads no variable. Credential and certificate files are reread when they
        change.

        Args:
            endpoints: The URLs of the cluster's members, as a list or separated by commas (LEASEHOLD_URL). A URL may
                have a path prefix. The default is `http://127.0.0.1:7420`.
            name: The principal while authentication is off (LEASEHOLD_CLIENT). The argument also sets the default
                holder name, but the variable does not. The default holder name is `HOST:PID`.
            credential: An API key or JWT (LEASEHOLD_CREDENTIAL).
            credential_file: A file that contains the credential (LEASEHOLD_CREDENTIAL_FILE). If both variables are set,
                the file wins.
            ca: A PEM file of the CAs to trust instead of the system's (LEASEHOLD_CA).
            cert: A PEM file with a client certificate (LEASEHOLD_CERT).
            key: A PEM file with the certificate's private key, if `cert` does not contain it (LEASEHOLD_CERT_KEY).
            server_name: The name to verify in the members' certificates instead of their host names
                (LEASEHOLD_TLS_SERVER_NAME).
            timeout: The limit for a call with all its retries, in addition to any `wait`.
            drift: The fraction of each lease's validity that is given up for clock error: at least 0.015.
            record_error_messages: Whether the cluster records the messages of exceptions that jobs, leaders and
                partitions raise, besides their class and code. Everyone who may read the lease sees them.
            sessions: Whether a client that makes 32 or more calls a second switches to WebSockets, on which takes and
                locks are faster. It stays on HTTP if a proxy refuses them. Pass False if a proxy must see every
                request.
        """
        name, credential, server_name, drift = plain(name), plain(credential), plain(server_name), plain(drift)
        settings = Settings(name, credential, credential_file, ca, cert, key, server_name)
        members = resolve(endpoints, settings)
        if not DRIFT_MIN <= drift < 0.5:
            raise InvalidArgumentError(f"drift must be at least {DRIFT_MIN} and below 0.5; got {drift!r}")
        for option, value in ("record_error_messages", record_error_messages), ("sessions", sessions):
            if not isinstance(value, bool):  # "false" from a variable would be true.
                raise InvalidArgumentError(f"{option} must be True or False; got {value!r:.80}")
        timeout = check_seconds(timeout, "timeout", 0.001, 3600)
        secrets = Secrets(settings, members[0].tls)
        if self._runtime is Runtime:  # On an event loop, the first call loads them in a thread.
            secrets.load()
        if settings.name is not None:
            check_name(settings.name, settings.source("name"))
        # LEASEHOLD_CLIENT is not the holder, because every replica of a service has the same environment.
        self._transport = Transport(
            self._runtime,
            members,
            secrets,
            settings.server_name,
            settings.name,
            name,
            timeout,
            LeaseClock(drift),
            record_error_messages,
            sessions,
        )
        self._urls = [member.url for member in members]

    @property
    def draining(self) -> bool:
        """Whether `Client.close` has started a drain. A loop of your own should then start no more work."""
        return self._transport.activity.draining

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._urls})"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a client cannot be copied or sent to another process; create one there, or inherit it by fork")


class Client(_ClientBase):
    """A blocking client. Share one among threads, and keep using it after `fork`.

    A `Duration` is a number of seconds, a timedelta, or a string such as "250ms" or "10s".

    While no member responds, the client sends only renewals, releases and occasional probes. Other calls wait in the
    client, and raise `UNREACHABLE` at their timeout. The error's `executed` is "no" if nothing was sent.

    A proxy between the client and the cluster must allow `POST /v1/quotas/cancel`. It must also forward the header
    `Leasehold-Sequence`, or acquires count toward the cluster's limit on idempotency records. A proxy's redirect, 401
    or 403 counts as an outage. Variables such as `HTTPS_PROXY` are ignored.
    """

    _runtime = Runtime

    def acquire(self, name: str, **options: Unpack[LeaseOptions]) -> Lease:
        """Acquires a lease that you renew and release yourself. `Client.lease` is simpler for most locks.

        It raises `LeaseHeldError` if the lease is still held after `wait`. If the call is interrupted, it leaves the
        queue.

        Only `Lease.ensure`, `Lease.renew` and a `Lease.renew_for` block renew this lease. A `with` statement releases
        it at its end, but does not renew it.
        """
        acquisition = Acquisition(self._transport, name, options)
        try:
            return Lease(run(acquisition.acquire()))
        except BaseException:
            run(acquisition.abandon())
            raise

    def lease(self, name: str, **options: Unpack[BlockOptions]) -> LeaseBlock:
        """Holds a lease during a `with` block, or during each call of a decorated function or generator.

        It raises `LeaseHeldError` if the lease is still held after `wait`. The lease is renewed while the work runs, so
        `ttl` only sets how soon a crash is noticed.

        A loss does not interrupt the block. Leaving the block raises `LeaseLostError` if the lease ended, `renew_for`
        passed or a drain timed out first. If the block itself raises, its own exception propagates instead.
        """
        return LeaseBlock(self._transport, name, options)

    def get(self, name: str) -> LeaseInfo | None:
        """Reads who holds a lease. Returns None if it is free."""
        return run(get(self._transport, name))

    def list(self, *, prefix: str = "") -> Iterator[LeaseInfo]:
        """Yields the leases whose names start with `prefix`, in name order. It reads in pages, not from a snapshot.

        Each has its `holder_count`, and only its oldest holder. `get` reads the others.
        """
        return (lease_info_of(row) for row in Listing(self._transport, "leases", prefix))

    def revoke(self, name: str, *, token: int | EllipsisType = ...) -> int | None:
        """Ends every grant of a lease, or only the one with `token`, whoever holds it. It is meant for operators.

        Returns the fencing token of the revoked grant (the oldest of several), or None if there was none.
        """
        return run(revoke(self._transport, name, token))

    def lead(
        self,
        name: str,
        work: Callable[[Lease], Decision],
        *,
        ensure: Duration | None = None,
        stop: threading.Event | None = None,
        on_error: LeadErrorCallback | None = None,
        **options: Unpack[BlockOptions],
    ) -> None:
        """Waits until this process is the leader, and then calls `work(lease)` repeatedly. Each call is a round.

        The lease is renewed as in a block of `Client.lease`, but two defaults differ. `wait` has no limit, and
        `renew_for` limits each round to 5 minutes or a longer `ttl`. The cluster records the outcome of each round.

        - If a round returns "stop", this call releases the lease and returns. It raises `LeaseLostError` if the lease
          had already ended.
        - If the lease is lost, it campaigns again. If a fence rejects a write, call `Lease.renew`, so that the loss is
          noticed.
        - If a round raises, it releases the lease. Without `on_error`, it then logs the exception and raises it. With
          `on_error`, it campaigns again after a backoff with full jitter, which doubles from 0.5 s to 30 s.

        Args:
            ensure: The validity with which each round starts. The default is a quarter of `ttl`.
            stop: Once this event is set, the call returns after the running round.
            on_error: `on_error(error)` gets the exceptions of rounds and of failed campaigns. It also gets a
                `LeaseLostError` after a loss, or after a round that outlasted `renew_for`. If it raises, so does this
                call.
        """
        call = Callback("the work", work, ["lease"], is_async=False)
        options.setdefault("wait", math.inf)
        acquisition = Acquisition(self._transport, name, options, block=True, recording=Recording("leader"))
        leader = Leader(
            acquisition,
            lambda grant: partial(call, Lease(grant)),
            is_async=False,
            ensure=ensure,
            stop=stop,
            on_error=on_error,
        )
        run(leader.run())

    def partitions(
        self,
        name: str,
        work: Callable[[int, Lease, threading.Event], PartitionDecision]
        | Callable[[int, Lease, threading.Event, Any], PartitionDecision],
        *,
        count: int,
        ttl: Duration | None = None,
        renew_for: Duration | None = None,
        renew_on_use: bool = False,
        concurrency: int | None = None,
        holder: str | None = None,
        stop: threading.Event | None = None,
        setup: Callable[[int, Lease, threading.Event], object] | None = None,
        cleanup: Callable[[int, Lease, Any], object] | None = None,
        on_error: ErrorCallback | None = None,
    ) -> None:
        """Shares `count` partitions evenly with the other workers of `name`, and works on its share until it stops.

        Python and Node.js workers can share a group. Each partition that this worker owns has a daemon thread, with a
        copy of the caller's context variables. The thread calls `setup`, then `work` repeatedly, and then `cleanup`.
        For several hundred partitions in one process, prefer an `AsyncClient`, and raise `ttl` to 30 s or more.

        The event `ending` is set when a call should return: the partition must move or is lost, `renew_for` has passed,
        or the worker shuts down. A thread is not interrupted if its lease is lost.

        Args:
            work: `work(partition, lease, ending)` does one round, such as one batch, and returns a `PartitionDecision`.
                With `setup`, it gets that function's result as a fourth argument. If it raises, it is retried. After
                three failures in a row, or a timeout, the partition is released. It then starts again with `setup`,
                perhaps on another worker.
            count: The number of partitions: 1 to 1,000. A worker stands by while the group's oldest worker has another
                count.
            ttl: See `LeaseOptions.ttl`. The partitions of a crashed worker move after this time.
            renew_for: See `BlockOptions.renew_for`. It limits each call. The default is 5 minutes or a longer `ttl`.
            renew_on_use: See `BlockOptions.renew_on_use`. It applies during each call, which starts with at least a
                quarter of `ttl`.
            concurrency: The most calls of `work`, `setup` and `cleanup` that run at once in this worker: 1 to 1,000. By
                default, there is no limit. The other partitions wait their turn, and are renewed meanwhile. A call
                stops counting once its lease has ended.
            holder: See `LeaseOptions.holder`.
            stop: Setting this event shuts down this worker, but not the others. A signal handler may set it.
            setup: `setup(partition, lease, ending)` runs when the worker gets a partition, and returns its state. It is
                retried like a round.
            cleanup: `cleanup(partition, lease, state)` runs before the release, and also after a loss. It does not run
                if `setup` has not succeeded.
            on_error: `on_error(error, partition)` replaces the warnings about failed calls, lost partitions and
                standing by. `partition` may be None. If it raises, so does this call.
        """
        options = Options(
            name,
            work,
            is_async=False,
            count=count,
            ttl=ttl,
            renew_for=renew_for,
            renew_on_use=renew_on_use,
            concurrency=concurrency,
            holder=holder,
            stop=stop,
            setup=setup,
            cleanup=cleanup,
            on_error=on_error,
        )
        run(partitions(self._transport, options))

    def run_once[T](
        self,
        name: str,
        work: Callable[[Lease], T],
        *,
        at_least: Duration,
        renew_for: Duration | None = None,
        renew_on_use: bool = False,
        ttl: Duration = 10.0,
        holder: str | None = None,
        attempts: int | None = None,
        expect_every: Duration | None = None,
        wait: Duration | None = None,
        retry_delay: Duration | None = None,
        timeout: Duration | None = None,
    ) -> RunResult[T]:
        """Runs `work(lease)` in only one of the processes that call this at about the same time. The others skip it.

        The lease stays held until the work has ended and `at_least` has passed, even if the work raises or the process
        dies. The call does not wait for that. To let another caller try, the work calls `Lease.release`.

        The cluster records each run's outcome. The call returns a `RunResult` only if it ran the work, or another
        caller is running it or has succeeded. Otherwise it raises:

        - `JobFailedError`, if the job has failed in another caller, and this one does not repeat it.
        - `LeaseHeldError`, if the lease is held without a recorded run, as under a plain lock.
        - `LeaseLostError`, if the lease ended, `renew_for` passed or a drain timed out before the work ended.
        - `CLOSED`, during a drain.

        An interruption is a failed run. That includes `KeyboardInterrupt`, `SystemExit` (also with 0), a cancellation,
        and an exception from a signal handler, such as Celery's soft time limit. It propagates at once, and leaves any
        further attempt to other callers.

        Args:
            at_least: How long other calls are skipped, from the start of the run: up to a day.
            renew_for: See `BlockOptions.renew_for`. It limits each run. The default is a day.
            renew_on_use: See `BlockOptions.renew_on_use`.
            ttl: How long the lease outlasts a crash. Without `attempts`, a longer `at_least` replaces it. With
                `attempts`, it must outlast any step that holds the GIL or blocks gevent.
            holder: See `LeaseOptions.holder`.
            attempts: Declares the job safe to repeat, and sets the most runs for one scheduled time, among all callers:
                1 to 100. A caller that finds the job running waits. If a run raises or its holder dies, one caller
                repeats it after a backoff. If the last run fails, its caller raises the work's exception, and the
                others raise `JobFailedError`. A caller that arrives after `at_least` waits until the earlier attempts
                have ended, and then has attempts of its own.
            expect_every: The cluster shows the job as overdue when no success is this recent: 1 s to 400 days. Choose
                the schedule's interval plus the longest run.
            wait: With `attempts`, the longest that this caller waits for the runs of others. The default is no limit.
                If the wait ends during a run, the call is skipped, and `RunResult.running` is true. If it ends between
                two attempts, the call raises `JobFailedError`. Set it if a run can outlast the schedule's interval, or
                callers pile up. Also set it under Celery, whose time limits include the wait. Only a caller that is
                still waiting can repeat a run whose holder dies.
            retry_delay: With `attempts`, the backoff after the first failed run: 1 ms to 1 hour. The default is 1 s. It
                doubles with each attempt, up to 30x.
            timeout: For how long the call keeps trying to start the job in an outage: up to a day. The default is the
                longer of `at_least` and a stated `wait`, but at most 5 minutes, and at least the client's timeout. A
                call that is delayed in this way is skipped if a run has started since `at_least` before the call began.
        """
        call = Callback("the work", work, ["lease"], is_async=False)
        once = partial(run_once, at_least=at_least, ttl=ttl, holder=holder, timeout=timeout)
        once = partial(once, renew_for=renew_for, renew_on_use=renew_on_use)
        once = partial(once, attempts=attempts, expect_every=expect_every, wait=wait, retry_delay=retry_delay)
        return run(once(self._transport, name, lambda grant: call(Lease(grant))))

    def schedule(
        self, name: str, work: Callable[[ScheduledRun[Lease]], object], **options: Unpack[ScheduleOptions]
    ) -> Schedule:
        """Stores a schedule, and calls `work(run)` in a background thread for each run that this process claims.

        Every replica makes the same call, and one of them gets each `ScheduledRun`. The call raises if the cluster
        refuses the schedule, or if this client already runs it. In an outage, it logs a warning after the client's
        timeout, returns, and keeps trying.

        The thread does not keep the process alive, so that Django's commands, gunicorn and Celery can exit. A script
        therefore calls `Schedule.wait` on the result. `Client.close` stops the claims. So do the end of `with Client()`
        and the process's exit, which also wait for a run.

        A forked child inherits no worker, so with `gunicorn --preload`, call this after the fork. Each schedule has its
        own thread. For many hundreds, prefer an `AsyncClient`.
        """
        return Schedule(run(start_schedule(self._transport, name, work, Lease, options)))

    def pause_schedule(self, name: str, duration: Duration | None = None) -> None:
        """Starts no run on any worker until `Client.resume_schedule`, or for `duration`.

        Afterward, the schedule's `missed` applies. Pausing, resuming, triggering and skipping need the permission to
        revoke the lease. They raise `JOB_NOT_FOUND` if the schedule does not exist.
        """
        run(control_schedule(self._transport, name, "pause", duration))

    def resume_schedule(self, name: str) -> None:
        """Ends a pause."""
        run(control_schedule(self._transport, name, "resume"))

    def trigger_schedule(self, name: str) -> None:
        """Asks for one run, also during a pause, and does not wait for it.

        The run covers the first of `JobInfo.failed_spans`. If there is none, it is for the due time that is waiting, or
        else for a new due time of now.
        """
        run(control_schedule(self._transport, name, "trigger"))

    def skip_schedule(self, name: str) -> None:
        """Gives up `JobInfo.failed_spans`. If there are none, it gives up a pending retry and the waiting due times.

        With `missed="all"`, their time is left uncovered. Otherwise the next run still covers it. The call raises
        `JOB_CONFLICT` during a run.
        """
        run(control_schedule(self._transport, name, "skip"))

    def get_job(self, name: str) -> JobInfo | None:
        """Reads the status and outcomes of a job, a leader or a partition group. Returns None if none are recorded."""
        return run(get_job(self._transport, name))

    def list_jobs(self, *, prefix: str = "", status: JobStatus | None = None) -> Iterator[JobSummary]:
        """Yields jobs, leaders and partition groups: the failing, overdue and unowned ones first, and then by name.

        It reads in pages, so one whose status changes meanwhile may be missing, or appear twice.

        Args:
            prefix: Lists only the names that start with this.
            status: Lists only those with this status.
        """
        return (job_summary_of(row) for row in Listing(self._transport, "jobs", prefix, status))

    def delete_job(self, name: str) -> bool:
        """Deletes the records of a job, a leader or a partition group, which never changes who may run.

        Until the last run's `at_least` ends, callers of `Client.run_once` may then raise `LeaseHeldError`.

        Returns False if there was nothing to delete, also if an attempt whose response was lost had deleted it.
        """
        return run(delete_job(self._transport, name))

    def quota(self, name: str) -> Quota:
        """Returns a handle to an existing quota, without a request."""
        return Quota(self._transport, name)

    def get_quota(self, name: str) -> QuotaInfo | None:
        """Reads a quota's settings, version and pause. Returns None if it does not exist."""
        return run(get_quota(self._transport, name))

    def list_quotas(self, *, prefix: str = "") -> Iterator[QuotaInfo]:
        """Yields the quotas whose names start with `prefix`, in name order. It reads in pages."""
        return (quota_info_of(row) for row in Listing(self._transport, "quotas", prefix))

    def set_quota(self, name: str, **settings: Unpack[QuotaSettings]) -> int:
        """Creates a quota or replaces its settings, and returns its version. Usage is kept.

        Omitted settings take their defaults, but `allowances` (also those of a plan), `time_zone`, `plans` and `total`
        stay as they are. `allowances=[]`, `plans={}` and `total=None` remove them. Omitting what the quota's keys need,
        such as `per_key`, raises `QUOTA_CONFLICT`.
        """
        return run(set_quota(self._transport, name, settings))

    def update_quota(self, name: str, *, if_version: int | None = None, **update: Unpack[QuotaUpdate]) -> int:
        """Changes only the settings that it names, and returns the version. It needs `quota:read` and `quota:set`.

        It never creates a quota.

        Args:
            if_version: Raises `VERSION_CHANGED` if the current version is another one. By default, the change is merged
                into whichever version is current.
        """
        return run(update_quota(self._transport, name, if_version, update))

    def delete_quota(self, name: str, *, keep_usage: bool = True, **unknown: NoReturn) -> bool:
        """Deletes a quota. Returns False if there was nothing to delete.

        Args:
            keep_usage: Whether its usage, assigned plans and anchors stay readable until their windows are dropped.
                They apply again if the quota returns. False erases them, also those that an earlier delete has kept.
        """
        return run(delete_quota(self._transport, name, keep_usage, unknown))

    def take_all(self, items: Iterable[QuotaItem]) -> Admission:
        """Like `Quota.try_take`, for up to 8 quotas: takes from all of them or from none."""
        return run(take_all(self._transport, items))

    def pool(self, name: str, *, max_age: Duration = 1.0, file: FilePath | None = None) -> Pool:
        """Returns a handle to a pool, without a request.

        All handles of one pool share its map, so you can call this for each request. From the first lookup on, a daemon
        thread refreshes the map until the client is closed.

        A forked child inherits the map, and refreshes it from its first lookup on. If no refresh could run for over
        5 s, lookups wait up to 0.1 s for one. That happens in such a child, and in a serverless function between
        requests.

        Args:
            max_age: The time between refreshes, which is at least 0.1 s.
            file: Keeps a copy of the map, so that a process that starts during an outage can route. Python and Go
                processes can share the file, but Node.js has another format.
        """
        return Pool(self._transport, name, max_age, file)

    def update_pool(self, name: str, *, if_version: int | None = None, **update: Unpack[PoolUpdate]) -> int:
        """Changes only the settings that it names, and returns the version. It needs `pool:read` and `pool:set`.

        Args:
            if_version: See `Client.update_quota`.
        """
        return run(update_pool(self._transport, name, if_version, update))

    def close(self, *, drain: Duration | None = None) -> None:
        """Closes the client. It never releases a lease under a running block, round or job.

        **Without `drain`,** it waits for no work, and calls and loops raise `CLOSED`. A running block, round or job is
        still renewed, within its `renew_for`, and releases with its outcome. Any other lease can be released, but not
        renewed, so it is left to expire. Schedules claim no further run.

        **With `drain`,** it shuts a service down. During the drain, `Client.draining` is true, and:

        - `Client.lead` and `Client.partitions` finish their rounds, run `cleanup`, release and return.
        - `Pool.serve` shuts its worker down, and returns.
        - Schedules claim no further run.
        - A new call of `Client.run_once` raises `CLOSED`. So does one that waits for another caller's attempt, or for
          the end of an outage.
        - Blocks and running jobs go on, and are renewed as before. Other calls work as usual.

        The drain ends once no loop, block, job, lease, background settle or refund, or acquire with a finite `wait` is
        left. At the latest, it ends after `drain`. The client then closes:

        - Each remaining block, round or run gets the loss signal, as from `Lease.on_lost`. The call waits up to 2 s for
          them. When such work ends, it releases its lease and raises `LeaseLostError`.
        - A lease from `Client.acquire` without a running block is released at once.
        - `Pool.serve` skips the rest of its `grace`.

        In a signal handler, or in this client's own work, the call only starts the drain, and returns at once. Anywhere
        else, `close()` waits for the drain, and does not change it. So do the end of `with Client()` and the process's
        exit. Hung work on the main thread keeps the process alive.

        **Billing.** A take in flight that may be billed is canceled, and raises `CLOSED`. The call waits for the
        settles, refunds and cancels that can change a bill, until 25 s after the call or the start of the drain. A
        normal exit waits for them too. Quotas that are known to have only rates cause no such wait.

        If the cluster has not confirmed them by then, this call or the end of `with Client()` raises
        `BillingLostError`, once. A `with` block that has raised logs a warning for each instead, and its own exception
        propagates. An exit and the end of an ASGI lifespan also log warnings.
        """
        run(close(self._transport, drain))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object = None, *_: object) -> None:
        async def close_client() -> None:
            self.close()

        run(end_block(self._transport, close_client, has_raised=kind is not None))


class AsyncClient(_ClientBase):
    """`Client` for asyncio. Canceling a task cancels its acquire, or releases the lease of its `async with` block.

    A cancellation does not stop a thread that the task awaits, so hold the lease in that thread, with a `Client`.

    Between steps that block the event loop, the client renews its leases by itself, which blocks the loop for up to
    1 s. On Windows, it needs a `SelectorEventLoop`.
    """

    _runtime = AsyncioRuntime

    async def acquire(self, name: str, **options: Unpack[LeaseOptions]) -> AsyncLease:
        """See `Client.acquire`."""
        acquisition = Acquisition(self._transport, name, options)
        try:
            return AsyncLease(await acquisition.acquire())
        except BaseException:
            await acquisition.abandon()
            raise

    def lease(self, name: str, **options: Unpack[BlockOptions]) -> AsyncLeaseBlock:
        """See `Client.lease`. It decorates coroutine functions and async generators."""
        return AsyncLeaseBlock(self._transport, name, options)

    async def get(self, name: str) -> LeaseInfo | None:
        """See `Client.get`."""
        return await get(self._transport, name)

    def list(self, *, prefix: str = "") -> AsyncIterator[LeaseInfo]:
        """See `Client.list`. Use it with `async for`."""
        return (lease_info_of(row) async for row in Listing(self._transport, "leases", prefix))

    async def revoke(self, name: str, *, token: int | EllipsisType = ...) -> int | None:
        """See `Client.revoke`."""
        return await revoke(self._transport, name, token)

    async def lead(
        self,
        name: str,
        work: Callable[[AsyncLease], Awaitable[Decision]],
        *,
        ensure: Duration | None = None,
        stop: asyncio.Event | None = None,
        on_error: LeadErrorCallback | None = None,
        **options: Unpack[BlockOptions],
    ) -> None:
        """See `Client.lead`.

        If an `on_lost` callback cancels the work, that ends only the round, and it campaigns again. Any other
        cancellation ends the call.
        """
        call = Callback("the work", work, ["lease"], is_async=True)
        options.setdefault("wait", math.inf)
        acquisition = Acquisition(self._transport, name, options, block=True, recording=Recording("leader"))
        leader = Leader(
            acquisition,
            lambda grant: partial(call, AsyncLease(grant)),
            is_async=True,
            ensure=ensure,
            stop=stop,
            on_error=on_error,
        )
        await leader.run()

    async def partitions(
        self,
        name: str,
        work: Callable[[int, AsyncLease, asyncio.Event], Awaitable[PartitionDecision]]
        | Callable[[int, AsyncLease, asyncio.Event, Any], Awaitable[PartitionDecision]],
        *,
        count: int,
        ttl: Duration | None = None,
        renew_for: Duration | None = None,
        renew_on_use: bool = False,
        concurrency: int | None = None,
        holder: str | None = None,
        stop: asyncio.Event | None = None,
        setup: Callable[[int, AsyncLease, asyncio.Event], object] | None = None,
        cleanup: Callable[[int, AsyncLease, Any], object] | None = None,
        on_error: ErrorCallback | None = None,
    ) -> None:
        """See `Client.partitions`. Each partition has a task, whose call is canceled if the lease is lost under it."""
        options = Options(
            name,
            work,
            is_async=True,
            count=count,
            ttl=ttl,
            renew_for=renew_for,
            renew_on_use=renew_on_use,
            concurrency=concurrency,
            holder=holder,
            stop=stop,
            setup=setup,
            cleanup=cleanup,
            on_error=on_error,
        )
        await partitions(self._transport, options)

    async def run_once[T](
        self,
        name: str,
        work: Callable[[AsyncLease], Awaitable[T]],
        *,
        at_least: Duration,
        renew_for: Duration | None = None,
        renew_on_use: bool = False,
        ttl: Duration = 10.0,
        holder: str | None = None,
        attempts: int | None = None,
        expect_every: Duration | None = None,
        wait: Duration | None = None,
        retry_delay: Duration | None = None,
        timeout: Duration | None = None,
    ) -> RunResult[T]:
        """See `Client.run_once`."""
        call = Callback("the work", work, ["lease"], is_async=True)
        once = partial(run_once, at_least=at_least, ttl=ttl, holder=holder, timeout=timeout)
        once = partial(once, renew_for=renew_for, renew_on_use=renew_on_use)
        once = partial(once, attempts=attempts, expect_every=expect_every, wait=wait, retry_delay=retry_delay)
        return await once(self._transport, name, lambda grant: call(AsyncLease(grant)))

    async def schedule(
        self,
        name: str,
        work: Callable[[ScheduledRun[AsyncLease]], Awaitable[object]],
        **options: Unpack[ScheduleOptions],
    ) -> AsyncSchedule:
        """See `Client.schedule`. The work runs in a task.

        The end of the event loop cancels a run, which has then failed, so stop or drain first.
        """
        return AsyncSchedule(await start_schedule(self._transport, name, work, AsyncLease, options))

    async def pause_schedule(self, name: str, duration: Duration | None = None) -> None:
        """See `Client.pause_schedule`."""
        await control_schedule(self._transport, name, "pause", duration)

    async def resume_schedule(self, name: str) -> None:
        """See `Client.resume_schedule`."""
        await control_schedule(self._transport, name, "resume")

    async def trigger_schedule(self, name: str) -> None:
        """See `Client.trigger_schedule`."""
        await control_schedule(self._transport, name, "trigger")

    async def skip_schedule(self, name: str) -> None:
        """See `Client.skip_schedule`."""
        await control_schedule(self._transport, name, "skip")

    async def get_job(self, name: str) -> JobInfo | None:
        """See `Client.get_job`."""
        return await get_job(self._transport, name)

    def list_jobs(self, *, prefix: str = "", status: JobStatus | None = None) -> AsyncIterator[JobSummary]:
        """See `Client.list_jobs`. Use it with `async for`."""
        return (job_summary_of(row) async for row in Listing(self._transport, "jobs", prefix, status))

    async def delete_job(self, name: str) -> bool:
        """See `Client.delete_job`."""
        return await delete_job(self._transport, name)

    def quota(self, name: str) -> AsyncQuota:
        """See `Client.quota`."""
        return AsyncQuota(self._transport, name)

    async def get_quota(self, name: str) -> QuotaInfo | None:
        """See `Client.get_quota`."""
        return await get_quota(self._transport, name)

    def list_quotas(self, *, prefix: str = "") -> AsyncIterator[QuotaInfo]:
        """See `Client.list_quotas`. Use it with `async for`."""
        return (quota_info_of(row) async for row in Listing(self._transport, "quotas", prefix))

    async def set_quota(self, name: str, **settings: Unpack[QuotaSettings]) -> int:
        """See `Client.set_quota`."""
        return await set_quota(self._transport, name, settings)

    async def update_quota(self, name: str, *, if_version: int | None = None, **update: Unpack[QuotaUpdate]) -> int:
        """See `Client.update_quota`."""
        return await update_quota(self._transport, name, if_version, update)

    async def delete_quota(self, name: str, *, keep_usage: bool = True, **unknown: NoReturn) -> bool:
        """See `Client.delete_quota`."""
        return await delete_quota(self._transport, name, keep_usage, unknown)

    async def take_all(self, items: Iterable[QuotaItem]) -> Admission:
        """See `Client.take_all`."""
        return await take_all(self._transport, items)

    def pool(self, name: str, *, max_age: Duration = 1.0, file: FilePath | None = None) -> AsyncPool:
        """See `Client.pool`."""
        return AsyncPool(self._transport, name, max_age, file)

    async def update_pool(self, name: str, *, if_version: int | None = None, **update: Unpack[PoolUpdate]) -> int:
        """See `Client.update_pool`."""
        return await update_pool(self._transport, name, if_version, update)

    async def close(self, *, drain: Duration | None = None) -> None:
        """See `Client.close`. Canceling the task does not stop a drain."""
        await close(self._transport, drain)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object = None, *_: object) -> None:
        await end_block(self._transport, self.close, has_raised=kind is not None)
