"""Shuffle sharding: computes a tenant's workers from the map of a stateless pool, without I/O.

Every client and server must get the same shard, so each step is exact. protocol/vectors/README.md
specifies them, and protocol/vectors/shards.json has the expected results.
"""

import functools
import itertools
import re
import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from ._config.plain import plain

_U32 = 0xFFFFFFFF
_KNOTS = 4096
_TENANT_BYTES_MAX = 255
SIZE_MAX = 64
_LAYER = re.compile(r"(?=.{1,255}\Z)(?!(.*/)?\.\.?(/|\Z))[\w.:@-]+(/[\w.:@-]+)*", re.ASCII)
# A worker that is down may only be cut off from the cluster, whereas a cordon is deliberate.
_RANKS = {"up": 0, "down": 1, "cordoned": 2}


@dataclass(frozen=True)
class ShardWorker:
    """A worker of a shard."""

    id: str
    """The ID with which it joined."""
    zone: str
    """Its failure domain."""
    state: Literal["up", "down", "cordoned"]
    """It is "down" if it has not checked in within its TTL, and "cordoned" if an operator has stopped its requests."""
    meta: str | None
    """What it published when it joined, such as its address."""


@dataclass(frozen=True)
class Shard:
    """A tenant's subset of a pool."""

    workers: tuple[ShardWorker, ...]
    """The tenant's workers: first those that are up, then down, then cordoned."""
    version: int
    """The version of the map."""
    short: bool
    """The shard has fewer workers than its size."""
    uneven: bool
    """Its numbers of workers per zone differ by more than one."""


class PoolMap:
    """One state of a stateless pool. Immutable, so threads may share it."""

    def __init__(self, body: Mapping[str, Any]) -> None:
        policy, rows = body["policy"], body["workers"]
        self.name: str = body["name"]
        self.epoch: int = body["epoch"]
        self.version: int = body["version"]
        if policy["class"] != "stateless":
            raise ValueError(f"pool {self.name} is {policy['class']}: only the cluster knows its shards")
        self._size: int = policy["shardSize"]
        self._replacements: int = policy["replacementsMax"]
        self._sizes: dict[str, int] = {row["tenant"]: row["size"] for row in body.get("sizes", ())}
        # None is a tombstone: it is dealt like a worker, and then dropped.
        self._workers = [None if row["state"] == "forgotten" else _worker_of(row) for row in rows]
        self._serving = len(rows) - self._workers.count(None)
        self._zones = sorted({row["zone"] for row in rows}, key=lambda zone: zone.encode("utf-16-be"))
        self._by_zone = [[i for i, row in enumerate(rows) if row["zone"] == zone] for zone in self._zones]
        self._scorer = _Scorer([(row["id"], row["weight"]) for row in rows] + [(zone, 1) for zone in self._zones])

    @classmethod
    def from_json(cls, body: Mapping[str, Any]) -> PoolMap:
        """Reads the parsed body of `GET /v1/pools/{name}/map`. Raises ValueError if the pool is isolated."""
        return cls(body)

    def shard_of(self, tenant: str, *, size: int | None = None, layer: str = "") -> Shard:
        """Computes the tenant's shard. Raises ValueError if an argument is invalid.

        `size` overrides the tenant's stored size and the pool's. Shards of different `layer`s are independent.
        """
        tenant, size, layer = plain(tenant), plain(size), plain(layer)
        _check(tenant, size, layer)
        size = size or self._sizes.get(tenant) or self._size
        reach = size + self._replacements
        dealt = [worker for i in self._deal(tenant, layer, reach) if (worker := self._workers[i])]
        members = targets = dealt[:size]
        if 2 * reach <= self._serving and not any(worker.state == "up" for worker in members):
            targets = [worker for worker in dealt[size:] if worker.state == "up"] or members
        zones = [worker.zone for worker in members]
        counts = [zones.count(zone) for zone in self._zones] or [0]
        workers = tuple(sorted(targets, key=lambda worker: _RANKS[worker.state]))
        return Shard(workers, self.version, short=len(members) < size, uneven=max(counts) - min(counts) > 1)

    def _deal(self, tenant: str, layer: str, count: int) -> list[int]:
        """Takes the best remaining worker of each zone in turn. The sorts are stable, which breaks ties."""
        scores = self._scorer.scores(tenant, layer)
        zone_scores = scores[len(self._workers) :]
        order = sorted(range(len(zone_scores)), key=zone_scores.__getitem__)
        hands = [sorted(self._by_zone[zone], key=scores.__getitem__) for zone in order]
        turns = (i for turn in itertools.zip_longest(*hands) for i in turn if i is not None)
        return list(itertools.islice(turns, count))


