"""Quotas: takes, waiting takes, and reserve and settle. Each take is one request; nothing is prefetched."""

from __future__ import annotations

import math
import time
import uuid
from dataclasses import dataclass

from ._config import check_seconds, path_of
from ._runtime import run
from ._transport import Call, Transport, jitter
from .errors import InvalidArgumentError, QuotaExceededError


@dataclass(frozen=True)
class Admission:
    """The result of a take, true if it was admitted. Durations are in seconds."""

    admitted: bool
    charged: int
    """The tokens charged. 0 if denied, or if admitted by `shadow` or `whenUnavailable`."""
    remaining: int
    limit: int
    reset: float
    """The time until the bucket is full."""
    retry_after: float
    reason: str | None
    """Either "paused" or "blocked", if that caused the denial."""

    def __bool__(self) -> bool:
        return self.admitted


class AsyncQuota:
    """`Quota` for asyncio."""

    def __init__(self, transport: Transport, name: str) -> None:
        self._transport, self._path = transport, path_of("quotas", name)
        self.name = name

    async def try_take(self, cost: int = 1, *, key: str | None = None, plan: str | None = None) -> Admission:
        """See `Quota.try_take`."""
        # The cluster does not deduplicate takes.
        body = {"cost": cost, "key": key, "plan": plan}
        reply = await self._transport.send(
            Call("POST", f"{self._path}/take", body, expect=("taken",), repeatable=False)
        )
        if reply.code not in (None, "QUOTA_EXCEEDED"):
            raise reply.error()
        get = reply.body.get
        return Admission(
            admitted=reply.code is None,
            charged=get("taken", 0) if get("how") in ("key", "exact") else 0,
            remaining=get("remaining", 0),
            limit=get("limit", 0),
            reset=get("resetMs", 0) / 1000,
            retry_after=0.0 if reply.code is None else reply.error().retry_after,
            reason=get("reason"),
        )

    async def take(
        self, cost: int = 1, *, key: str | None = None, plan: str | None = None, wait: float = math.inf
    ) -> Admission:
        """See `Quota.take`."""
        deadline, spread = time.monotonic() + check_seconds(wait, "wait"), 0.005
        while not (admission := await self.try_take(cost, key=key, plan=plan)):
            left = deadline - time.monotonic()
            # A pause or block can be lifted early, so it is checked again each second.
            delay = min(admission.retry_after, 1.0) if admission.reason else admission.retry_after
            if delay > left:
                raise QuotaExceededError(self.name, admission.retry_after, admission.reason)
            # Callers that keep losing the race for the same tokens spread out.
            spread = min(1.0, spread * 2)
            await self._transport.runtime.sleep(min(left, delay + jitter.uniform(0, spread)))
        return admission

    async def reserve(self, cost: int, *, key: str, plan: str | None = None, wait: float = 0.0) -> AsyncReservation:
        """See `Quota.reserve`."""
        if not isinstance(key, str):
            raise InvalidArgumentError(f"reserving from quota {self.name} needs a key")
        admission = await self.take(cost, key=key, plan=plan, wait=wait)
        return AsyncReservation(self._transport, self._path, key, admission.charged)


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
    """A rate limit. A take that may have been charged is never repeated: it raises, with `executed` "unknown"."""

    def __init__(self, transport: Transport, name: str) -> None:
        self._quota = AsyncQuota(transport, name)
        self.name = name

    def try_take(self, cost: int = 1, *, key: str | None = None, plan: str | None = None) -> Admission:
        """Takes tokens if they are available. A per-key quota needs `key`."""
        return run(self._quota.try_take(cost, key=key, plan=plan))

    def take(
        self, cost: int = 1, *, key: str | None = None, plan: str | None = None, wait: float = math.inf
    ) -> Admission:
        """Waits for tokens. Raises `QuotaExceededError` as soon as they cannot arrive within `wait` seconds."""
        return run(self._quota.take(cost, key=key, plan=plan, wait=wait))

    def reserve(self, cost: int, *, key: str, plan: str | None = None, wait: float = 0.0) -> Reservation:
        """Takes an estimated cost from a key, like `take`. Correct it afterward with `Reservation.settle`."""
        return Reservation(run(self._quota.reserve(cost, key=key, plan=plan, wait=wait)))


class Reservation:
    """`tokens` taken in advance. If it is never settled, they stay charged."""

    def __init__(self, reservation: AsyncReservation) -> None:
        self._reservation = reservation
        self.tokens = reservation.tokens

    def settle(self, actual: int) -> None:
        """Refunds or charges the difference from the actual cost. It applies once, so it is safe to repeat."""
        run(self._reservation.settle(actual))
