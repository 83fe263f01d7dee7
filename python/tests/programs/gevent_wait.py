"""Calls `gevent.wait()` while the release of a lease is being repeated in the background."""

from gevent import monkey

monkey.patch_all()

import json  # noqa: E402

import gevent  # noqa: E402

from leasehold._transport.call import Call  # noqa: E402
from leasehold._transport.cleanups import Cleanups  # noqa: E402

attempts = []
Cleanups().add(Call("DELETE", ""), 5, lambda call: bool(attempts.append(call)))
gevent.sleep(0.01)
print(json.dumps({"returned": gevent.wait(timeout=60), "was_repeated": bool(attempts)}))