def _worker_of(row: Mapping[str, Any]) -> ShardWorker:
    meta = row.get("meta") or None  # The Go client's file has "" for none.
    return ShardWorker(row["id"], row["zone"], "cordoned" if row.get("cordoned") else row["state"], meta)


def _check(tenant: object, size: object, layer: object) -> None:
    # Encoding a lone surrogate raises UnicodeEncodeError, which is a ValueError.
    if not isinstance(tenant, str) or not 1 <= len(tenant.encode()) <= _TENANT_BYTES_MAX:
        raise ValueError(f"tenant must be a string of 1 to {_TENANT_BYTES_MAX} bytes of UTF-8, not {tenant!r:.80}")
    if size is not None and (type(size) is not int or not 1 <= size <= SIZE_MAX):
        raise ValueError(f"size must be an integer from 1 to {SIZE_MAX}, not {size!r}")
    if not isinstance(layer, str) or (layer and not _LAYER.fullmatch(layer)):
        raise ValueError(f"layer must be a name of up to 255 bytes of A-Z a-z 0-9 . _ : @ / -, not {layer!r:.80}")


class _Scorer:
    """Weighted rendezvous hashing of a fixed list of names.

    One big integer holds a 64-bit field per name, so that each arithmetic step covers all names at once.
    A product of two 32-bit numbers fits in a field, and masking keeps the fields apart.
    """

    def __init__(self, names: Sequence[tuple[str, int]]) -> None:
        self._fields = struct.Struct(f"<{len(names)}Q")
        self._weights = [weight for _, weight in names]
        hashes = [_hash(name) for name, _ in names]
        self._a = self._pack([a for a, _ in hashes])
        self._b = self._pack([b for _, b in hashes])
        self._ones = self._pack([1] * len(names))

    def _pack(self, values: Sequence[int]) -> int:
        return int.from_bytes(self._fields.pack(*values), "little")

    def scores(self, tenant: str, layer: str) -> list[float]:
        """The score of each name for this tenant. The lowest ranks first."""
        (tenant_a, tenant_b), (layer_a, layer_b) = _hash(tenant), _hash(layer)
        ones, table = self._ones, _log_table()
        mask = _U32 * ones
        a = _mix((tenant_a ^ layer_a) * ones ^ self._a, mask)
        high = _mix((((tenant_b ^ layer_b) * ones ^ self._b) + a) & mask, mask)
        low = (a * 0x9E3779B1 ^ high) & 0xFFFFF000 * ones
        draws = self._fields.unpack((high << 20 | low >> 12).to_bytes(self._fields.size, "little"))
        # Of a draw's 52 bits, the first 12 select a knot and the rest interpolate to the next.
        return [
            (table[(i := draw >> 40)] + (draw & 0xFFFFFFFFFF) * 2.0**-40 * (table[i + 1] - table[i])) / weight
            for draw, weight in zip(draws, self._weights, strict=True)
        ]


def _hash(text: str) -> tuple[int, int]:
    """Hashes the UTF-16 code units of `text`, not its code points or its UTF-8 bytes."""
    data = text.encode("utf-16-le")
    a, b = 0x811C9DC5, 0x2545F491
    for (unit,) in struct.iter_unpack("<H", data):
        a = (a ^ unit) * 0x01000193 & _U32
        b = ((b ^ unit) * 0x5BD1E995 + (a >> 15)) & _U32
    return _mix(a ^ len(data) // 2), _mix(b ^ a)


def _mix(h: int, mask: int = _U32) -> int:
    """The MurmurHash3 finalizer (Appleby), applied to each 32-bit field of `mask`."""
    h = ((h ^ h >> 16) & mask) * 0x85EBCA6B & mask
    h = ((h ^ h >> 13) & mask) * 0xC2B2AE35 & mask
    return (h ^ h >> 16) & mask


@functools.cache
def _log_table() -> tuple[float, ...]:
    """Interpolation table of -log2(1 - i / 4096). The last entry is a finite substitute for infinity."""
    return (*(12 - _log2(_KNOTS - i) for i in range(_KNOTS)), 14.0)


def _log2(integer: int) -> float:
    """Computes 43 fractional bits by repeated squaring. math.log2 rounds differently, and depends on the platform."""
    whole = integer.bit_length() - 1
    x, result, bit = integer / (1 << whole), float(whole), 1.0
    for _ in range(43):
        x *= x
        bit /= 2
        if x >= 2:
            x /= 2
            result += bit
    return result
