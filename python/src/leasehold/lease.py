"""Leases: acquiring, local validity, renewal on use, release, and leader election.

Invariants: validity counts from before the answered attempt was sent; a lease that has ended never becomes valid
again; and an acquire that returns no lease is canceled if the cluster may have executed it.
"""

from __future__ import annotations

import math
import os
import time
import uuid
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Literal, NoReturn, TypedDict

from ._clock import DRIFT_MIN, validity_ms
from ._config import Duration, check_name, check_seconds, log, path_of
from ._runtime import lock, run
from ._transport import CLEANUP_TIMEOUT, Call, Reply, Transport, jitter
from .errors import InvalidArgumentError, LeaseHeldError, LeaseholdError, LeaseLostError

Decision = Literal["again", "stop"]
_GRANT = ("token", "ttlMs", "remainingMs")


class LeaseOptions(TypedDict, total=False):
    """The keyword arguments of `acquire`, `lease` and `lead`."""

    ttl: Duration
    wait: Duration
    slots: int
    priority: int
    lock_delay: Duration
    holder: str | None
    meta: str | None


@dataclass
class Request:
    """The arguments of an acquire, with their defaults."""

    name: str
    ttl: Duration = 10.0
    wait: Duration = 0.0
    slots: int = 1
    priority: int = 0
    lock_delay: Duration = 0.0
    holder: str | None = None
    meta: str | None = None


class Grant:
    """The state and logic of one lease, shared by `Lease` and `AsyncLease`."""

    def __init__(self, transport: Transport, name: str, reply: Reply) -> None:
        self.transport, self.name = transport, name
        self.token: int = reply.body["token"]
        self.slot: int = reply.body.get("slot", 0)
        self.ttl: float = reply.body["ttlMs"] / 1000
        self._pid = os.getpid()
        self._expiry = -math.inf
        self._reason: str | None = None
        self._ended_on_cluster = False
        self._kept: bool | None = None  # Set by the release: whether the lease lasted until then.
        self.renewal_error: LeaseholdError | None = None
        self._early_renewal_at = -math.inf

    def remaining(self) -> float:
        with lock():
            left = self._expiry - self.transport.clock.now()
            if self._pid != os.getpid():
                self._reason = "forked"
            elif left < 0.0005:  # It rounds to 0 ms.
                self._reason = self._reason or ("unreachable" if self.renewal_error else "expired")
            return 0.0 if self._reason else left

    def check(self) -> float:
        left = self.remaining()
        if left == 0:
            raise LeaseLostError(self.name, self.token, str(self._reason))
        return left

    def extend(self, reply: Reply) -> bool:
        """Applies a grant, and returns whether any validity is left. Of concurrent replies, the latest expiry wins."""
        with lock():
            clock = self.transport.clock
            expiry = clock.expiry(reply.sent, reply.body["remainingMs"], reply.body.get("clusterMs"))
            self._expiry, self.renewal_error = max(self._expiry, expiry), None
            return self._expiry - clock.now() >= 0.001

    def _call(self, action: str, expect: tuple[str, ...] = (), patience: float = 1.0) -> Call:
        path = f"{path_of('leases', self.name)}/{action}"
        return Call("POST", path, {"token": self.token}, expect=expect, persistent=True, patience=patience, logged=True)

    async def send_renewal(self, within: float) -> Reply:
        """Renews the grant or claims the offer, leaving time to try other members if one is frozen."""
        timeout = min(within, self.transport.timeout)
        call = self._call("renew", _GRANT, min(1.0, max(0.25, timeout / 3)))
        call.renewal, call.not_after = True, time.monotonic() + within
        reply = await self.transport.send(call, timeout)
        if reply.code == "LEASE_LOST":
            self._end_on_cluster(reply)
            self.check()
        if reply.code is not None:
            raise reply.error()
        return reply

    def _end_on_cluster(self, reply: Reply) -> None:
        with lock():
            self._ended_on_cluster = True
            self._reason = self._reason or str(reply.body.get("reason", "unknown"))

    async def renew(self, timeout: float = math.inf) -> None:
        left = self.check()
        try:
            reply = await self.send_renewal(min(timeout, left))
        except LeaseholdError as error:
            self.renewal_error = error
            self.check()
            raise
        self.check()  # A reply that comes after the local expiry does not revive the lease.
        self.extend(reply)
        self.check()

    async def ensure(self, duration: Duration) -> None:
        longest = validity_ms(round(self.ttl * 1000), DRIFT_MIN) / 1000
        seconds = check_seconds(duration, "the argument of ensure()", 0, longest)
        with lock():
            left = self.check()
            early = seconds < left < self.ttl / 2 and time.monotonic() >= self._early_renewal_at
            if early:
                self._early_renewal_at = math.inf  # Other threads and tasks need not renew too.
        if early:
            try:
                # It holds up the work for longer than 1 s only if the cluster is known to be that slow.
                slow, spare = self.transport.write_patience, left - seconds
                await self.renew(min(slow, spare) if slow > 1.0 else min(1.0, spare / 2))
            except LeaseholdError as error:
                log.debug("the early renewal of %s failed: %s", self.name, error)
            finally:
                pause = jitter.uniform(0, min(1.0, self.ttl / 10)) if self.renewal_error else 0
                self._early_renewal_at = time.monotonic() + pause
        for _ in range(3):
            if self.check() >= seconds:
                return
            await self.renew()
        if (left := self.check()) < seconds:
            raise InvalidArgumentError(f"ensure({seconds:g}): renewals leave only {left:.3f} s; use a longer ttl")

    async def release(self, timeout: float = math.inf) -> bool:
        with lock():
            valid = self.remaining() > 0
            if self._pid != os.getpid():
                return False
            # It ends locally first: the next holder may start before the reply arrives.
            self._reason = self._reason or "released"
            self._kept = valid if self._kept is None else self._kept
            if self._ended_on_cluster:
                return self._kept
        reply = await self.transport.clean_up(self._call("release"), min(timeout, self.transport.timeout))
        if isinstance(reply, LeaseholdError):
            raise reply
        if reply.code not in (None, "LEASE_LOST"):
            raise reply.error()
        # An expiry while the release was in flight came after the work.
        if self._kept and (reason := reply.body.get("reason", "released")) not in ("released", "expired"):
            self._kept, self._reason = False, reason
        self._ended_on_cluster = True
        return self._kept

    async def finish(self, report_loss: bool) -> None:
        """Releases after the work. With `report_loss`, raises if the lease ended before the work did."""
        try:
            # An exception, such as a cancellation, is not held up for a whole timeout.
            await self.release(math.inf if report_loss else CLEANUP_TIMEOUT)
        except LeaseholdError as failure:
            log.warning("could not release %s, which may stay held until it expires: %s", self.name, failure)
        if report_loss and (not self._kept or self._pid != os.getpid()):
            self.check()


