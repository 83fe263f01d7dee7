"""SIGTERM to a real service that calls `close(drain=...)`, wherever its main thread is at that moment."""

import contextlib
import importlib.util
import os
import signal
import subprocess
import sys
import unittest
from pathlib import Path

from support import HANG, Case, shared_member, temporary_directory, until

WORK = ["block", "job", "lead", "partition", "partition"]
HELD = ["block", "job", "lead", "partitions"]


def stop(service):
    """Kills it with any child that it has forked, if the test has failed."""
    if service.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(service.pid, signal.SIGKILL)
    service.communicate()


class SigtermTest(Case):
    def check(self, mode):
        member, folder = shared_member(), temporary_directory()
        member.api("PUT", f"/v1/leases/{self.name}%2Fstandby", holder="x", ttlMs=600_000)
        program = Path(__file__).parent / "programs/service.py"
        command = [sys.executable, "-B", "-Wignore", program, mode, member.url, self.name, folder / "go"]
        with open(folder / "output", "w") as output:
            service = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=output, stderr=output, start_new_session=True
            )
        self.addCleanup(stop, service)

        def lease(name):
            return member.lease(f"{self.name}%2F{name}")

        def events():
            return sorted((folder / "output").read_text().splitlines())

        began = ["ready", *(f"{one} began" for one in WORK)]
        until(lambda: len(events()) >= len(began) and lease("standby")["waiters"])
        if mode.endswith(" lock"):
            os.write(service.stdin.fileno(), b"x")  # It signals itself while it holds the lock.
        else:
            service.terminate()
        until(lambda: not lease("standby")["waiters"] and "token" not in lease("partitions%2Fworkers"))
        self.assertEqual((events(), service.poll()), (sorted(began), None))
        self.assertEqual([name for name in HELD if "token" in lease(name)], HELD)

        (folder / "go").touch()
        code = service.wait(HANG)
        self.assertEqual(events(), sorted([*began, *(f"{one} ended" for one in WORK), "cleanup", "cleanup"]))
        self.assertEqual(code, 0)
        self.assertEqual([name for name in [*HELD, "inner"] if "token" in lease(name)], ["job"])
        self.assertLessEqual(lease("job")["remainingMs"], 540_000, "it is released, and kept for at_least")

    def test_in_lead(self):
        self.check("lead")

    def test_in_a_campaign(self):
        self.check("standby")

    def test_in_partitions(self):
        self.check("partitions")

    def test_in_a_block(self):
        self.check("block")

    def test_in_a_job(self):
        self.check("job")

    def test_under_the_internal_lock(self):
        self.check("internal lock")

    def test_under_a_lock_of_the_application(self):
        self.check("application lock")

    def test_idle(self):
        self.check("idle")

    def test_with_a_handler_that_exits(self):
        self.check("exit")

    def test_leaving_with_client_waits(self):
        self.check("with")

    def test_in_a_forked_child(self):
        self.check("fork standby")

    def test_asyncio(self):
        self.check("asyncio")

    @unittest.skipUnless(importlib.util.find_spec("gevent"), "needs gevent")
    def test_gevent_idle(self):
        self.check("gevent")

    @unittest.skipUnless(importlib.util.find_spec("gevent"), "needs gevent")
    def test_gevent_in_a_campaign(self):
        self.check("gevent standby")
