"""Takes from greenlets, with a client that was busy before gevent patched the standard library."""

import json
import sys

from leasehold import Client
from leasehold._transport import session_pool

session_pool.BUSY_CALLS = 1
client = Client(sys.argv[1], timeout=120)
quota, sessions, takes = client.quota(sys.argv[2]), client._transport.state.connections.sessions, []
while not sessions.idle:
    takes.append(quota.try_take(key="k"))

import gevent.monkey  # noqa: E402

gevent.monkey.patch_all()
greenlets = [gevent.spawn(lambda: takes.extend(quota.try_take(key="k") for _ in range(20))) for _ in range(10)]
gevent.joinall(greenlets, raise_error=True)
print(json.dumps({"takes": sum(map(bool, takes)), "had_session": bool(sessions.idle)}))
