"""Takes short locks from many threads until stdin closes. Prints the totals as JSON for each line of stdin."""

import json
import os
import sys
import threading

from leasehold import Client

url, credential, threads = sys.argv[1], sys.argv[2], int(sys.argv[3])
client = Client(url, credential=credential)
locks = [0] * threads
errors: list[str] = []
stop = threading.Event()


def work(worker: int) -> None:
    while not stop.is_set() and len(errors) < 100:
        try:
            # Every name is used once, and every other acquire is prepared to wait.
            with client.lease(f"billing/{os.getpid()}/{worker}/{locks[worker]}", ttl=60, wait=worker % 2 * 30):
                pass
            locks[worker] += 1
        except Exception as error:
            errors.append(repr(error))


def report() -> None:
    print(json.dumps({"locks": sum(locks), "errors": errors}), flush=True)


workers = [threading.Thread(target=work, args=(worker,)) for worker in range(threads)]
for thread in workers:
    thread.start()
for _ in sys.stdin:
    report()
stop.set()
for thread in workers:
    thread.join()
client.close()
report()
