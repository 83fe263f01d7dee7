"""Quotas: takes, reserve and settle, pauses, blocks, grants, resets, plans and usage. A member decides every take."""

import math
import re
import uuid
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Any, Literal, NoReturn, TypedDict, overload
from urllib.parse import quote, urlencode

from ._config.checks import Duration, check_name, check_seconds, path_of, reject_milliseconds
from ._config.plain import plain
from ._quotas.plain_take import try_plain_take
from ._quotas.settles import Progress, settle_call, settle_later
from ._quotas.take_queue import InOutage, WaitingTake
from ._quotas.take_request import TakeRequest
from ._quotas.takes import (
    Admission,
    Key,
    Take,
    check_actual,
    check_integer,
    check_key,
    check_take,
    settle_body,
    was_counted,
)
from ._runtime import clock
from ._runtime.core import run
from ._transport.call import OUTAGE, Call
from ._transport.sending import FirstAttempt
from ._transport.transport import Transport
from .errors import InvalidArgumentError, LeaseholdError, LostCorrection, QuotaExceededError
from .limits import (
    Assignment,
    KeyState,
    Period,
    PlanChange,
    Subscription,
    Usage,
    assignment_of,
    key_state_of,
    plan_change_of,
    subscription_of,
    usage_of,
)

type Window = Literal["current", "previous"]

_PAGE_SIZE = 1000
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LAST_INSTANT = datetime(9999, 12, 31, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)
_GRANT_MAX = 10**14
_SUSPENSION_MAX = 31 * 86400
_TTL_MIN, _TTL_MAX = 1, 7 * 86400
_UNCHECKED = Admission(admitted=True, charged=0, remaining=0, limit=0, reset=0.0, retry_after=0.0, reason=None)


class _NamedQuota(TypedDict):
    quota: str
    """The name of the quota."""


class QuotaItem(_NamedQuota, total=False):
    """One item of `Client.take_all`, such as `{"quota": "api", "key": 42, "cost": 5}`."""

    cost: int
    """See `Quota.try_take`."""
    key: Key | None
    """See `Quota.try_take`."""
    plan: str | None
    """See `Quota.try_take`."""


async def take_all(transport: Transport, items: Iterable[QuotaItem]) -> Admission:
    checked = []
    for item in items:
        if not isinstance(item, Mapping) or not {"quota"} <= item.keys() <= {"quota", "cost", "key", "plan"}:
            raise InvalidArgumentError(
                f'each item must be a dict with "quota", and optionally "cost", "key" and "plan"; got {item!r:.80}'
            )
        take = check_take(item.get("cost", 1), item.get("key"), item.get("plan"))
        checked.append((check_name(item["quota"], "quota"), take))
    request = TakeRequest(transport, checked, many=True)
    try:
        return await request.send(transport.timeout)
    except BaseException:
        request.abandon()
        raise


async def delete_quota(transport: Transport, name: str, keep_usage: bool, unknown: Iterable[str]) -> bool:
    _reject_unknown("delete_quota", unknown, "it deletes the whole quota, and with keep_usage=False also its usage")
    if not isinstance(keep_usage, bool):
        raise InvalidArgumentError(f"keep_usage must be True or False; got {keep_usage!r:.80}")
    path = f"{path_of('quotas', name)}{_query(keepUsage='true' if keep_usage else 'false')}"
    try:
        await _request(transport, Call("DELETE", path, None, {"Idempotency-Key": uuid.uuid4().hex}, logged=True))
    except LeaseholdError as error:
        if error.code != "QUOTA_NOT_FOUND":
            raise
        return False
    return True


