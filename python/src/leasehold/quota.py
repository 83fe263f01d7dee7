"""Quotas: takes, reserve and settle, pauses and blocks. A member decides every take; nothing is prefetched."""

from __future__ import annotations

import math
import uuid
from collections.abc import Iterable, Mapping
from typing import TypedDict
from urllib.parse import quote

from ._config import Duration, check_name, check_seconds, path_of
from ._runtime import run
from ._take_queue import WaitingTake
from ._takes import Admission, Key, Take, admission_of, check_key, check_take, take_call
from ._transport import Call, Transport
from .errors import InvalidArgumentError, QuotaExceededError

_SUSPENSION_MAX = 31 * 86400


class _NamedQuota(TypedDict):
    quota: str


class QuotaItem(_NamedQuota, total=False):
    """One item of `take_all`: the name of a quota, and the arguments of `try_take`."""

    cost: int
    key: Key | None
    plan: str | None


async def take_all(transport: Transport, items: Iterable[QuotaItem]) -> Admission:
    checked = []
    for item in items:
        if not isinstance(item, Mapping) or not {"quota"} <= item.keys() <= {"quota", "cost", "key", "plan"}:
            raise InvalidArgumentError(
                f'each item must be a dict with "quota", and optionally "cost", "key" and "plan"; got {item!r:.80}'
            )
        take = check_take(item.get("cost", 1), item.get("key"), item.get("plan"))
        fields = {name: value for name, value in vars(take).items() if value is not None}
        checked.append({"quota": check_name(item["quota"], "quota"), **fields})
    call = Call("POST", "/v1/quotas/take", {"items": checked}, expect=("taken",), repeatable=False)
    return admission_of(await transport.send(call))


class AsyncQuota:
    """`Quota` for asyncio. Canceling a task removes its take from the queue."""

    def __init__(self, transport: Transport, name: str) -> None:
        self._transport, self._path = transport, path_of("quotas", name)
        self.name = name

    async def try_take(self, cost: int = 1, *, key: Key | None = None, plan: str | None = None) -> Admission:
        """See `Quota.try_take`."""
        return await self._admit(check_take(cost, key, plan), 0.0, self._transport.timeout)

    async def take(
        self, cost: int = 1, *, key: Key | None = None, plan: str | None = None, wait: Duration = math.inf
    ) -> Admission:
        """See `Quota.take`."""
        admission = await self._admit(check_take(cost, key, plan), check_seconds(wait, "wait"), self._transport.timeout)
        if not admission:
            raise QuotaExceededError(self.name, admission.retry_after, admission.reason)
        return admission

    async def reserve(self, cost: int, *, key: Key, plan: str | None = None, wait: Duration = 0.0) -> AsyncReservation:
        """See `Quota.reserve`."""
        key = check_key(key)
        admission = await self.take(cost, key=key, plan=plan, wait=wait)
        return AsyncReservation(self._transport, self._path, key, admission.charged)

    async def pause(self, duration: Duration) -> None:
        """See `Quota.pause`."""
        await self._suspend("pause", duration)

    async def resume(self) -> None:
        """See `Quota.resume`."""
        await self._write("DELETE", "pause", None)

    async def block(self, key: Key, duration: Duration) -> None:
        """See `Quota.block`."""
        await self._suspend(_block_path(key), duration)

    async def unblock(self, key: Key) -> None:
        """See `Quota.unblock`."""
        await self._write("DELETE", _block_path(key), None)

    async def _admit(self, take: Take, wait: float, timeout: float) -> Admission:
        if wait > 0:
            return await WaitingTake(self._transport, self._path, take, wait, timeout).run()
        return admission_of(await self._transport.send(take_call(self._path, take, repeatable=False), timeout))

    async def _suspend(self, resource: str, duration: Duration) -> None:
        if seconds := check_seconds(duration, "duration", 0, _SUSPENSION_MAX):
            await self._write("PUT", resource, {"durationMs": max(1, round(seconds * 1000))})

    async def _write(self, method: str, resource: str, body: dict[str, int] | None) -> None:
        headers = {"Idempotency-Key": uuid.uuid4().hex}
        reply = await self._transport.send(Call(method, f"{self._path}/{resource}", body, headers, logged=True))
        if reply.code is not None:
            raise reply.error()


def _block_path(key: Key) -> str:
    # A proxy would resolve such a segment, and `unblock("..")` would become a DELETE of the quota's own path.
    if (text := check_key(key)) in (".", ".."):
        raise InvalidArgumentError(f'the key "{text}" cannot be part of a URL; block it with the Node.js client')
    return f"blocks/{quote(text, safe='')}"


class AsyncReservation:
    """`Reservation` for asyncio."""

    def __init__(self, transport: Transport, path: str, key: str, tokens: int) -> None:
        self._transport, self._path, self._key = transport, path, key
        self._headers = {"Idempotency-Key": uuid.uuid4().hex}
        self.tokens = tokens

    async def settle(self, actual: int) -> None:
        """See `Reservation.settle`."""
        body = {"key": self._key, "reserved": self.tokens, "actual": actual}
        reply = await self._transport.send(Call("POST", f"{self._path}/settle", body, self._headers))
        if reply.code is not None:
            raise reply.error()


class Quota:
    """A rate limit. A per-key quota needs `key`: a string, or an integer or UUID that stands for its string form."""

    def __init__(self, transport: Transport, name: str) -> None:
        self._quota = AsyncQuota(transport, name)
        self.name = name

    def try_take(self, cost: int = 1, *, key: Key | None = None, plan: str | None = None) -> Admission:
        """Takes tokens if they are available. If they may have been charged, it raises with `executed` "unknown"."""
        return run(self._quota.try_take(cost, key=key, plan=plan))

    def take(
        self, cost: int = 1, *, key: Key | None = None, plan: str | None = None, wait: Duration = math.inf
    ) -> Admission:
        """Waits for tokens, in order of arrival. Raises `QuotaExceededError` if they cannot arrive within `wait`.

        It retries through an outage until `wait` ends, so a lost response can cost the tokens twice.
        """
        return run(self._quota.take(cost, key=key, plan=plan, wait=wait))

    def reserve(self, cost: int, *, key: Key, plan: str | None = None, wait: Duration = 0.0) -> Reservation:
        """Takes an estimated cost from a key, like `take`. Correct it afterward with `Reservation.settle`."""
        return Reservation(run(self._quota.reserve(cost, key=key, plan=plan, wait=wait)))

    def pause(self, duration: Duration) -> None:
        """Rejects takes from this quota and its descendants, for up to 31 days. It never shortens a pause."""
        run(self._quota.pause(duration))

    def resume(self) -> None:
        """Ends this quota's pause, if it has one. An ancestor's pause still applies."""
        run(self._quota.resume())

    def block(self, key: Key, duration: Duration) -> None:
        """Rejects takes for one key, for up to 31 days. It never shortens a block."""
        run(self._quota.block(key, duration))

    def unblock(self, key: Key) -> None:
        """Ends a key's block, if it has one."""
        run(self._quota.unblock(key))


class Reservation:
    """`tokens` taken in advance. If it is never settled, they stay charged."""

    def __init__(self, reservation: AsyncReservation) -> None:
        self._reservation = reservation
        self.tokens = reservation.tokens

    def settle(self, actual: int) -> None:
        """Refunds or charges the difference from the actual cost. It applies once, so it is safe to repeat."""
        run(self._reservation.settle(actual))
