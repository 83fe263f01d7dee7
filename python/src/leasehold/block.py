"""What `lease()` returns: a context manager for one block, or a decorator that acquires for every call.

Invariant: a decorated function's body runs under the lease, or TypeError is raised.
"""

import functools
import inspect
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from typing import Any, cast

from ._leases.watch import BLOCK_RENEW_FOR
from ._runtime.callbacks import discard_unfinished
from ._runtime.core import run
from ._transport.transport import Transport
from .lease import Acquisition, AsyncLease, BlockOptions, Lease

_USED = "the result of lease() is for one block; call lease() again for each"


def _hold(acquisition: Acquisition) -> Generator[Lease]:
    # If an interruption skips `__exit__`, dropping this generator releases the lease. As a method, it would be in a
    # reference cycle, and would keep the lease until the next garbage collection.
    try:
        grant = run(acquisition.acquire())
        grant.begin_block(acquisition.new_work(BLOCK_RENEW_FOR))
        yield Lease(grant)
        run(grant.finish(report_loss=True))
    except BaseException:
        run(acquisition.abandon())
        raise


def _first_step(generator: AsyncGenerator[Any, Any]) -> Awaitable[Any]:
    """Hides the generator from the event loop, so that only its wrapper closes it, and does so under the lease."""
    hooks = sys.get_asyncgen_hooks()
    try:
        sys.set_asyncgen_hooks(firstiter=None, finalizer=lambda _: None)
        return generator.asend(None)
    finally:
        sys.set_asyncgen_hooks(*hooks)


class LeaseBlock:
    """What `Client.lease` returns. Use it in one `with` statement, or as a decorator.

    A decorated function holds the lease during each call, and a generator from its first step to its end. For
    `async def`, use an `AsyncClient`. A function that returns a coroutine or an unstarted generator raises `TypeError`,
    because that work would run after the release.
    """

    _steps: Generator[Lease] | None = None

    def __init__(self, transport: Transport, name: str, options: BlockOptions) -> None:
        self._arguments = transport, _check_called(name), options

    def __enter__(self) -> Lease:
        if self._steps is not None:
            raise RuntimeError(_USED)
        self._steps = _hold(Acquisition(*self._arguments, True))
        return next(self._steps)

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        assert self._steps is not None
        if error is None:
            next(self._steps, None)
        else:
            self._steps.close()

    def __call__[F: Callable[..., Any]](self, function: F) -> F:
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
            raise _refusal(function, "it is async, and Client would block the event loop; use AsyncClient.lease")

        def call(*args: Any, **kwargs: Any) -> Any:
            with LeaseBlock(*self._arguments):
                result = _finished(function, function(*args, **kwargs))
                if inspect.isawaitable(result):
                    raise _refusal(function, "its result is awaitable, and Client cannot await it; use AsyncClient")
                return result

        def generate(*args: Any, **kwargs: Any) -> Generator[Any, Any, Any]:
            with LeaseBlock(*self._arguments):
                return (yield from function(*args, **kwargs))

        return cast(F, functools.wraps(function)(generate if inspect.isgeneratorfunction(function) else call))


class AsyncLeaseBlock:
    """`LeaseBlock` for asyncio. Use it in one `async with` statement, or as a decorator."""

    # It uses no async generator: `asyncio.run` closes all of those at once, so that could release under running work.
    _acquisition: Acquisition | None = None

    def __init__(self, transport: Transport, name: str, options: BlockOptions) -> None:
        self._arguments = transport, _check_called(name), options

    async def __aenter__(self) -> AsyncLease:
        if self._acquisition is not None:
            raise RuntimeError(_USED)
        acquisition = self._acquisition = Acquisition(*self._arguments, True)
        try:
            self._grant = await acquisition.acquire()
            self._grant.begin_block(acquisition.new_work(BLOCK_RENEW_FOR))
            return AsyncLease(self._grant)
        except BaseException:
            await acquisition.abandon()
            raise

    async def __aexit__(self, error: type[BaseException] | None, *_: object) -> None:
        assert self._acquisition is not None
        try:
            await self._grant.finish(report_loss=error is None)
        except BaseException:
            await self._acquisition.abandon()  # A signal handler may have interrupted the first.
            raise

    def __call__[F: Callable[..., Any]](self, function: F) -> F:
        if inspect.isgeneratorfunction(function):
            raise _refusal(function, "it is not async; use Client.lease")

        async def call(*args: Any, **kwargs: Any) -> Any:
            async with AsyncLeaseBlock(*self._arguments):
                if not inspect.isawaitable(result := function(*args, **kwargs)):
                    raise _refusal(function, "its result is not awaitable; use Client.lease, or `async with` inside it")
                return _finished(function, await result)

        async def generate(*args: Any, **kwargs: Any) -> AsyncGenerator[Any, Any]:
            async with AsyncLeaseBlock(*self._arguments):
                generator = function(*args, **kwargs)
                step = _first_step(generator)
                while True:  # `yield from` does not exist for async generators.
                    try:
                        value = await step
                    except StopAsyncIteration:
                        return
                    try:
                        sent = yield value
                    except GeneratorExit:
                        await generator.aclose()
                        raise
                    except BaseException as error:
                        step = generator.athrow(error)
                    else:
                        step = generator.asend(sent)

        return cast(F, functools.wraps(function)(generate if inspect.isasyncgenfunction(function) else call))


def _check_called(name: str) -> str:
    """After a bare `@client.lease`, a call of the function would only decorate its argument, and return."""
    if callable(name) and not isinstance(name, str):
        raise _refusal(name, 'the lease has no name; write @client.lease("name")')
    return name


def _finished(function: Callable[..., Any], result: object) -> object:
    if discard_unfinished(function, result):
        reason = f"its result ({type(result).__name__}) would run after the release"
        raise _refusal(function, f"{reason}; run it before returning, or put this decorator directly above its `def`")
    return result


def _refusal(function: Callable[..., Any], reason: str) -> TypeError:
    return TypeError(f"cannot hold a lease around {getattr(function, '__qualname__', function)}: {reason}")
