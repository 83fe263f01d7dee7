"""What the middleware's callbacks see of a request, and how addresses and other values become rate-limit keys.

The keys equal those of the Node.js middleware, so services in both languages can share a quota.
"""

import base64
import functools
import hashlib
import re
from collections.abc import Callable, Iterable, Mapping, MutableMapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv6Address, IPv6Network, ip_address, ip_network
from typing import Any

from .._config.checks import log
from .._quotas.takes import Key, check_integer, is_valid_key, key_text
from ..errors import InvalidArgumentError

type RequestKey = Key | tuple[Key | None, ...] | list[Key | None] | None
"""What the option `key` returns: a `Key`, or a tuple or list of its parts. None or a blank value means no key."""

NO_KEY = "(no key)"
MARKER_PREFIX = "(in flight) "  # Of the keys with which `count` marks requests in flight.
_ADDRESS_HEADERS = "x-forwarded-for", "x-real-ip", "cf-connecting-ip", "true-client-ip", "fly-client-ip"
_EUI_64 = re.compile(r"[0-9a-fA-F]{2}(?::[0-9a-fA-F]{2}){7}")  # A device's ID, which also parses as IPv6.
_WITH_PORT = re.compile(r"\[([^\]]*)\](?::\d+)?|([\d.]+):\d+")


class RequestHeaders(dict[str, str]):
    """A dict with lowercase names, whose lookups ignore case. A name that a callback adds keeps its spelling."""

    def _stored(self, name: Any) -> Any:
        is_alias = isinstance(name, str) and not super().__contains__(name) and super().__contains__(name.lower())
        return name.lower() if is_alias else name

    def __getitem__(self, name: str) -> str:
        return super().__getitem__(self._stored(name))

    def __contains__(self, name: object) -> bool:
        return super().__contains__(self._stored(name))

    def get(self, name: str, default: Any = None) -> Any:
        return super().get(self._stored(name), default)

    def pop(self, name: str, *default: Any) -> Any:
        return super().pop(self._stored(name), *default)

    def setdefault(self, name: str, default: Any = None) -> Any:
        return super().setdefault(self._stored(name), default)

    def copy(self) -> RequestHeaders:
        return RequestHeaders(self)


@dataclass(frozen=True)
class Request:
    """An HTTP request, without its body."""

    method: str
    """The HTTP method."""
    path: str
    """The path, without the query."""
    headers: Mapping[str, str] = field(repr=False)
    """Case-insensitive, with lowercase names. The values of a repeated header are separated by commas."""
    address: str | None
    """The client's address as a key: see `address_key` and the option `trusted_proxies`."""
    raw: MutableMapping[str, Any] = field(repr=False)
    """The ASGI scope or the WSGI environ, with whatever outer middleware has added."""
    native: Any = field(default=None, repr=False)
    """Under the limit of a route, the framework's own request, with its user, path parameters and body.

    Otherwise it is None.
    """


@dataclass(frozen=True)
class Response:
    """An HTTP response, without its body, as the `count` callback sees it."""

    status: int
    """The HTTP status."""
    headers: Mapping[str, str] = field(repr=False)
    """Case-insensitive, with lowercase names. The values of a repeated header are separated by commas."""


def join_headers(headers: Iterable[tuple[str, str]]) -> RequestHeaders:
    joined: dict[str, str] = {}
    for name, value in headers:
        name = name.lower()
        joined[name] = f"{joined[name]}{'; ' if name == 'cookie' else ', '}{value}" if name in joined else value
    return RequestHeaders(joined)


def address_key(address: str | None, ipv6_prefix: int = 64) -> str | None:
    """Returns the key of an address: an IPv4 address itself, the network of an IPv6 address, or None for anything else.

    One client controls a whole IPv6 network, and could otherwise use a new bucket for every request.

    Args:
        ipv6_prefix: See `RateLimitOptions.ipv6_prefix`.
    """
    key = key_of_address(address, check_integer(ipv6_prefix, "ipv6_prefix", 1, 128))
    if key is None and address and address.strip():
        _warn_of_invalid_address()
    return key


@functools.cache  # So that it logs once.
def _warn_of_invalid_address() -> None:
    log.warning("address_key returns no key for text that is not one IP address, such as a list of proxies")


