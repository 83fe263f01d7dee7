"""Quotas, and the examples of the README and the tour, against a real member."""

import contextlib
import io
import re
import signal
import uuid
from datetime import timedelta

from support import ROOT, Case, Stub, forward, free_port, response, shared_member, until
from test_waiting_takes import header_of

from leasehold._runtime import clock as _clock


def daily(tokens):
    return [{"tokens": tokens, "perMs": 86400000}]


class QuotaTest(Case):
    def setUp(self):
        super().setUp()
        self.member = shared_member()
        self.path = f"/v1/quotas/{self.name}"
        self.member.api("PUT", self.path, perKey=True, bandwidths=daily(10), plans={"pro": {"bandwidths": daily(99)}})
        self.quota = self.connect(self.member.url).quota(self.name)

    def remaining(self):
        return self.member.api("GET", f"{self.path}/keys/a")["remaining"]

    def test_keys_plans_and_denials(self):
        self.assertEqual(self.quota.try_take(10, key="ü/😀").remaining, 0)
        denied = self.quota.try_take(key="ü/😀")
        self.assertFalse(denied)
        self.assertGreater(denied.retry_after, 8000)
        self.assertGreater(self.fails("QUOTA_EXCEEDED", self.quota.take, key="ü/😀", wait=3600).retry_after, 8000)
        self.assertEqual(self.quota.try_take(key="b", plan="pro").limit, 99)
        self.fails("INVALID_ARGUMENT", self.quota.take, 11, key="c")
        self.fails("INVALID_ARGUMENT", self.quota.take)
        self.member.api("PUT", f"{self.path}/blocks/d", durationMs=600000)
        self.assertEqual(self.fails("QUOTA_EXCEEDED", self.quota.reserve, 1, key="d").reason, "blocked")

    def test_a_take_waits_for_the_refill(self):
        self.member.api("PUT", f"{self.path}-shared", bandwidths=[{"tokens": 1, "perMs": 100}])
        quota, start = self.connect(self.member.url).quota(f"{self.name}-shared"), _clock.monotonic()
        self.assertTrue(all(quota.take() for _ in range(4)))
        self.assertGreater(_clock.monotonic() - start, 0.2)

    def test_a_lost_reply_charges_a_rate_again_but_not_a_settle(self):
        def sent(action):
            return [one for one in stub.requests if f"/{action} ".encode() in one]

        def drop_first_take_and_first_settle(request):
            reply = forward(self.member, request)
            return None if [request] in (sent("take"), sent("settle")) else reply

        stub = Stub(self, drop_first_take_and_first_settle)
        client = self.connect([f"http://127.0.0.1:{free_port()}", stub.url])
        quota = client.quota(self.name)
        self.assertTrue(quota.try_take(key="a"))
        self.assertEqual((len(sent("take")), self.remaining()), (2, 8))
        reservation = quota.reserve(5, key="a")
        for settles in (2, 3):
            reservation.settle(3)
            reservation._reservation._progress.is_applied = False  # As if it were interrupted before that.
            keys = [header_of(one, "Idempotency-Key") for one in sent("settle")]
            self.assertEqual((keys, self.remaining()), (keys[:1] * settles, 5))

    def test_integers_and_uuids_are_keys(self):
        for key in (0, -7, 2**70, uuid.uuid4()):
            self.assertEqual(self.quota.try_take(key=key).remaining, 9)
            self.quota.reserve(5, key=key, wait=timedelta(minutes=1)).settle(1)
            self.assertEqual(self.quota.try_take(key=str(key)).remaining, 7)
        for key in (True, 1.0, b"a", ("a",), "", "é" * 128, "\ud800"):
            self.fails("INVALID_ARGUMENT", self.quota.try_take, key=key)
            self.fails("INVALID_ARGUMENT", self.quota.block, key, 1)
        for cost in (0, True, 1.5, "1", None, 10**9 + 1):
            self.fails("INVALID_ARGUMENT", self.quota.take, cost, key="a")

    def test_pauses_and_blocks(self):
        self.quota.pause(timedelta(days=31))
        self.quota.pause(0)
        self.quota.pause(0.0001)
        self.assertGreater(self.quota.try_take(key="a").retry_after, 30 * 86400)
        self.assertEqual(self.fails("QUOTA_EXCEEDED", self.quota.take, key="a", wait=600).reason, "paused")
        self.quota.resume()
        for key in (42, "a/b ?#%ü", "...", "😀" * 63):
            self.quota.block(key, 600)
            self.assertEqual(self.quota.try_take(key=str(key)).reason, "blocked")
            self.quota.unblock(key)
            self.assertTrue(self.quota.try_take(key=key))
        stub = Stub(self, lambda request: response(200, {}))
        for key in (".", ".."):
            self.fails("INVALID_ARGUMENT", self.connect(stub.url).quota(self.name).unblock, key)
        for duration in (-1, timedelta(days=32), "1"):
            self.fails("INVALID_ARGUMENT", self.quota.pause, duration)
        self.fails("QUOTA_NOT_FOUND", self.connect(self.member.url).quota("missing").pause, 1)

    def test_take_all_takes_from_all_or_none(self):
        self.member.api("PUT", f"{self.path}-shared", bandwidths=daily(1))
        client = self.connect(self.member.url)
        items = [{"quota": self.name, "key": "a", "cost": 3, "plan": None}, {"quota": f"{self.name}-shared"}]
        self.assertTrue(client.take_all(items))
        denied = client.take_all(iter(items))
        self.assertEqual((denied.admitted, denied.quota), (False, f"{self.name}-shared"))
        until(lambda: self.remaining() == 7)  # The member returns the key's unused tokens after a moment.
        for invalid in ([], items[0], [self.name], [{"quota": self.name, "key": "a", "tokens": 2}], items * 5):
            self.fails("INVALID_ARGUMENT", client.take_all, invalid)

    def test_a_shadow_admission_reserves_nothing(self):
        self.member.api("PUT", self.path, perKey=True, bandwidths=daily(10), shadow=True)
        self.assertEqual([self.quota.reserve(10, key="a").tokens for _ in range(2)], [10, 0])


class ExamplesTest(Case):
    def output_of(self, page):
        """Runs the page's examples as one program. The one for FastAPI is left to test_middleware_routes.py."""
        blocks = re.findall(r"^```python.*?\n(.*?)^```", (ROOT / page).read_text(), re.S | re.M)
        source = "".join(block for block in blocks if not block.startswith("from fastapi"))
        scope = {}
        self.addCleanup(signal.signal, signal.SIGTERM, signal.getsignal(signal.SIGTERM))
        with contextlib.redirect_stdout(io.StringIO()) as output:
            exec(source.replace("http://127.0.0.1:7420", shared_member().url), scope)
        scope["client"].close()
        return output.getvalue()

    def test_the_readme(self):
        self.assertRegex(self.output_of("python/README.md"), r"^writing .*\nadmitted True\nleading .*\n$")

    def test_the_tour(self):
        shared_member().fill_pool("ingest", 3)
        self.assertRegex(
            self.output_of("examples/python-client.md"),
            r"^migrating\nleading .*\nTrue sent\n\['w\d', 'w\d'\]\nsent to w\d\nserving as w4\n$",
        )
