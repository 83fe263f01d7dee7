"""Argument checks, endpoints, and the credential and TLS files. No message or repr contains a secret."""

from __future__ import annotations

import functools
import ipaddress
import logging
import math
import os
import re
import socket
import ssl
import time
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any
from urllib.parse import quote, urlsplit

from ._failures import DeadlineError, is_io_failure
from ._runtime import Runtime
from .errors import InvalidArgumentError

Duration = float | timedelta | str
"""Seconds, a `timedelta`, or a string such as "250ms", "10s", "1.5m", "2h" or "7d"."""
FilePath = str | os.PathLike[str]
log = logging.getLogger("leasehold")

_NAME = re.compile(r"[A-Za-z0-9._:@/-]{1,255}")
_CREDENTIAL = re.compile(r"(?![\"'{])[!-~]{32,16384}")
_TRUNCATED = re.compile(r"lh_[\w-]{0,42}|eyJ[^.]*(\.[^.]*\.?)?")
_DURATION = re.compile(r"([0-9]{1,9})(?:\.([0-9]{1,6}))?(ms|s|m|h|d)")
_UNIT_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_URL = re.compile(r"https?://[\w.:\[\]%-]+(/[^\x00-\x20?#\\]*)?", re.ASCII)
_DNS_CACHE = 5.0


def check_name(value: str, what: str = "name") -> str:
    if not isinstance(value, str) or not _NAME.fullmatch(value) or {"", ".", ".."} & set(value.split("/")):
        raise InvalidArgumentError(
            f"{what} must be 1 to 255 characters from A-Z a-z 0-9 . _ : @ / -, "
            f"with no empty, . or .. segment; got {value!r:.80}"
        )
    return value


def check_integer(value: int, what: str, low: int, high: int) -> int:
    if isinstance(value, bool) or not isinstance(value, int) or not low <= value <= high:
        raise InvalidArgumentError(f"{what} must be an integer from {low} to {high}; got {value!r:.80}")
    return value


def check_seconds(value: Duration, what: str, low: float = 0.0, high: float = math.inf) -> float:
    """Returns a duration in seconds."""
    if isinstance(value, str):
        seconds = _parse_duration(value)
    else:
        seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not low <= seconds <= high:
        bounds = f"from {low:g} up" if high == math.inf else f"from {low:g} to {high:.10g}"
        hint = ""
        if isinstance(value, int | float) and max(high, 1000) <= value <= high * 1000:
            hint = f'. If you meant milliseconds, write "{value / 1000:.10g}s"'
        elif isinstance(value, str) and re.fullmatch(r"[0-9.]{1,16}", value):
            hint = f'. A string needs a unit, as in "{value}s"'
        raise InvalidArgumentError(
            f"{what} must be a number of seconds {bounds}, or such a timedelta or string "
            f'("250ms", "10s", "1.5m", "2h", "7d"); got {value!r:.80}{hint}'
        )
    return seconds