def key_of_address(address: str | None, ipv6_prefix: int) -> str | None:
    parsed = _parse_address(address)
    if not isinstance(parsed, IPv6Address):
        return None if parsed is None else str(parsed)
    network = IPv6Network((int(parsed), ipv6_prefix), strict=False).network_address
    groups = [f"{int(network) >> shift & 0xFFFF:x}" for shift in range(112, -1, -16)]
    while groups and groups[-1] == "0":
        groups.pop()
    return f"{':'.join(groups)}{'' if len(groups) == 8 else '::'}/{ipv6_prefix}"


def _parse_address(text: str | None) -> IPv4Address | IPv6Address | None:
    bare = (text or "").strip()
    if match := _WITH_PORT.fullmatch(bare):
        bare = match[1] or match[2] or ""
    try:
        parsed = ip_address(bare.partition("%")[0])
    except ValueError:
        return None
    return (parsed.ipv4_mapped or parsed) if isinstance(parsed, IPv6Address) else parsed


class TrustedProxies:
    """The peers whose X-Forwarded-For entries are believed."""

    def __init__(self, proxies: str | Sequence[str]) -> None:
        try:
            entries = [entry.strip() for entry in (proxies.split(",") if isinstance(proxies, str) else proxies)]
            self._networks = [ip_network(entry) for entry in entries if entry not in ("unix", "")]
        except ValueError, TypeError, AttributeError:
            raise InvalidArgumentError(
                f'trusted_proxies must list addresses, networks such as "10.0.0.0/8", or "unix"; got {proxies!r:.80}'
            ) from None
        self._unix = "unix" in entries

    def client_of(self, peer: str | None, forwarded_for: str | None) -> str | None:
        """The nearest hop that is not trusted. The entries to its left are the client's own claims."""
        # On a Unix socket, servers report no peer, or a name such as "localhost".
        if not forwarded_for or not (self._trusts(peer) if peer and _parse_address(peer) else self._unix):
            return peer
        hops = forwarded_for.split(",")
        return next((hop for hop in reversed(hops) if not self._trusts(hop)), hops[0])

    def _trusts(self, address: str) -> bool:
        parsed = _parse_address(address)
        return parsed is not None and any(parsed in network for network in self._networks)


def rate_limit_key(key: RequestKey) -> str:
    """Returns the quota key that the middleware uses for a result of its `key` option.

    Calls such as `Quota.subscribe` and `Quota.block` need it. The two keys differ for a list, a very long value and the
    caller's IPv6 address.

    It treats every IPv6 address as the caller's, and returns its /64 network. For another prefix, use `address_key`.
    """
    return _to_key(key, lambda address: key_of_address(address, 64)) or NO_KEY


def key_of_request(value: RequestKey, request: Request, ipv6_prefix: int) -> str | None:
    """The caller's own IPv6 address becomes its network. Other text that parses as one stays."""

    def network_of(text: str) -> str | None:
        peer = request.raw.get("REMOTE_ADDR") or (request.raw.get("client") or [""])[0]
        claimed = (one for name in _ADDRESS_HEADERS for one in request.headers.get(name, "").split(","))
        is_callers = _parse_address(text) in (_parse_address(one) for one in (peer, *claimed) if one)
        return key_of_address(text, ipv6_prefix) if is_callers else None

    return _to_key(value, network_of)


def _to_key(value: RequestKey, network_of: Callable[[str], str | None]) -> str | None:
    """Joins the parts, and hashes a key that is too long, reserved or not valid Unicode."""
    parts = ["" if part is None else key_text(part) for part in (value if isinstance(value, tuple | list) else [value])]
    if not any(part.strip() for part in parts):
        return None
    parts = [(network_of(part) or part) if _may_be_ipv6(part) else part for part in parts]
    # The separator is escaped, so that a caller who controls one part cannot reach another caller's bucket.
    text = parts[0] if len(parts) == 1 else ", ".join(part.replace("%", "%25").replace(",", "%2C") for part in parts)
    return text if is_valid_key(text) and not text.startswith(MARKER_PREFIX) else hash_key(text)


def _may_be_ipv6(text: str) -> bool:
    return text.count(":") > 1 and "/" not in text and not _EUI_64.fullmatch(text.strip())


def hash_key(text: str) -> str:
    digest = hashlib.sha256(text.encode("utf-16-le", "surrogatepass")).digest()
    return f"sha256:{base64.urlsafe_b64encode(digest).decode().rstrip('=')}"