class AsyncQuota:
    """`Quota` for asyncio. Canceling a task removes its take from the queue, and refunds its allowances."""

    def __init__(self, transport: Transport, name: str) -> None:
        self._transport, self._path = transport, path_of("quotas", name)
        self.name, self._name = name, plain(name)

    async def try_take(self, cost: int = 1, *, key: Key | None = None, plan: str | None = None) -> Admission:
        """See `Quota.try_take`."""
        return await self._admit(check_take(cost, key, plan), 0.0, self._transport.timeout)

    async def take(
        self,
        cost: int = 1,
        *,
        key: Key | None = None,
        plan: str | None = None,
        wait: Duration | None = None,
        fail_open: bool = False,
    ) -> Admission:
        """See `Quota.take`."""
        if not isinstance(fail_open, bool):
            raise InvalidArgumentError(f"fail_open must be True or False; got {fail_open!r:.80}")

        def proceeds(error: LeaseholdError) -> bool:
            transport = self._transport
            if not (fail_open and error.code in OUTAGE and transport.quota_policies.fails_open(self._name)):
                return False
            return transport.state.breakers.of(self._name).refusal(clock.monotonic()) is None

        take, seconds = check_take(cost, key, plan), math.inf if wait is None else check_seconds(wait, "wait")
        in_outage: InOutage = "raise" if fail_open else "raise_if_new" if wait is None else "wait"
        try:
            admission = await self._admit(take, seconds, self._transport.timeout, proceeds, in_outage=in_outage)
        except LeaseholdError as error:
            if not proceeds(error):
                raise
            return _UNCHECKED
        return self._admitted(admission)

    async def reserve(
        self, cost: int, *, key: Key, plan: str | None = None, wait: Duration = 0.0, ttl: Duration | None = None
    ) -> AsyncReservation:
        """See `Quota.reserve`."""
        ttl_ms = None
        if ttl is not None and plain(ttl) != math.inf:
            ttl_ms = round(check_seconds(ttl, "ttl", _TTL_MIN, _TTL_MAX) * 1000)
            reject_milliseconds(ttl, "ttl")
        take = replace(check_take(cost, check_key(key), plan), is_estimate=True, ttl_ms=ttl_ms, default_ttl=ttl is None)
        admission = self._admitted(await self._admit(take, check_seconds(wait, "wait"), self._transport.timeout))
        return AsyncReservation(self._transport, self._name, take, admission)

    async def get_key(self, key: Key, *, plan: str | None = None) -> KeyState:
        """See `Quota.get_key`."""
        path = f"{self._path}/keys/{_segment(key)}{_query(plan=plan)}"
        return key_state_of(
            await _request(self._transport, Call("GET", path, expect=("remaining", "limit", "resetMs")))
        )

    async def grant(
        self, key: Key, tokens: int, *, per: Period | None = None, idempotency_key: str | None = None
    ) -> None:
        """See `Quota.grant`."""
        body = {"tokens": check_integer(tokens, "tokens", 1, _GRANT_MAX), "per": per}
        await self._write("POST", f"keys/{_segment(key)}/grant", body, idempotency_key)

    async def reset(self, key: Key, *, only: Literal["rates"] | Period | None = None, **unknown: NoReturn) -> None:
        """See `Quota.reset`."""
        _reject_unknown("reset", unknown, 'to reset less, use only="rates" or a period, such as only="day"')
        await self._write("POST", f"keys/{_segment(key)}/reset{_query(only=only)}", None)

    async def subscribe(self, key: Key, *, plan: str | None, idempotency_key: str | None = None) -> Subscription:
        """See `Quota.subscribe`."""
        body = {"plan": None if plan is None else check_name(plan, "plan")}
        # Without an idempotency key, the cluster recognizes a repeat by its plan. A generated one would prevent that.
        path, headers = f"{self._path}/keys/{_segment(key)}/subscribe", _idempotency_headers(idempotency_key)
        call = Call("POST", path, body, headers, expect=("anchor", "startMs", "endMs"), logged=True)
        call.keeps_none = True
        return subscription_of(await _request(self._transport, call))

    @overload
    async def set_plan(self, key: Key, plan: str | None, *, at_renewal: Literal[False] = False) -> None: ...
    @overload
    async def set_plan(self, key: Key, plan: str | None, *, at_renewal: Literal[True]) -> PlanChange: ...
    @overload
    async def set_plan(self, key: Key, plan: str | None, *, at_renewal: bool) -> PlanChange | None: ...
    async def set_plan(self, key: Key, plan: str | None, *, at_renewal: bool = False) -> PlanChange | None:
        """See `Quota.set_plan`."""
        if not isinstance(at_renewal, bool):
            raise InvalidArgumentError(f"at_renewal must be True or False; got {at_renewal!r:.80}")
        resource = f"keys/{_segment(key)}"
        if plan is None:
            query = _query(atRenewal="true" if at_renewal else None)
            body = await self._write("DELETE", f"{resource}{query}", None)
        else:
            body = await self._write("PUT", resource, {"plan": plan, "atRenewal": at_renewal or None})
        return plan_change_of(body) if at_renewal else None

    async def set_anchor(self, key: Key, day: int | None) -> None:
        """See `Quota.set_anchor`."""
        body = None if day is None else {"anchor": check_integer(day, "day", 1, 31)}
        await self._write("PUT" if body else "DELETE", f"keys/{_segment(key)}/anchor", body)

    async def usage(
        self,
        window: Window | None = None,
        *,
        per: Period | None = None,
        ended_since: datetime | None = None,
        key: Key | None = None,
    ) -> AsyncIterator[Usage]:
        """See `Quota.usage`. Use it with `async for`."""
        query = _usage_query(window, per, ended_since, key)
        after: str | None = ""
        while after is not None:
            rows, after = await self._usage_page(query, after)
            for row in rows:
                yield row

    async def assignments(self) -> AsyncIterator[Assignment]:
        """See `Quota.assignments`. Use it with `async for`."""
        after: str | None = ""
        while after is not None:
            rows, after = await self._assignments_page(after)
            for row in rows:
                yield row

    async def pause(self, duration: Duration) -> None:
        """See `Quota.pause`."""
        await self._suspend("pause", duration)

    async def resume(self) -> None:
        """See `Quota.resume`."""
        await self._write("DELETE", "pause", None)

    async def block(self, key: Key, duration: Duration) -> None:
        """See `Quota.block`."""
        check_seconds(duration, "duration", 0, _SUSPENSION_MAX)
        reject_milliseconds(duration, "duration")
        await self._suspend(f"blocks/{_segment(key)}", duration)

    async def unblock(self, key: Key) -> None:
        """See `Quota.unblock`."""
        await self._write("DELETE", f"blocks/{_segment(key)}", None)

    def _admitted(self, admission: Admission) -> Admission:
        if not admission:
            raise QuotaExceededError(self._name, admission.retry_after, admission.reason, admission.limits)
        return admission

    async def _admit(
        self,
        take: Take,
        wait: float,
        timeout: float,
        proceeds: Callable[[LeaseholdError], bool] | None = None,
        in_outage: InOutage = "wait",
        patience: float = 0.0,
        on_unchecked: Callable[[Callable[[], None]], None] | None = None,
    ) -> Admission:
        """If the caller `proceeds` despite an error, whatever was charged stays charged. For `patience`, see `Call`.

        A take that a member fails open may still be counted. `on_unchecked` then gets a function that cancels it.
        """
        transport, state = self._transport, self._transport.state
        first = FirstAttempt(state, state.limits.patient if patience else state.limits.calls)
        pending: WaitingTake | TakeRequest | None = None
        try:
            if wait > 0:
                pending = WaitingTake(transport, self._name, take, wait, timeout, in_outage, patience)
                admission = await pending.run()
            else:
                result = await try_plain_take(transport, first, self._name, take, timeout, patience)
                if isinstance(result, Admission):
                    return result
                pending = result
                admission = await pending.send(timeout)
            if on_unchecked is not None and admission._failed_open:
                on_unchecked(pending.abandon)
            return admission
        except BaseException as error:
            first.close()
            if pending is not None and not (proceeds and isinstance(error, LeaseholdError) and proceeds(error)):
                pending.abandon()
            raise

    async def _usage_page(self, query: Mapping[str, object], after: str) -> tuple[list[Usage], str | None]:
        """A page may be empty although more follow."""
        path = f"{self._path}/keys{_query(**query, after=after or None, limit=_PAGE_SIZE)}"
        page = await _request(self._transport, Call("GET", path))
        return [usage_of(row) for row in page["usage"]], page["next"]

    async def _assignments_page(self, after: str) -> tuple[list[Assignment], str | None]:
        path = f"{self._path}/assignments{_query(after=after or None, limit=_PAGE_SIZE)}"
        page = await _request(self._transport, Call("GET", path))
        return [assignment_of(row) for row in page["assignments"]], page["next"]

    async def _suspend(self, resource: str, duration: Duration) -> None:
        if seconds := check_seconds(duration, "duration", 0, _SUSPENSION_MAX):
            await self._write("PUT", resource, {"durationMs": max(1, round(seconds * 1000))})

    async def _write(
        self, method: str, resource: str, body: dict[str, Any] | None, key: str | None = None
    ) -> dict[str, Any]:
        headers = _idempotency_headers(uuid.uuid4().hex if key is None else key)
        call = Call(method, f"{self._path}/{resource}", body, headers, logged=True)
        return await _request(self._transport, call)


