"""Runs a leader, a standby and a partition worker in daemon threads, and exits normally when its input ends."""

import atexit
import os
import sys
import threading
import time
from functools import partial

mode, url, name = sys.argv[1:]
stop, threads = threading.Event(), []


@atexit.register  # Before the import, so that it runs after the package's handler.
def last_handler():
    if mode == "join":
        stop.set()
        for thread in threads:
            thread.join()
    with client.lease(f"{name}/last", ttl=600):
        emit("the client is open")


import leasehold._leases.process_exit  # noqa: E402

if mode == "idle":
    leasehold._leases.process_exit.CLEANUP_TIMEOUT = 600  # No stall of the machine ends the wait.
client = leasehold.Client(url, timeout=60)


def emit(event):
    os.write(1, f"{event}\n".encode())


def work(kind, *_):
    emit(kind)
    time.sleep(600 if mode == "hung" else 0.05)
    return "again"


def start(loop, suffix, **options):
    def run():
        loop(f"{name}/{suffix}", partial(work, suffix), ttl=600, stop=stop if mode == "join" else None, **options)
        emit("returned")

    threads.append(threading.Thread(target=run, daemon=True))
    threads[-1].start()


start(client.lead, "lead")
start(client.lead, "standby")
start(client.partitions, "partitions", count=1, cleanup=lambda *_: emit("cleanup"))
sys.stdin.read()