async def acquire(transport: Transport, request: Request) -> Grant:
    path = path_of("leases", request.name)
    body = {
        "holder": check_name(transport.holder if request.holder is None else request.holder, "holder"),
        "ttlMs": round(check_seconds(request.ttl, "ttl", 0.1, 86400) * 1000),
        "lockDelayMs": round(check_seconds(request.lock_delay, "lock_delay", 0, 3600) * 1000),
        "priority": request.priority,
        "meta": request.meta,
        "slots": None if request.slots == 1 else request.slots,  # Members up to 0.2.0 reject the field.
    }
    wait_end, pid = time.monotonic() + check_seconds(request.wait, "wait"), os.getpid()
    await transport.flush(limit=8)
    while True:
        key = {"Idempotency-Key": uuid.uuid4().hex}
        cancel = Call("POST", f"{path}/cancel", headers=key, persistent=True)
        call = Call("PUT", path, {**body, "waitMs": 0}, dict(key), _GRANT)
        try:
            return await _acquire_once(transport, request, call, wait_end)
        except BaseException as error:
            # GeneratorExit is the garbage collector closing a coroutine, which can no longer wait.
            if call.maybe_executed and pid == os.getpid() and not isinstance(error, GeneratorExit):
                await transport.clean_up(cancel)
            # After a missed offer, or an hour in the queue, queue again for the rest of the wait.
            again = isinstance(error, LeaseholdError) and (error.retryable or error.code == "LEASE_LOST")
            if not again or time.monotonic() >= wait_end:
                raise
            pause = max(getattr(error, "retry_after", 0.0), jitter.uniform(0.01, 0.1))
        await transport.runtime.sleep(max(0.0, min(pause, wait_end - time.monotonic())))


