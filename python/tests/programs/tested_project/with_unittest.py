import os
import unittest

from service import client

from leasehold import Client, LeaseholdError
from leasehold.testing import ServerError, TestServer, clean_server


class ServerTest(unittest.TestCase):
    def test_context_manager(self):
        before = dict(os.environ)
        with TestServer() as server:
            client.acquire("a", ttl="1h")
            self.assertIs(clean_server(), server)
            self.assertIsNone(client.get("a"))
            self.assertRaisesRegex(ServerError, "already has a test server", TestServer)
            server.stop()
            self.assertRaisesRegex(ServerError, "not running", server.revoke, "a")
        self.assertEqual(dict(os.environ), before)
        self.assertRaisesRegex(ServerError, "closed", server.start)
        self.assertRaisesRegex(LeaseholdError, "closed", client.get, "a")
        self.assertEqual(Client()._transport.endpoints[0].url, before["LEASEHOLD_URL"])

    def test_next_server_gets_the_same_client(self):
        clean_server()
        self.assertTrue(client.acquire("a").valid)
