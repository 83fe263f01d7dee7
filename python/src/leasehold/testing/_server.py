"""`TestServer`, and the one that a process's tests share."""

import atexit
import contextlib
import os
from typing import Self

from .._config.checks import path_of
from .._config.secrets import FilePath
from .._quotas.takes import check_integer
from . import _clients
from ._erase import Eraser
from ._process import Command, ServerError, ServerProcess

# Child processes must not send the developer's credential to the test server.
_VARIABLES = ("LEASEHOLD_URL", "LEASEHOLD_CREDENTIAL", "LEASEHOLD_CREDENTIAL_FILE")

_open: dict[int, TestServer] = {}
"""By process ID: a forked test worker starts a server of its own."""


class TestServer:
    """A real server on a free loopback port. Every client of this process uses it, whatever its endpoints.

    Attributes:
        url: The server's URL.
    """

    __test__ = False  # For pytest, which collects classes by their name.

    def __init__(self, command: Command | None = None, *, cwd: FilePath | None = None) -> None:
        """It starts at once.

        Args:
            command: The `leasehold` command, as a list or in shell syntax. The default is the variable
                LEASEHOLD_TEST_SERVER, or else `leasehold`.
            cwd: The directory in which it runs.
        """
        self._pid = os.getpid()
        if self._pid in _open:
            raise ServerError("this process already has a test server; close it first, or share it with clean_server()")
        self._process = ServerProcess(command, cwd)
        try:
            self._process.start()
        except BaseException:
            self._process.close()
            raise
        self.url = self._process.url
        self._eraser = Eraser(self._process)
        self._variables = {name: os.environ.pop(name) for name in _VARIABLES if name in os.environ}
        _open[self._pid] = self
        atexit.register(self.close)
        self._redirect()

    def revoke(self, name: str, *, token: int | None = None) -> None:
        """Revokes every grant of a lease, or only that of `token`. Holders in this process have noticed on return."""
        self._check_open()
        query = "" if token is None else f"?token={check_integer(token, 'token', 1, 2**53 - 1)}"
        self._process.request("DELETE", path_of("leases", name) + query)
        _clients.check_revocation(name)

    def stop(self) -> None:
        """Begins an outage. The server keeps its data and its URL."""
        self._check_open()
        self._process.stop()

    def start(self) -> None:
        """Ends an outage, also for the clients' circuit breakers and retry budgets."""
        self._check_open()
        self._process.start()
        _clients.forget_outage()

    def restart(self) -> None:
        """Stops the server, and starts it again with its data."""
        self.stop()
        self.start()

    def reset(self) -> None:
        """Leaves the server running without leases, jobs, pools or quotas, and every client like a new one."""
        self.start()
        _clients.end_work()
        erased = False
        with contextlib.suppress(ServerError):  # A test may have enabled authentication.
            erased = self._eraser.erase()
        if not erased:
            self._process.erase()
            self._eraser = Eraser(self._process)
            self._process.start()
        self._redirect()

    def close(self) -> None:
        """Closes the clients, ends the server and deletes its data. It is safe to repeat."""
        if _open.get(os.getpid()) is not self:
            return
        del _open[self._pid]
        atexit.unregister(self.close)
        _clients.detach()
        os.environ.pop("LEASEHOLD_URL", None)
        os.environ.update(self._variables)
        self._process.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _redirect(self) -> None:
        os.environ["LEASEHOLD_URL"] = self.url
        _clients.redirect(self.url)

    def _check_open(self) -> None:
        if _open.get(os.getpid()) is not self:
            raise ServerError("this test server is closed, or belongs to another process")


def clean_server(command: Command | None = None, *, cwd: FilePath | None = None) -> TestServer:
    """Resets and returns this process's test server. If there is none, it starts one, which lasts until the exit.

    `command` and `cwd` are those of `TestServer`.
    """
    if (server := _open.get(os.getpid())) is None:
        return TestServer(command, cwd=cwd)
    server.reset()
    return server
