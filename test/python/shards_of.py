"""Reads a pool map and queries as JSON from standard input, and prints one shard per line. See shards.long.ts."""

import json
import sys

from leasehold.shards import PoolMap

given = json.load(sys.stdin)
pool = PoolMap.from_json(given["map"])
lines = []
for query in given["queries"]:
    shard = pool.shard_of(**query)
    workers = [f"{worker.id},{worker.zone},{worker.state},{worker.meta or ''}" for worker in shard.workers]
    lines.append(" ".join([*workers, f"version={shard.version} short={shard.short:d} uneven={shard.uneven:d}"]))
print("\n".join(lines))
