"""The arguments of `partitions()`, and their validation."""

from collections.abc import Callable
from typing import Literal

from .._config.checks import Duration, check_integer, check_name, check_seconds
from .._leases.watch import ROUND_RENEW_FOR, Work, check_renewal, new_work
from .._runtime.callbacks import Callback, Event, check_stop
from ..errors import InvalidArgumentError
from .shares import GROUP_SIZE_MAX, WORKERS_SUFFIX, check_count

PartitionDecision = Literal["again", "idle", "stop"]
"""What follows a round: another at once ("again"), another after at most 1 s ("idle"), or the worker's shutdown."""
type ErrorCallback = Callable[[Exception, int | None], object]

_NAME_MAX = 255 - len(WORKERS_SUFFIX)
_TTL_DEFAULT = 10.0


class Options:
    def __init__(
        self,
        name: str,
        work: Callable[..., object],
        *,
        is_async: bool,
        count: int,
        ttl: Duration | None,
        renew_for: Duration | None,
        renew_on_use: bool,
        concurrency: int | None,
        holder: str | None,
        stop: Event | None,
        setup: Callable[..., object] | None,
        cleanup: Callable[..., object] | None,
        on_error: ErrorCallback | None,
    ) -> None:
        def optional(what: str, function: Callable[..., object] | None, *parameters: str) -> Callback | None:
            if function is None:
                return None
            return Callback(what, function, parameters, is_async, may_be_plain=True, returns_state=what == "setup")

        if len(check_name(name)) > _NAME_MAX:
            raise InvalidArgumentError(f"name must be at most {_NAME_MAX} bytes, because the workers hold NAME/workers")
        self.name, self.is_async, self.stop = check_name(name), is_async, check_stop(stop, is_async)
        self.given_name = name  # For `Lease.name`, which is the caller's own object.
        self.count = check_count(count)
        self.ttl = _TTL_DEFAULT if ttl is None else check_seconds(ttl, "ttl", 0.1, 86400)
        self.renew_for, self.renew_on_use = check_renewal(renew_for, renew_on_use), renew_on_use
        self.concurrency = None if concurrency is None else check_integer(concurrency, "concurrency", 1, GROUP_SIZE_MAX)
        self.holder = None if holder is None else check_name(holder, "holder")
        state = () if setup is None else ("state",)
        self.work = Callback("the work", work, ("partition", "lease", "ending", *state), is_async)
        self.setup = optional("setup", setup, "partition", "lease", "ending")
        self.cleanup = optional("cleanup", cleanup, "partition", "lease", "state")
        self.on_error = optional("on_error", on_error, "error", "partition")

    def new_work(self) -> Work:
        """One call of `setup`, the work or `cleanup`."""
        return new_work(self.renew_for, self.renew_on_use, ROUND_RENEW_FOR)
