"""Takes from greenlets, with a client that was busy before gevent patched the standard library."""

import json
import sys

from leasehold import Client
from leasehold._transport import retries, session_pool

# No stall of the machine may close the sessions, as their age or an attempt's timeout would.
session_pool.BUSY_CALLS, session_pool._LIFETIME, session_pool._UPGRADE_TIMEOUT = 1, 3600, 120
send_attempt = retries.send_attempt
retries.send_attempt = lambda sending, endpoint, number, _attempt_timeout: send_attempt(sending, endpoint, number, 120)
client = Client(sys.argv[1], timeout=120)
quota, sessions, takes = client.quota(sys.argv[2]), client._transport.state.connections.sessions, []
while not sessions.idle:
    takes.append(quota.try_take(key="k"))

import gevent.monkey  # noqa: E402

gevent.monkey.patch_all()
greenlets = [gevent.spawn(lambda: takes.extend(quota.try_take(key="k") for _ in range(20))) for _ in range(10)]
gevent.joinall(greenlets, raise_error=True)
print(json.dumps({"takes": sum(map(bool, takes)), "had_session": bool(sessions.idle)}))
