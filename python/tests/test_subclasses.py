"""Subclasses and wrappers keep working, also if a later release has taken the name of one of their attributes."""

import dataclasses
import inspect
import threading
from unittest import mock

from support import Case, shared_member
from test_middleware import get, hello

import leasehold
from leasehold import AsyncClient, Client, PlanUsage, RunResult
from leasehold.middleware import WSGIRateLimit

# A subclass never could assign these. Any other property must be `assignable`.
READ_ONLY_SINCE_RELEASE = {"exhausted", "remaining", "stale", "valid"}


class Proxy:
    """Like the lazy objects of Django and Flask."""

    def __init__(self, target):
        self._target = target

    def __getattr__(self, name):
        return getattr(self._target, name)

    @property
    def __class__(self):
        return type(self._target)


class SubclassTest(Case):
    def test_no_property_that_was_added_is_read_only(self):
        kinds = [one for name in leasehold.__all__ if inspect.isclass(one := getattr(leasehold, name))]
        members = [member for kind in kinds for member in inspect.getmembers(kind)]
        read_only = {name for name, one in members if isinstance(one, property) and one.fset is None}
        self.assertEqual(read_only, READ_ONLY_SINCE_RELEASE)

    def test_an_own_draining_flag_does_not_affect_the_client(self):
        class Service(Client):
            def __init__(self, url):
                self.draining = True
                super().__init__(url, timeout=30)

        with Service(shared_member().url) as client:
            self.assertTrue(client.run_once(self.name, lambda _: None, at_least=0))
            self.assertIs(client.draining, True)
            client.draining = flag = threading.Event()
            client.close(drain=0)
            self.assertIs(client.draining, flag)
            del client.draining
            self.assertIs(client.draining, True)

    def test_draining_can_be_patched(self):
        client = AsyncClient("http://a.invalid")
        with mock.patch.object(client, "draining", True):
            self.assertTrue(client.draining)
        self.assertFalse(client.draining)

    def test_the_client_calls_no_method_of_a_subclass_except_a_plain_close(self):
        closed = []
        own = {name: None for name in dir(Client) if not name.startswith("_")}
        service = type("Service", (Client,), {**own, "close": lambda self: closed.append(Client.close(self))})
        with service(shared_member().url, timeout=30) as client:
            Client.set_quota(client, self.name, per_key=True, rates="9/d")
            self.assertEqual(get(WSGIRateLimit(hello, Client.quota(client, self.name), timeout=30))[0], 200)
            Client.lead(client, f"{self.name}/l", lambda _: "stop")
            Client.partitions(client, f"{self.name}/p", lambda *_: "stop", count=1)
            self.assertTrue(Client.run_once(client, self.name, lambda _: None, at_least=0))
        self.assertEqual(closed, [None])

    def test_a_result_with_own_fields(self):
        job = dataclasses.make_dataclass("Job", ["failure"], bases=(RunResult,), frozen=True)
        line = dataclasses.make_dataclass("Line", ["billable"], bases=(PlanUsage,), frozen=True)
        self.assertEqual(job(True, 1, "mine").failure, "mine")
        self.assertEqual(line(None, 5, 0, 0, 0, 2).billable, 2)
        with self.assertRaises(dataclasses.FrozenInstanceError):
            PlanUsage(None, 5, 0, 0, 0).billable = 2

    def test_middleware_accepts_a_proxy_of_a_quota(self):
        client = Proxy(self.connect(shared_member().url))
        client.set_quota(self.name, per_key=True, rates="1/d")
        app = WSGIRateLimit(hello, Proxy(client.quota(self.name)), timeout=30)
        self.assertEqual([get(app)[0], get(app)[0]], [200, 429])
