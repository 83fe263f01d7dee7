"""Reads, names, durations and errors."""

import copy
import json
import pickle
from datetime import timedelta

from support import ROOT, Case, shared_member

import leasehold
from leasehold import lease_name
from leasehold.quota_settings import parse_rate


class ValuesTest(Case):
    def test_get(self):
        client, name = self.connect(shared_member().url), f"{self.name}/{lease_name('a b')}"
        self.assertIsNone(client.get(name))
        first, second = (client.acquire(name, ttl=600, slots=3, holder=one, meta=one * 2) for one in "ab")
        info = client.get(name)
        self.assertEqual((info.name, info.token, info.waiters, info.holder_count), (name, first.token, 0, 2))
        self.assertEqual(
            [(one.holder, one.token, one.slot, one.slots, one.ttl, one.state, one.meta) for one in info.holders],
            [("a", first.token, 0, 3, 600, "held", "aa"), ("b", second.token, 1, 3, 600, "held", "bb")],
        )
        self.assertTrue(0 < info.remaining <= 600)
        self.fails("INVALID_ARGUMENT", client.get, "a b")

    def test_lease_names_equal_those_of_the_node_client(self):
        for case in json.loads((ROOT / "protocol/vectors/names.json").read_text()):
            self.assertEqual(lease_name(case["text"]), case["name"])
        self.assertEqual(lease_name("\ud83d\ude00"), lease_name("\U0001f600"))
        self.fails("INVALID_ARGUMENT", lease_name, b"a")

    def test_every_duration_can_be_a_timedelta(self):
        minute = timedelta(minutes=1)
        client = self.connect(shared_member().url, timeout=minute)
        with client.lease(self.name, ttl=10 * minute, wait=timedelta.max, lock_delay=minute) as lease:
            lease.ensure(minute)
            self.assertEqual(lease.ttl, 600)
        client.lead(self.name, lambda _: "stop", ttl=10 * minute, ensure=minute)
        client.pool(self.name, max_age=minute)
        self.fails("INVALID_ARGUMENT", client.acquire, self.name, wait=-minute)

    def test_an_error_about_a_duration_names_the_unit(self):
        client = self.connect(shared_member().url)
        for options, bounds in (({"ttl": "10s"}, "from 0.1 to 86400"), ({"wait": -1}, "from 0 up")):
            error = self.fails("INVALID_ARGUMENT", client.acquire, self.name, **options)
            self.assertIn(f"must be a number of seconds {bounds},", str(error))
        error = self.fails("INVALID_ARGUMENT", client.lease(self.name, renew_for=0).__enter__)
        self.assertIn("seconds from 0.001 to 31536000,", str(error))

    def test_a_rate_without_a_unit_warns(self):
        with self.assertLogs("leasehold") as logs:
            self.assertEqual([parse_rate(text)["perMs"] for text in ("5/900", "5/900s", "5/m")], [900, 900_000, 60_000])
        [warning] = logs.output
        self.assertIn('"5/900" has no unit of time, so it is read as 5/900ms; add a unit, such as 5/900s', warning)

    def test_errors_survive_pickling_and_copying(self):
        protocols = range(pickle.HIGHEST_PROTOCOL + 1)
        for error in (
            leasehold.LeaseholdError("NO_QUORUM", "detail", True, "unknown", 1.5),
            leasehold.InvalidArgumentError("detail"),
            leasehold.LeaseHeldError("detail", "holder", "meta"),
            leasehold.LeaseLostError("a", 7, "expired", "hint", 1.5),
            leasehold.QuotaExceededError("q", 1.5, "paused"),
        ):
            pickled = [pickle.loads(pickle.dumps(error, protocol)) for protocol in protocols]
            for other in (copy.copy(error), copy.deepcopy(error), *pickled):
                self.assertEqual((type(other), str(other), vars(other)), (type(error), str(error), vars(error)))
