"""The arguments of `serve()`, and their checks."""

from collections.abc import Callable
from typing import Any, TypedDict

from .._config.checks import Duration, check_integer, check_keywords, check_seconds, reject_milliseconds
from .._config.plain import plain
from .._runtime.callbacks import Callback
from ..errors import InvalidArgumentError

_DAY = 86400


class ServeOptions(TypedDict, total=False):
    """The keyword arguments of `Pool.serve`. None is the same as omitting one."""

    meta: str | None
    """What routers get, such as the worker's address. The pool's `meta_bytes_max` must allow for it."""
    zone: str | None
    """The worker's failure domain. A shard takes workers from each zone in turn. The default is "default"."""
    weight: int | None
    """Its relative share of the tenants within its zone: 1 to 1,000. The default is 1."""
    ttl: Duration | None
    """How long it stays up without a check-in. The default is 10 s."""
    takeover: bool | None
    """If true, the first join takes the ID at once from another process, such as a predecessor that has crashed."""
    wait: Duration | None
    """Without `takeover`, how long it waits for the ID before it raises `LeaseHeldError`.

    The default is twice `ttl`, plus 1 s.
    """
    keep_place: bool | None
    """If true, it keeps its tenants at a shutdown, for a restart under the same ID."""
    grace: Duration | None
    """How long it works on after it has left, while routers learn of that. The default is 3 s."""
    drain: Callable[[], object] | None
    """At a shutdown, `drain()` finishes the requests in flight, for example by closing a server."""
    drain_timeout: Duration | None
    """The limit for `drain` and the last round. The default is 20 s."""
    health: Callable[[], object] | None
    """`health()` is called before the first join, and then every second.

    While it raises, returns False or times out, no round starts. The worker then does not check in, so it goes down
    after `ttl`.
    """
    health_timeout: Duration | None
    """The limit for each call of `health`. The default is 5 s."""
    on_error: Callable[[Exception], object] | None
    """`on_error(error)` gets the errors after which the worker goes on. By default, they are logged as warnings.

    If it raises, that counts as a failure of the work.
    """


class Settings:
    """The checked options, with their defaults. The cluster checks the lengths of the texts."""

    def __init__(self, options: ServeOptions, is_async: bool) -> None:
        check_keywords(options, ServeOptions.__optional_keys__, "serve")
        given: dict[str, Any] = {option: value for option, value in options.items() if value is not None}

        def seconds(option: str, default: float, low: float) -> float:
            if option not in given:
                return default
            result = check_seconds(given[option], option, low, _DAY)
            reject_milliseconds(given[option], option)
            return result

        def of_type(option: str, kind: type, expected: str) -> Any:
            if (value := plain(given.get(option))) is not None and not isinstance(value, kind):
                raise InvalidArgumentError(f"{option} must be {expected}; got {value!r:.80}")
            return value

        def callback(option: str, *parameters: str) -> Callback | None:
            return Callback(option, given[option], parameters, is_async, True) if option in given else None

        self.ttl = seconds("ttl", 10.0, 0.1)
        self.expiry = 2 * self.ttl + 1
        """By then, a membership that nobody renews has expired, even after an election."""
        self.wait = seconds("wait", self.expiry, 0)
        self.grace = seconds("grace", 3.0, 0)
        self.drain_timeout = seconds("drain_timeout", 20.0, 0)
        self.health_timeout = seconds("health_timeout", 5.0, 0.001)
        self.takeover = bool(of_type("takeover", bool, "True or False"))
        self.keep_place = bool(of_type("keep_place", bool, "True or False"))
        self.drain, self.health, self.on_error = callback("drain"), callback("health"), callback("on_error", "error")
        self.join_fields = {
            "meta": of_type("meta", str, "a string"),
            "zone": of_type("zone", str, "a string"),
            "weight": check_integer(given.get("weight", 1), "weight", 1, 1000),
            "ttlMs": round(self.ttl * 1000),
        }
