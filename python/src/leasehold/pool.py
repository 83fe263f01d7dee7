"""The handles of a pool: look up a tenant's shard, route within it, or serve as a worker."""

import asyncio
import os
import threading
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Unpack, cast

from ._config.checks import Duration, check_name, check_seconds
from ._config.plain import plain
from ._config.secrets import FilePath
from ._pools.mirror import STALE_AFTER, open_mirror
from ._pools.route import RetryIf, route
from ._pools.serve import ServeDecision, ServingWorker, WorkerLoop
from ._pools.serve_options import ServeOptions
from ._runtime import clock
from ._runtime.core import run
from ._transport.transport import Transport
from .errors import InvalidArgumentError
from .shards import Shard, ShardWorker


class _PoolBase:
    def __init__(self, transport: Transport, name: str, max_age: Duration, file: FilePath | None) -> None:
        self._transport, self.name, self._name = transport, name, check_name(name)
        self._max_age = check_seconds(max_age, "max_age")
        if file is not None and not (isinstance(file, str | os.PathLike) and os.fspath(file)):
            raise InvalidArgumentError(f"file must be a path; got {file!r:.80}")
        self._file = None if file is None else os.path.abspath(os.fsdecode(plain(file)))

    @property
    def stale(self) -> bool:
        """True if the cluster has not confirmed the map for `max_age` plus 5 s, or has never confirmed it."""
        mirror = self._transport.pools.get(self._name)
        return mirror is None or clock.uptime() - mirror.confirmed_at >= self._max_age + STALE_AFTER

    async def _shard_of(self, tenant: str, size: int | None, layer: str) -> Shard:
        transport = self._transport
        transport.check_open()
        file = self._file if transport.uses_map_files else None
        mirror = transport.pools.get(self._name) or await open_mirror(transport, self._name, file)
        snapshot = await mirror.current(self._max_age, file)
        try:
            return snapshot.map.shard_of(tenant, size=size, layer=layer)
        except ValueError as error:
            raise InvalidArgumentError(str(error)) from None

    def _describe(self, tenant: str) -> str:
        return f"tenant {plain(tenant)!r} in pool {self._name}"


class Pool(_PoolBase):
    """A pool of workers, from `Client.pool`. Once it has the map of a stateless pool, it routes through any outage.

    Attributes:
        name: The pool's name.
    """

    def shard_of(self, tenant: str, *, size: int | None = None, layer: str = "") -> Shard:
        """Computes the tenant's shard from the map of a stateless pool.

        The first lookup gets the map, and raises if the pool has no workers yet. Later ones send no request. In an
        outage, they use the last map without waiting, and `Pool.stale` becomes true.

        Args:
            size: Overrides the pool's shard size.
            layer: Names a tier of your system. Shards of different layers are independent.
        """
        return run(self._shard_of(tenant, size, layer))

    def route[T](
        self,
        tenant: str,
        call: Callable[[ShardWorker], T],
        *,
        attempts: int | None = None,
        retry_if: RetryIf | None = None,
        size: int | None = None,
        layer: str = "",
    ) -> T:
        """Returns `call(worker)` for a random worker of the tenant's shard. If that raises, it tries another.

        It prefers workers that are up, and never uses one twice, or one that is cordoned. If none succeeds, it raises
        `ShardUnavailableError`. `call` needs a timeout of its own, and must also raise for a status such as 503.

        Args:
            attempts: The most workers to try, by default all. Use 1 for a call that must not be repeated.
            retry_if: `retry_if(error, worker)` returns whether another worker might succeed. If not, the error is
                raised as it is. By default, every error is retried.
            size: See `Pool.shard_of`.
            layer: See `Pool.shard_of`.
        """
        what, look_up = self._describe(tenant), partial(self._shard_of, tenant, size, layer)
        return cast(T, run(route(what, look_up, call, is_async=False, attempts=attempts, retry_if=retry_if)))

    def serve(
        self,
        id: str,
        work: Callable[[ServingWorker, threading.Event], ServeDecision],
        *,
        stop: threading.Event | None = None,
        **options: Unpack[ServeOptions],
    ) -> None:
        """Joins the pool as the worker `id`, and calls `work(worker, ending)` repeatedly in a thread, until it stops.

        Each call is a round, and returns a `ServeDecision`. Each return checks in, so a worker whose round hangs goes
        down. A round that can take over half of the TTL must call `ServingWorker.check_in`. The work goes on through an
        outage, and the worker then joins again.

        To shut down, the worker leaves the pool, works on for `grace`, sets the event `ending`, and waits for `drain`
        and the last round. How the call ends depends on the cause:

        - After "stop", `stop` or a drain of the client, it returns.
        - After Ctrl-C, it raises that. A second Ctrl-C skips the rest of the shutdown.
        - After a takeover, or a removal by an operator, it raises `LeaseLostError`.
        - If the work raises, so does this call. The worker leaves as a crash, and `ending` is set at once.
        - After `Client.close` without a drain, it raises `CLOSED`, and skips the `grace`.

        Args:
            stop: Setting this event starts the shutdown.
        """
        run(WorkerLoop(self._transport, self._name, id, work, stop, options, is_async=False).run())


class AsyncPool(_PoolBase):
    """`Pool` for asyncio."""

    async def shard_of(self, tenant: str, *, size: int | None = None, layer: str = "") -> Shard:
        """See `Pool.shard_of`."""
        return await self._shard_of(tenant, size, layer)

    async def route[T](
        self,
        tenant: str,
        call: Callable[[ShardWorker], Awaitable[T]],
        *,
        attempts: int | None = None,
        attempt_timeout: Duration | None = None,
        retry_if: RetryIf | None = None,
        size: int | None = None,
        layer: str = "",
    ) -> T:
        """See `Pool.route`. After `attempt_timeout`, a call is canceled, and has failed with `TimeoutError`."""
        what, look_up = self._describe(tenant), partial(self._shard_of, tenant, size, layer)
        routing = partial(route, is_async=True, attempts=attempts, retry_if=retry_if, attempt_timeout=attempt_timeout)
        return cast(T, await routing(what, look_up, call))

    async def serve(
        self,
        id: str,
        work: Callable[[ServingWorker, asyncio.Event], Awaitable[ServeDecision]],
        *,
        stop: asyncio.Event | None = None,
        **options: Unpack[ServeOptions],
    ) -> None:
        """See `Pool.serve`. The work has a task, which is canceled after `drain_timeout`.

        Canceling the caller starts the shutdown, and canceling it again skips the rest.
        """
        await WorkerLoop(self._transport, self._name, id, work, stop, options, is_async=True).run()
