"""A Python process that contends for leases: the twin of contender.child.ts, with one thread per lease."""

import itertools
import json
import os
import signal
import sys
import threading
import time
from typing import Any

PAUSE = 0.02
config = json.loads(sys.argv[1])
monotonic_ns = time.monotonic_ns

if config["wrongClock"]:
    # The bug to catch: a client that measures validity on a clock that stops while the process is suspended.
    time.monotonic = time.time = time.process_time
    time.clock_gettime = lambda _: time.process_time()

from leasehold import Client, Lease, LeaseholdError  # noqa: E402

client = Client(config["endpoints"], name=config["holder"])
suspend, stop = threading.Event(), threading.Event()


def now_ms() -> float:
    return monotonic_ns() // 1000 / 1000


def report(f: str, about: Lease | str, from_ms: float, to_ms: float, outcome: str = "ok") -> None:
    fields = {"key": about} if isinstance(about, str) else {"key": about.name, "token": about.token, "slot": about.slot}
    # One short write to a pipe is atomic, so the threads' lines do not mix.
    os.write(1, json.dumps({"f": f, **fields, "fromMs": from_ms, "toMs": to_ms, "outcome": outcome}).encode() + b"\n")


def outcome_of(error: LeaseholdError) -> str:
    if error.code == "INVALID_ARGUMENT":
        raise error
    return "held" if error.code == "LEASE_HELD" else "unknown"


def call(f: str, lease: Lease) -> None:
    from_ms = now_ms()
    try:
        outcome = "unknown" if getattr(lease, f)() is False else "ok"
    except LeaseholdError as error:
        outcome = outcome_of(error)
    report(f, lease, from_ms, now_ms(), outcome)
    check(lease)


def check(lease: Lease) -> bool:
    from_ms = now_ms()
    left = lease.remaining
    if left > 0:
        report("valid", lease, from_ms, from_ms + 1000 * left)
    return left > 0


def contend(key: str, wait_ms: int, slots: int) -> None:
    from_ms = now_ms()
    try:
        lease = client.acquire(key, ttl=config["ttlMs"] / 1000, wait=wait_ms / 1000, slots=slots)
    except LeaseholdError as error:
        report("acquire", key, from_ms, now_ms(), outcome_of(error))
        return
    report("acquire", lease, from_ms, now_ms())
    if check(lease) and suspend.is_set() and key == "queue":
        suspend.clear()
        report("suspend", lease, from_ms, now_ms())
        # Directed at this thread, so that it stops before it continues. The whole process stops with it.
        signal.raise_signal(signal.SIGSTOP)
        check(lease)
    time.sleep(PAUSE)
    if check(lease):
        call("renew", lease)
    call("release", lease)


def loop(terms: dict[str, Any]) -> None:
    for turn in itertools.count():
        contend(terms["key"], terms["waitMs"], terms["slots"])
        if stop.wait(PAUSE * (1 + turn % 4)):
            return


def crash(args: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(args)
    os._exit(1)


threading.excepthook = crash
threads = [threading.Thread(target=loop, args=(terms,)) for terms in config["leases"]]
for thread in threads:
    thread.start()
for _ in sys.stdin:
    suspend.set()
stop.set()
for thread in threads:
    thread.join()
client.close()