def _idempotency_headers(key: str | None) -> dict[str, str]:
    key = plain(key)
    if key is not None and not (isinstance(key, str) and re.fullmatch(r"[!-~]{1,255}", key)):
        raise InvalidArgumentError(f"idempotency_key must be 1 to 255 visible ASCII characters; got {key!r:.80}")
    return {} if key is None else {"Idempotency-Key": key}


async def _request(
    transport: Transport, call: Call, timeout: float | None = None, cleanup: bool = False
) -> dict[str, Any]:
    reply = await transport.send(call, timeout, cleanup)
    if reply.code is not None:
        raise reply.error()
    return reply.body


def _reject_unknown(method: str, names: Iterable[str], advice: str) -> None:
    """Python's own error would not name the right argument."""
    for name in names:
        raise TypeError(f"{method}() got an unexpected keyword argument {name!r}; {advice}")


def _usage_query(
    window: Window | None, per: Period | None, ended_since: datetime | None, key: Key | None
) -> dict[str, object]:
    query: dict[str, object] = {"per": per, "key": None if key is None else check_key(key)}
    if ended_since is None:
        return {"window": "current" if window is None else window, **query}
    if window is not None:
        raise InvalidArgumentError(f"window and ended_since cannot be combined; remove {plain(window)!r:.80}")
    if not isinstance(ended_since, datetime) or ended_since.utcoffset() is None:
        raise InvalidArgumentError(
            "ended_since must be a datetime with a time zone, such as datetime(2031, 2, 1, tzinfo=UTC); "
            f"got {ended_since!r:.80}"
        )
    # Rounding down would list a window that ended a microsecond earlier.
    milliseconds = -((_EPOCH - min(max(ended_since, _EPOCH), _LAST_INSTANT)) // _MILLISECOND)
    return {**query, "endedSince": (_EPOCH + milliseconds * _MILLISECOND).isoformat(timespec="milliseconds")}


def _segment(key: Key) -> str:
    # A proxy would resolve such a segment, and `unblock("..")` would become a DELETE of the quota's own path.
    if (text := check_key(key)) in (".", ".."):
        raise InvalidArgumentError(f'the key "{text}" cannot be part of a URL; use the Node.js client for it')
    return quote(text, safe="")


def _query(**fields: object) -> str:
    query = urlencode({name: plain(value) for name, value in fields.items() if value is not None}, errors="replace")
    return query and f"?{query}"


class AsyncReservation:
    """`Reservation` for asyncio."""

    def __init__(self, transport: Transport, name: str, take: Take, admission: Admission) -> None:
        self._transport, self._name, self._take, self._admission = transport, name, take, admission
        self._progress = Progress()
        self.tokens, self.limits = admission.charged, admission.limits

    async def settle(self, actual: float | Decimal | Fraction, *, timeout: Duration | None = None) -> None:
        """See `Reservation.settle`."""
        seconds = None if timeout is None else check_seconds(timeout, "timeout", 0.001)
        tokens, progress, refunds = check_actual(actual), self._progress, self._transport.refunds
        if progress.is_applied:  # Once the cluster has forgotten it, a repeat would be applied again.
            return
        body, must_complete = settle_body(self._take, self._admission, tokens), self._must_complete()

        def complete_later() -> None:
            settle = LostCorrection("settle", self._name, str(self._take.key), tokens)
            settle_later(self._transport, settle, body, progress)

        try:
            if must_complete:
                refunds.track(complete_later)
            # This follows `track`, so a `close()` that it misses completes the settle.
            outlasts_close = must_complete and self._transport.closed
            await _request(self._transport, settle_call(self._name, body, progress.key), seconds, outlasts_close)
            progress.is_applied = True
            refunds.untrack(complete_later, is_unfinished=False)
        except BaseException as error:
            is_transient = error.retryable if isinstance(error, LeaseholdError) else not isinstance(error, Exception)
            if must_complete and refunds.untrack(complete_later, is_transient) and isinstance(error, LeaseholdError):
                error.executed = "unknown"
            raise

    def _must_complete(self) -> bool:
        """Whether a settle that failed is retried in the background. A rate soon forgets an estimate."""
        if was_counted(self._admission):
            return True
        # After failing open, only the settle records the usage.
        return self._admission._failed_open and self._transport.counted.get((self._name,), True)


class Quota:
    """A rate limit, from `Client.quota`. A take is a request for some of its tokens.

    Attributes:
        name: The quota's name.
    """

    def __init__(self, transport: Transport, name: str) -> None:
        self._quota = AsyncQuota(transport, name)
        self.name = name

    def try_take(self, cost: int = 1, *, key: Key | None = None, plan: str | None = None) -> Admission:
        """Takes tokens if they are available. It asks the cluster, but does not wait for tokens.

        If no member is reachable, it raises within the client's `timeout`. It is sent again after a lost response, and
        each attempt can charge a rate. An allowance is charged once. A background thread cancels a take that was
        abandoned.

        Args:
            cost: The number of tokens.
            key: Selects the bucket, such as a customer's ID. A per-key quota needs it.
            plan: One of the quota's plans. A plan that `Quota.set_plan` has assigned to the key overrides it.
        """
        return run(self._quota.try_take(cost, key=key, plan=plan))

    def take(
        self,
        cost: int = 1,
        *,
        key: Key | None = None,
        plan: str | None = None,
        wait: Duration | None = None,
        fail_open: bool = False,
    ) -> Admission:
        """Waits for tokens, in order of arrival. Raises `QuotaExceededError` if they cannot arrive within `wait`.

        In an outage, it keeps trying, for up to one client `timeout` beyond `wait`. Two kinds of take end earlier, if
        this client has learned from an earlier take that the quota's `when_unavailable` is "allow". Both end once the
        outage has lasted for the client's `timeout`:

        - A take without `wait` that started in the outage raises the outage's error, such as `UNREACHABLE`.
        - A take with `fail_open` is admitted unchecked, even during a pause or block. Its `charged` is 0.

        Without allowances, each lost response can cost the tokens again. After three in a row, the take only probes,
        without a charge, until a member responds.

        Args:
            cost: See `Quota.try_take`.
            key: See `Quota.try_take`.
            plan: See `Quota.try_take`.
            wait: The longest wait for tokens. The default is no limit.
        """
        return run(self._quota.take(cost, key=key, plan=plan, wait=wait, fail_open=fail_open))

    def reserve(
        self, cost: int, *, key: Key, plan: str | None = None, wait: Duration = 0.0, ttl: Duration | None = None
    ) -> Reservation:
        """Takes an estimated cost from a key, like `Quota.take`. Correct it afterward with `Reservation.settle`.

        Until then, the cluster reports the tokens as `reserved`, so that an invoice can leave them out.

        Args:
            key: See `Quota.try_take`.
            plan: See `Quota.try_take`.
            wait: The longest wait for tokens.
            ttl: The cluster refunds the key's allowances if no settle arrives within this time, as when this process is
                killed. A later settle still charges the actual cost. It is 1 s to 7 days, or `math.inf` for no expiry.
                The default is 1 hour. A number that looks like milliseconds, a multiple of 5,000, is refused.
        """
        return Reservation(run(self._quota.reserve(cost, key=key, plan=plan, wait=wait, ttl=ttl)))

    def get_key(self, key: Key, *, plan: str | None = None) -> KeyState:
        """Reads what is left of a key's limits, and its current usage, without taking anything.

        Args:
            plan: See `Quota.try_take`.
        """
        return run(self._quota.get_key(key, plan=plan))

    def grant(self, key: Key, tokens: int, *, per: Period | None = None, idempotency_key: str | None = None) -> None:
        """Adds tokens to a key's allowance for `per`, by default to all of them, until the current window ends.

        A call that repeats an `idempotency_key` within 7 days adds nothing.
        """
        run(self._quota.grant(key, tokens, per=per, idempotency_key=idempotency_key))

    def reset(self, key: Key, *, only: Literal["rates"] | Period | None = None, **unknown: NoReturn) -> None:
        """Refills a key's rates, and moves its current usage to `cleared`.

        `only` limits it to the rates, or to one period.
        """
        run(self._quota.reset(key, only=only, **unknown))

    def subscribe(self, key: Key, *, plan: str | None, idempotency_key: str | None = None) -> Subscription:
        """Ends a key's current month now, and starts one under `plan`, anchored on today.

        `plan=None` selects the quota's own limits. The month that ended stays in the usage report under its own plan.

        A call that repeats an `idempotency_key` within 28 days changes nothing. Nor does a call without one, if a
        subscription to the same plan started the key's current month.
        """
        return run(self._quota.subscribe(key, plan=plan, idempotency_key=idempotency_key))

    @overload
    def set_plan(self, key: Key, plan: str | None, *, at_renewal: Literal[False] = False) -> None: ...
    @overload
    def set_plan(self, key: Key, plan: str | None, *, at_renewal: Literal[True]) -> PlanChange: ...
    @overload
    def set_plan(self, key: Key, plan: str | None, *, at_renewal: bool) -> PlanChange | None: ...
    def set_plan(self, key: Key, plan: str | None, *, at_renewal: bool = False) -> PlanChange | None:
        """Assigns one of the quota's plans to a key, which overrides the plan that a take names. None removes it.

        Args:
            at_renewal: The change waits for
                [the key's renewal](protocol/spec/allowances.md#changing-a-plan-at-renewal), and the call returns a
                `PlanChange` instead of None. To undo it, pass the key's current plan with `at_renewal`. A change that
                applies now also removes it.
        """
        return run(self._quota.set_plan(key, plan, at_renewal=at_renewal))

    def set_anchor(self, key: Key, day: int | None) -> None:
        """Starts a key's months on this day, or with None on the 1st, once its current window has ended."""
        run(self._quota.set_anchor(key, day))

    def usage(
        self,
        window: Window | None = None,
        *,
        per: Period | None = None,
        ended_since: datetime | None = None,
        key: Key | None = None,
    ) -> Iterator[Usage]:
        """Yields each key's usage, ordered by key. It reads in pages, which all show the same windows.

        Raises `UsageDroppedError` if a window that was asked for had usage, and is no longer kept, and
        INVALID_ARGUMENT for ended windows of a period that is not counted.

        Args:
            window: Each key's "current" window, which is the default, or its "previous" one.
            per: Only this period.
            ended_since: Instead of `window`, every stored window that ended at this time or later. It must have a
                time zone.
            key: Only this key.
        """
        query = _usage_query(window, per, ended_since, key)
        after: str | None = ""
        while after is not None:
            rows, after = run(self._quota._usage_page(query, after))
            yield from rows

    def assignments(self) -> Iterator[Assignment]:
        """Yields the keys that have an assigned plan, a pending plan or an anchor, in order. It reads in pages."""
        after: str | None = ""
        while after is not None:
            rows, after = run(self._quota._assignments_page(after))
            yield from rows

    def pause(self, duration: Duration) -> None:
        """Rejects takes from this quota and its descendants, for up to 31 days. It never shortens a pause."""
        run(self._quota.pause(duration))

    def resume(self) -> None:
        """Ends this quota's pause, if it has one. An ancestor's pause still applies."""
        run(self._quota.resume())

    def block(self, key: Key, duration: Duration) -> None:
        """Rejects takes for one key, for up to 31 days. It never shortens a block.

        A number is seconds. One that looks like milliseconds, a multiple of 5,000, is refused.
        """
        run(self._quota.block(key, duration))

    def unblock(self, key: Key) -> None:
        """Ends a key's block, if it has one."""
        run(self._quota.unblock(key))


class Reservation:
    """Tokens that `Quota.reserve` took in advance. They stay charged until it is settled or expires.

    Attributes:
        tokens: The number of tokens that were charged.
        limits: See `Admission.limits`.
    """

    def __init__(self, reservation: AsyncReservation) -> None:
        self._reservation = reservation
        self.tokens, self.limits = reservation.tokens, reservation.limits

    def settle(self, actual: float | Decimal | Fraction, *, timeout: Duration | None = None) -> None:
        """Refunds or charges the difference from the actual cost. It applies once, in the reservation's window.

        A fraction is rounded up. After the reservation's `ttl`, it charges the whole actual cost to that window, even
        beyond the limit.

        With allowances, a settle that is interrupted or meets an outage is also retried in the background for 5
        minutes. `Client.close` and the process's exit wait up to 25 s for it. A reservation that allowances count can
        be settled even after the client is closed.

        Args:
            timeout: Replaces the client's timeout for this call.
        """
        run(self._reservation.settle(actual, timeout=timeout))