@functools.lru_cache(maxsize=256)  # `ensure()` may get the same string before every step.
def _parse_duration(text: str) -> float | None:
    """Seconds, rounded up to a millisecond, or None. The grammar is that of `durationMs` in the Node.js client."""
    if (match := _DURATION.fullmatch(text)) is None:
        return None
    whole, fraction, unit = match.groups("")
    ms: int = -(-int(whole + fraction) * _UNIT_MS[unit] // 10 ** len(fraction))
    return ms / 1000 if ms < 2**53 else None


def path_of(collection: str, name: str) -> str:
    # A valid name has no other character that needs escaping.
    segment = check_name(name).replace("/", "%2F").replace(":", "%3A").replace("@", "%40")
    return f"/v1/{collection}/{segment}"


@dataclass(repr=False)
class Settings:
    """The arguments of a client that an environment variable can supply, apart from the endpoints."""

    name: str | None
    credential: str | None
    credential_file: FilePath | None
    ca: FilePath | None
    cert: FilePath | None
    key: FilePath | None
    server_name: str | None
    variables: dict[str, str] = field(default_factory=dict)
    """For each setting that came from a variable, the name of that variable."""

    def source(self, setting: str) -> str:
        """What an error calls the setting."""
        return self.variables.get(setting, setting)


class Endpoint:
    """The URL of one member, and its cached addresses."""

    def __init__(self, url: str, what: str) -> None:
        try:
            parts = urlsplit(url)
            self.tls = parts.scheme == "https"
            self.host, self.port = parts.hostname or "", parts.port or (443 if self.tls else 80)
            self.authority, self.prefix = parts.netloc, quote(parts.path.rstrip("/"), safe="/%:@!$&'()*+,;=")
            self.url = f"{parts.scheme}://{self.authority}{self.prefix}"
            valid = self.host.encode("idna") and _URL.fullmatch(url)
        except (ValueError, TypeError, AttributeError):
            valid = None
        if not valid:  # The URL may contain a password, so it is not shown.
            raise InvalidArgumentError(
                f"each URL in {what} must be http://HOST:PORT or https://HOST:PORT, "
                "with an optional path prefix, and without a user, query or fragment"
            )
        self.addresses: list[tuple[socket.AddressFamily, Any]] = []
        self._resolved_until = -math.inf
        try:
            family = socket.AF_INET if ipaddress.ip_address(self.host).version == 4 else socket.AF_INET6
            self.addresses, self._resolved_until = [(family, (self.host, self.port))], math.inf
        except ValueError:
            pass

    async def resolve(self, runtime: Runtime, timeout: float) -> None:
        """Refreshes `addresses`. Known addresses stay in use during a lookup, and if it fails."""
        if time.monotonic() < self._resolved_until:
            return
        if self.addresses:
            self._resolved_until = time.monotonic() + _DNS_CACHE
        try:
            await runtime.blocking(self._look_up, timeout)
        except OSError as error:
            if not self.addresses or not is_io_failure(error):
                raise

    def skip(self, address: tuple[socket.AddressFamily, Any]) -> None:
        """Moves an address that failed to the end."""
        self.addresses = sorted(self.addresses, key=lambda one: one == address)

    def _look_up(self) -> None:
        found = [(row[0], row[4]) for row in socket.getaddrinfo(self.host, self.port, type=socket.SOCK_STREAM)]
        if set(found) != set(self.addresses):
            self.addresses = found
        self._resolved_until = time.monotonic() + _DNS_CACHE


class Secrets:
    """The credential and the TLS context. Files are reread on use, at most once a second; a bad file is ignored."""

    def __init__(self, settings: Settings, tls: bool) -> None:
        credential, credential_file = settings.credential, settings.credential_file
        tls_files, self._source = (settings.ca, settings.cert, settings.key), settings.source
        if credential is not None and credential_file is not None:
            raise InvalidArgumentError("pass credential or credential_file, not both")
        if any(tls_files) and not tls:
            raise InvalidArgumentError("ca, cert and key need https:// endpoints")
        if tls_files[2] and not tls_files[1]:
            raise InvalidArgumentError(
                "LEASEHOLD_CERT_KEY needs LEASEHOLD_CERT" if "key" in settings.variables else "key needs cert"
            )
        self.credential = None if credential is None else _check_credential(credential, self._source("credential"))
        self.authenticates = any(one is not None for one in (credential, credential_file, tls_files[1]))
        self.context: ssl.SSLContext | None = None
        self._credential_file, self._tls, self._tls_files = credential_file, tls, tls_files
        self._stamps: list[tuple[int, int, int]] | None = None
        self._loaded = not tls and credential_file is None
        self._fresh_until = math.inf if self._loaded else -math.inf
        self._warned = ""
        self._retryable_until: float | None = -math.inf

    def accepted(self) -> None:
        self._retryable_until = None

    def rejection_is_retryable(self) -> bool:
        """A JWT's file is often replaced just after it expires, so a credential that worked gets a minute of grace."""
        until = self._retryable_until = self._retryable_until or time.monotonic() + 60
        return self._credential_file is not None and time.monotonic() < until

    def is_stale(self) -> bool:
        return time.monotonic() >= self._fresh_until

    async def refresh(self, runtime: Runtime, timeout: float, force: bool = False) -> None:
        if not self.is_stale() and not (force and self._credential_file):
            return
        loaded = self._loaded
        if loaded:
            self._fresh_until = time.monotonic() + 1
        try:
            await runtime.blocking(self.load, timeout)
            self._warned = ""
        except (InvalidArgumentError, DeadlineError) as error:
            if not loaded:
                raise
            if str(error) != self._warned:
                log.warning("%s; keeping the previous credential and certificates", error)
            self._warned = str(error)

    def load(self) -> None:
        # Paths are left out of errors, because a secret is sometimes passed in place of its path.
        what = self._source("credential_file")
        try:
            if self._credential_file is not None:
                with open(self._credential_file, encoding="utf-8-sig", errors="replace") as file:
                    self.credential = _check_credential(file.read(32768).strip(), what)
            stamps = []
            for setting, path in zip(("ca", "cert", "key"), self._tls_files, strict=True):
                if path:
                    what = self._source(setting)
                    stat = os.stat(path)
                    stamps.append((stat.st_ino, stat.st_size, stat.st_mtime_ns))
            if self._tls and stamps != self._stamps:
                ca, cert, key = self._tls_files
                what = self._source("ca")
                context = ssl.create_default_context(cafile=ca)
                # Python 3.13 would reject a CA without keyUsage, which `openssl req -x509` makes and members accept.
                context.verify_flags &= ~ssl.VERIFY_X509_STRICT
                if cert:
                    what = self._source("cert") + (f" or {self._source('key')}" if key else "")
                    context.load_cert_chain(cert, key, password="")  # Never prompt on the terminal.
                self.context, self._stamps = context, stamps
            self._loaded = True
            return
        except OSError as error:
            if not is_io_failure(error):
                raise
            reason = error.strerror
        raise InvalidArgumentError(f"cannot load {what}: {reason}; pass the path of a readable, valid file")


def _check_credential(text: str, what: str) -> str:
    if not isinstance(text, str) or not _CREDENTIAL.fullmatch(text) or _TRUNCATED.fullmatch(text):
        raise InvalidArgumentError(f"{what} must contain one complete API key or JWT, and nothing else")
    return text