async def _acquire_once(transport: Transport, request: Request, call: Call, wait_end: float) -> Grant:
    name, call.logged = request.name, time.monotonic() >= wait_end
    if call.logged:
        reply = await transport.send(call)
    else:
        reply = await transport.wait(call, wait_end, (call.path, repr(request.priority)))
    if reply.code == "STILL_WAITING":  # The cluster's deadline is later if its time stood still.
        raise LeaseHeldError(f"lease {name} was not granted within the wait")
    if reply.code == "LEASE_HELD":
        call.maybe_executed = False
        raise LeaseHeldError(
            f"lease {name}: {reply.body.get('detail')}", reply.body.get("holder"), reply.body.get("meta")
        )
    if reply.code == "LEASE_LOST":
        raise LeaseLostError(name, reply.body.get("token", 0), reply.body.get("reason", "unknown"))
    if reply.code is not None:
        raise reply.error()
    grant = Grant(transport, name, reply)
    # An offer needs a claim. So does a grant whose reply took so long that no validity is left.
    if reply.status == 202 or not grant.extend(reply):
        within = reply.body["claimWithinMs"] / 1000 if reply.status == 202 else grant.ttl
        try:
            grant.extend(await grant.send_renewal(within))
        except LeaseLostError:
            call.maybe_executed = False  # The cluster has ended it, so there is nothing to cancel.
            raise
    grant.check()
    return grant


async def lead(
    transport: Transport, request: Request, ensure: Duration | None, work: Callable[[Grant], Awaitable[Decision]]
) -> None:
    ttl = check_seconds(request.ttl, "ttl", 0.1, 86400)
    needed = ttl / 4 if ensure is None else check_seconds(ensure, "ensure", 0, ttl)
    while True:
        try:
            grant = await acquire(transport, request)
        except LeaseholdError as error:
            if not error.retryable and error.code != "LEASE_LOST":
                raise
            if error.code != "LEASE_HELD":
                log.warning("campaigning for %s: %s", request.name, error)
        else:
            stopped = False
            try:
                stopped = await _work_while_leader(grant, needed, work)
            finally:
                await grant.finish(report_loss=stopped)
            if stopped:
                return
        await transport.runtime.sleep(jitter.uniform(0.5, 1.0))


async def _work_while_leader(grant: Grant, needed: float, work: Callable[[Grant], Awaitable[Decision]]) -> bool:
    """Returns True if the work stopped, and False if the lease was lost or could not be renewed."""
    while True:
        try:
            await grant.ensure(needed)
            decision = await work(grant)
        except LeaseholdError as error:
            lost = isinstance(error, LeaseLostError) and error.token == grant.token and error.reason != "forked"
            if not lost and not (error is grant.renewal_error and error.retryable):
                raise
            log.warning("leading %s: %s", grant.name, error)
            return False
        if decision == "stop":
            return True
        if decision != "again":
            raise InvalidArgumentError(f'the work must return "again" or "stop"; got {decision!r:.80}')
        await grant.transport.runtime.sleep(0)


class _LeaseBase:
    def __init__(self, grant: Grant) -> None:
        self._grant = grant
        self.name: str = grant.name
        self.token: int = grant.token
        """The fencing token. Send it with every write to the protected resource."""
        self.slot: int = grant.slot
        """The slot of a shared lease, from 0."""
        self.ttl: float = grant.ttl

    @property
    def remaining(self) -> float:
        """Seconds of validity left, by the local clocks. 0 once the lease has ended."""
        return self._grant.remaining()

    @property
    def valid(self) -> bool:
        """Whether any validity is left. Once false, it stays false."""
        return self._grant.remaining() > 0

    def check(self) -> None:
        """Raises `LeaseLostError` unless the lease is valid. It sends nothing."""
        self._grant.check()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name} token={self.token} remaining={self.remaining:.3f}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a lease cannot be copied or sent to another process; pass its token instead")


class Lease(_LeaseBase):
    """A held lease. Nothing renews it in the background: call `ensure` before each step of the work."""

    def ensure(self, seconds: Duration = 0.0) -> None:
        """Returns once `seconds` of validity are left, renewing if necessary or if under half the TTL is left.

        Raises `LeaseLostError` if the lease has ended. A failed renewal raises only if less than `seconds` is left.
        """
        run(self._grant.ensure(seconds))

    def renew(self) -> None:
        """Renews the lease now. Raises `LeaseLostError` if it has ended."""
        run(self._grant.renew())

    def release(self) -> bool:
        """Ends the lease, and returns whether it lasted until now. It is safe to repeat."""
        return run(self._grant.release())

    def __enter__(self) -> Lease:
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        run(self._grant.finish(report_loss=error is None))


class AsyncLease(_LeaseBase):
    """`Lease` for asyncio."""

    async def ensure(self, seconds: Duration = 0.0) -> None:
        """See `Lease.ensure`."""
        await self._grant.ensure(seconds)

    async def renew(self) -> None:
        """See `Lease.renew`."""
        await self._grant.renew()

    async def release(self) -> bool:
        """See `Lease.release`. Canceling the task does not stop the release."""
        return await self._grant.release()

    async def __aenter__(self) -> AsyncLease:
        return self

    async def __aexit__(self, error: type[BaseException] | None, *_: object) -> None:
        await self._grant.finish(report_loss=error is None)
