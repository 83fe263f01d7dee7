"""On simulated clocks: work that calls `ensure()` keeps its lease when handshakes and writes become slow."""

import itertools
import json
import math
import re
from unittest import mock

from support import GRANT, Case

from leasehold._failures import DeadlineError, NetworkError


class SimulatedCluster:
    """Members in virtual time. In place of a thread pool, `submit` runs a reader when its late reply arrives."""

    def __init__(self, ttl):
        self.grant = 200, {}, json.dumps({**GRANT, "ttlMs": 1000 * ttl, "remainingMs": 1000 * ttl}).encode()
        self.now = self.handshake = self.write = self.last_reply_at = 0.0
        self.stopped, self.readers = None, []

    def sleep(self, seconds):
        end = self.now + seconds
        while self.readers and self.readers[0][0] <= end:
            self.now, read = self.readers.pop(0)
            read()
        self.now = end

    def submit(self, read):
        self.readers.append((self.last_reply_at, read))
        return True

    async def open(self, runtime, endpoint, _context, _name, deadline):
        if endpoint.host == self.stopped:
            raise NetworkError
        await spend(runtime, self.handshake, deadline)
        return SimulatedConnection(self, runtime, endpoint.host)


class SimulatedConnection:
    address = None

    def __init__(self, cluster, runtime, host):
        self.cluster, self.runtime, self.host = cluster, runtime, host

    def reusable(self):
        return self.host != self.cluster.stopped

    def close(self):
        pass

    async def exchange(self, request, deadline):
        """A request is queued for half of a write's time, and is dropped if its deadline passes meanwhile."""
        cluster, remaining = self.cluster, int(re.search(rb"Remaining-Ms: (\d+)", request)[1]) / 1000
        self.response = cluster.grant if remaining > cluster.write / 2 else (503, {}, b'{"code": "OVERLOADED"}')
        cluster.last_reply_at = cluster.now + cluster.write
        await spend(self.runtime, cluster.write, deadline)
        return self.response

    async def late_response(self, _wait):
        return self.response


async def spend(runtime, seconds, deadline):
    allowed = max(0.0, deadline - runtime.now())
    await runtime.sleep(min(seconds, allowed))
    if seconds > allowed:
        raise DeadlineError


class SlowMembersTest(Case):
    def test_work_keeps_its_lease_through_a_rolling_restart(self):
        self.let_attempts_time_out()
        # The handshake, the write and the argument of ensure() are fractions of the TTL.
        cases = itertools.product((2, 4, 10, 15), (0, 0.05, 0.1, 0.13), (0, 0.05, 0.12), (0, 0.1, 0.25), (min, max))
        for ttl, handshake, write, needed, jitter in cases:
            cluster = SimulatedCluster(ttl)
            with (
                self.subTest(ttl=ttl, handshake=handshake, write=write, needed=needed, jitter=jitter.__name__),
                mock.patch("leasehold._clock.uptime", now := lambda cluster=cluster: cluster.now),
                mock.patch.multiple("time", monotonic=now, time=now, sleep=cluster.sleep),
                mock.patch("leasehold._transport.jitter.uniform", jitter),
                mock.patch("leasehold._http.Connection.open", cluster.open),
            ):
                client = self.connect([f"http://{name}.invalid" for name in "abc"], timeout=5)
                client._transport.lanes.late_readers = cluster
                lease = client.acquire("a", ttl=ttl)
                cluster.handshake, cluster.write = handshake * ttl, write * ttl
                while cluster.now < 3 * ttl:
                    cluster.stopped = f"{'abc'[math.floor(cluster.now / ttl)]}.invalid"
                    lease.ensure(needed * ttl)
                    cluster.sleep(ttl / 50)
                self.assertGreater(lease.remaining, 0)
