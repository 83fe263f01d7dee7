"""A service with a lock, a leader, a standby, partitions and a job, which SIGTERM drains. See test_sigterm.py.

Arguments: MODE URL NAME FILE. All work runs until FILE exists. It prints one line for each event.
"""

import sys

MODE, URL, NAME, FILE = sys.argv[1:]
if MODE.startswith("gevent"):
    from gevent import monkey

    monkey.patch_all()

import asyncio  # noqa: E402
import logging  # noqa: E402
import multiprocessing  # noqa: E402
import os  # noqa: E402
import signal  # noqa: E402
import threading  # noqa: E402
import time  # noqa: E402

from leasehold import AsyncClient, Client  # noqa: E402
from leasehold._runtime import clock as _clock  # noqa: E402
from leasehold._runtime import core as _runtime  # noqa: E402

LEASE = {"ttl": "10m", "renew_for": "1h"}
uptime = _clock.uptime
# Once FILE exists, half of each TTL has passed, so the work can see that it is still renewed.
_clock.uptime = lambda: uptime() + 300 * os.path.exists(FILE)


def say(event):
    os.write(1, f"{event}\n".encode())


def may_end(lease):
    return os.path.exists(FILE) and lease.remaining > 500


def threads(client):
    def work(what, lease):
        say(f"{what} began")
        while not may_end(lease):
            time.sleep(0.01)
        with client.lease(f"{NAME}/inner", slots=10, ttl=600):
            say(f"{what} ended")
        return "again"

    def block():
        with client.lease(f"{NAME}/block", **LEASE) as lease:
            work("block", lease)

    def partitions():
        client.partitions(
            f"{NAME}/partitions",
            lambda partition, lease, ending: work("partition", lease),
            count=2,
            cleanup=lambda *_: say("cleanup"),
            **LEASE,
        )

    parts = {
        "block": block,
        "partitions": partitions,
        "lead": lambda: client.lead(f"{NAME}/lead", lambda lease: work("lead", lease), **LEASE),
        "standby": lambda: client.lead(f"{NAME}/standby", print),
        "job": lambda: client.run_once(f"{NAME}/job", lambda lease: work("job", lease), at_least="9m", **LEASE),
    }

    def handler(*_):
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        client.close(drain=100)
        if MODE == "exit":
            sys.exit()
        signals.append(True)

    signals = []
    signal.signal(signal.SIGTERM, handler if MODE in ("exit", "gevent") else lambda *_: client.close(drain=100))
    main = parts.pop(MODE.removeprefix("gevent ").removeprefix("fork "), None)
    for part in parts.values():
        threading.Thread(target=part, daemon=True).start()
    if main is not None:
        say("ready")
        main()
    elif MODE in ("internal lock", "application lock"):
        say("ready")
        os.read(0, 1)
        with _runtime.lock() if MODE == "internal lock" else logging.lastResort.lock:
            signal.raise_signal(signal.SIGTERM)
    elif MODE == "gevent":
        say("ready")
        while not signals:
            time.sleep(0.05)
    else:
        say("ready")
        while not client._transport.activity.draining:
            time.sleep(0.05)


async def tasks(client):
    async def work(what, lease):
        say(f"{what} began")
        while not may_end(lease):
            await asyncio.sleep(0.01)
        async with client.lease(f"{NAME}/inner", slots=10, ttl=600):
            say(f"{what} ended")
        return "again"

    async def block():
        async with client.lease(f"{NAME}/block", **LEASE) as lease:
            await work("block", lease)

    parts = [
        block(),
        client.partitions(
            f"{NAME}/partitions",
            lambda partition, lease, ending: work("partition", lease),
            count=2,
            cleanup=lambda *_: say("cleanup"),
            **LEASE,
        ),
        client.lead(f"{NAME}/lead", lambda lease: work("lead", lease), **LEASE),
        client.run_once(f"{NAME}/job", lambda lease: work("job", lease), at_least="9m", **LEASE),
    ]
    async with client:
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGTERM, lambda: asyncio.create_task(client.close(drain=100)))
        running = [asyncio.create_task(part) for part in parts]
        say("ready")
        await client.lead(f"{NAME}/standby", print)  # It returns first, so only `async with` waits for the others.
    for task in running:
        task.result()


if MODE == "asyncio":
    asyncio.run(tasks(AsyncClient(URL, timeout=100)))
elif MODE.startswith("fork"):
    with Client(URL, timeout=100) as inherited, inherited.lease(f"{NAME}/parent", **LEASE) as parent:
        child = multiprocessing.get_context("fork").Process(target=threads, args=[inherited])
        signal.signal(signal.SIGTERM, lambda *_: child.terminate())
        child.start()
        child.join()
        parent.renew()
    sys.exit(child.exitcode)
elif MODE == "with":
    with Client(URL, timeout=100) as client:
        threads(client)
    os._exit(0)
else:
    threads(Client(URL, timeout=100))
