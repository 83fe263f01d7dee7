"""Tells failures of the network and of files from exceptions that interrupt a call.

A signal handler can raise any exception at any point, and often raises an OSError such as TimeoutError. Invariant:
every `except OSError` in this package re-raises unless `is_io_failure` holds.
"""

from __future__ import annotations

import socket
import ssl
import traceback

_IO_PACKAGES = {__package__, "socket", "ssl", "gevent", "eventlet"}


class NetworkError(OSError):
    """A failure that this package detected."""


class DeadlineError(NetworkError):
    """A time limit of this package has passed."""


def is_io_failure(error: OSError) -> bool:
    """Whether it comes from a system call or from this package. A signal handler leaves its frame in the traceback."""
    if isinstance(error, NetworkError | ssl.SSLError | socket.gaierror):
        return True
    *_, (frame, _line) = traceback.walk_tb(error.__traceback__)
    return error.errno is not None and frame.f_globals.get("__name__", "").partition(".")[0] in _IO_PACKAGES
