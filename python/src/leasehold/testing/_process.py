"""The server's process, with its port and its temporary directory."""

import contextlib
import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from time import sleep  # Tests often replace `time.sleep`.
from typing import Any

from .._config.secrets import FilePath

type Command = str | Sequence[FilePath]

COMMAND_VARIABLE = "LEASEHOLD_TEST_SERVER"
PRINCIPAL = "leasehold-testing"
_TIMEOUT = 60.0  # It only catches a hang.
_POLL = 0.01
_OUTPUT_MAX = 4000
_HOW_TO_INSTALL = (
    "The Python package does not include the server. Unpack leasehold-server-VERSION-PLATFORM.tar.gz and put its bin/ "
    "on the PATH, or run `npm install --global ./leasehold-VERSION.tgz`; `npm run release` builds both in a clone of "
    f"Leasehold (see docs/reference/install.md). For a command elsewhere, set {COMMAND_VARIABLE}, or the pytest "
    "option leasehold_test_server."
)


class ServerError(RuntimeError):
    """The test server is missing, cannot start, or has rejected a request."""


class ServerProcess:
    def __init__(self, command: Command | None, cwd: FilePath | None) -> None:
        if os.name != "posix":
            raise ServerError("leasehold.testing needs Linux or macOS; on Windows, run the tests in WSL")
        # Tests may change the working directory and the environment before a restart.
        self._cwd = os.path.abspath(cwd or ".")
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith("LEASEHOLD_")}
        self._command = _find(command or os.environ.get(COMMAND_VARIABLE) or "leasehold", self._cwd)
        self._directory = Path(tempfile.mkdtemp(prefix="leasehold-test-"))
        self._supervisor: subprocess.Popen[bytes] | None = None
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        # On Linux the server can listen while this socket stays bound. Nothing else gets the port during a stop.
        self._reservation = socket.socket()
        self._reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._reservation.bind(("127.0.0.1", 0))
        self._address = f"127.0.0.1:{self._reservation.getsockname()[1]}"
        if sys.platform != "linux":
            self._reservation.close()
        self.url = f"http://{self._address}"

    @property
    def running(self) -> bool:
        return self._supervisor is not None and self._supervisor.poll() is None

    def start(self) -> None:
        if self.running:
            return
        self.stop()
        log = self._directory / "output"
        serve = [*self._command, "serve", "--listen", self._address, "--data", str(self._directory / "data")]
        supervisor = [sys.executable, "-I", "-S", str(Path(__file__).with_name("_supervisor.py"))]
        with log.open("wb") as output:
            self._supervisor = subprocess.Popen(
                [*supervisor, str(os.getpid()), str(self._directory), *serve],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                cwd=self._cwd,
                env=self._environment,
                start_new_session=True,  # It must survive a signal to the test process's group, to end the server.
            )
        try:
            for _ in range(round(_TIMEOUT / _POLL)):  # The tests may have frozen the clocks.
                if self._is_ready():
                    return
                if (status := self._supervisor.poll()) is not None:
                    break
                sleep(_POLL)
            problem = f"was not ready after {_TIMEOUT:g} s" if status is None else f"exited with status {status}"
            text = log.read_text(errors="replace")[-_OUTPUT_MAX:]
            raise ServerError(f"`{shlex.join(serve)}` {problem}. Its output:\n{text}")
        except BaseException:
            self.stop(graceful=False)
            raise

    def stop(self, graceful: bool = True) -> None:
        if (supervisor := self._supervisor) is None:
            return
        assert supervisor.stdin is not None
        with supervisor.stdin:
            with contextlib.suppress(BrokenPipeError):
                supervisor.stdin.write(bytes([signal.SIGTERM if graceful else signal.SIGKILL]))
            supervisor.wait()
        self._supervisor = None

    def erase(self) -> None:
        """Stops the server. It will start as a new cluster."""
        self.stop(graceful=False)
        shutil.rmtree(self._directory / "data")

    def close(self) -> None:
        self.stop(graceful=False)
        self._reservation.close()
        shutil.rmtree(self._directory, ignore_errors=True)

    def request(self, method: str, path: str, body: object = None, allow: Sequence[int] = ()) -> dict[str, Any]:
        """Returns the body of a success, or of a problem whose status is in `allow`."""
        if not self.running:
            raise ServerError("the test server is not running; call start() first")
        headers = {"Leasehold-Client": PRINCIPAL, **({} if body is None else {"Content-Type": "application/json"})}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        try:
            try:
                response = self._opener.open(request, timeout=_TIMEOUT)
            except urllib.error.HTTPError as error:
                response = error
            with response:
                result: dict[str, Any] = json.load(response)
        except OSError as error:
            raise ServerError(f"{method} {path} failed on the test server: {error}") from None
        if response.status >= 400 and response.status not in allow:
            raise ServerError(f"{method} {path} failed on the test server: {result.get('detail', result)}")
        return result

    def _is_ready(self) -> bool:
        # Until the server logs that it listens, the port could belong to another one.
        if b'"serving"' not in (self._directory / "output").read_bytes():
            return False
        try:
            self.request("GET", "/readyz")
        except ServerError:
            return False
        return True


def _find(command: Command, cwd: str) -> list[str]:
    """Returns the command's words, with the program as an absolute path."""
    try:
        program, *arguments = shlex.split(command) if isinstance(command, str) else [os.fspath(one) for one in command]
    except ValueError:
        raise ServerError(f"the server's command is blank, or has an unclosed quote: {command!r}") from None
    found = shutil.which(os.path.join(cwd, os.path.expanduser(program)) if os.sep in program else program)
    if found is None:
        raise ServerError(f"cannot find the command {program!r}. {_HOW_TO_INSTALL}")
    return [os.path.abspath(found), *arguments]
