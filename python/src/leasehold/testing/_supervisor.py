"""A script that runs the server, and ends it when the test process exits, even if that was killed.

Its arguments are the test process's ID, the temporary directory, and the command. A byte on standard input is a
signal that stops the server, and keeps the directory. The command may be a wrapper such as npx, so it gets a process
group, and it has ended only once nothing holds its output open.
"""

import contextlib
import os
import select
import shutil
import signal
import subprocess
import sys
import time

_POLL = 0.2
_STOP_TIMEOUT = 10.0


def main(parent: int, directory: str, command: list[str]) -> int:
    output, server_output = os.pipe()
    try:
        server = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=server_output, stderr=server_output, start_new_session=True
        )
    except OSError as error:
        print(error)
        return 1
    os.close(server_output)

    def send(number: int) -> None:
        with contextlib.suppress(ProcessLookupError, PermissionError):  # macOS raises the latter for zombies.
            os.killpg(server.pid, number)

    kill_at, orphaned, inputs = float("inf"), False, [output, 0]
    signal.signal(signal.SIGTERM, lambda *_: send(signal.SIGKILL))
    while True:
        readable = select.select(inputs, [], [], _POLL)[0]
        if output in readable:
            if not (data := os.read(output, 65536)):
                break
            with contextlib.suppress(OSError):  # The disk may be full.
                os.write(1, data)
        if 0 in readable:
            if data := os.read(0, 1):
                send(data[0])
                kill_at = time.monotonic() + _STOP_TIMEOUT
            else:
                orphaned, inputs = True, [output]
        orphaned = orphaned or os.getppid() != parent  # A forked child of the test process keeps the pipe open.
        if orphaned or time.monotonic() >= kill_at:
            send(signal.SIGKILL)
    status = server.wait()
    if orphaned:
        shutil.rmtree(directory, ignore_errors=True)
    return status if status >= 0 else 128 - status


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), sys.argv[2], sys.argv[3:]))
