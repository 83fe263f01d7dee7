"""The shard function, against the vectors that the Node client also passes."""

import hashlib
import json
import struct
import unittest
from pathlib import Path
from typing import Any

from leasehold import shards
from leasehold.shards import PoolMap

VECTORS = json.loads((Path(__file__).parents[2] / "protocol/vectors/shards.json").read_text(encoding="utf-8"))
BODY: dict[str, Any] = VECTORS["pools"][0]["map"]


class ShardTest(unittest.TestCase):
    def test_hashes(self) -> None:
        for case in VECTORS["hashes"]:
            self.assertEqual(shards._hash(case["text"]), (case["a"], case["b"]), case)

    def test_logarithm_table(self) -> None:
        table, expected = shards._log_table(), VECTORS["table"]
        for entry in expected["entries"]:
            self.assertEqual(table[entry["index"]], entry["value"], entry)
        self.assertEqual(hashlib.sha256(struct.pack(">4097d", *table)).hexdigest(), expected["sha256"])

    def test_scores_are_exact_wherever_the_name_is_in_the_list(self) -> None:
        cases = VECTORS["scores"]
        scorer = shards._Scorer([(case["name"], 1) for case in cases])
        for i, case in enumerate(cases):
            self.assertEqual(scorer.scores(case["tenant"], case["layer"])[i], case["score"], case)

    def test_shards(self) -> None:
        for pool in VECTORS["pools"]:
            pool_map = PoolMap.from_json(pool["map"])
            for case in pool["shards"]:
                with self.subTest(pool["name"], case=case):
                    shard = pool_map.shard_of(case["tenant"], size=case.get("size"), layer=case.get("layer", ""))
                    self.assertEqual([worker.id for worker in shard.workers], case["workers"])
                    self.assertEqual((shard.short, shard.uneven), (case["short"], case["uneven"]))

    def test_workers_carry_their_state_and_meta(self) -> None:
        rows = [
            {"id": "a", "zone": "z", "weight": 1, "state": "down", "cordoned": True, "meta": None},
            {"id": "b", "zone": "z", "weight": 1, "state": "down", "cordoned": False, "meta": None},
            {"id": "c", "zone": "z", "weight": 1, "state": "up", "cordoned": False, "meta": "10.0.0.3:80"},
        ]
        shard = PoolMap.from_json({**BODY, "workers": rows}).shard_of("acme", size=3)
        self.assertEqual(
            [(worker.id, worker.zone, worker.state, worker.meta) for worker in shard.workers],
            [("c", "z", "up", "10.0.0.3:80"), ("b", "z", "down", None), ("a", "z", "cordoned", None)],
        )
        self.assertEqual(shard.version, BODY["version"])

    def test_pool_without_workers_gives_an_empty_short_shard(self) -> None:
        shard = PoolMap.from_json({**BODY, "workers": []}).shard_of("acme")
        self.assertEqual((shard.workers, shard.short, shard.uneven), ((), True, False))

    def test_isolated_pool_is_rejected(self) -> None:
        with self.assertRaisesRegex(ValueError, "is isolated"):
            PoolMap.from_json({**BODY, "policy": {**BODY["policy"], "class": "isolated"}})

    def test_invalid_arguments_are_rejected(self) -> None:
        pool_map = PoolMap.from_json(BODY)
        pool_map.shard_of("é" * 127 + "x", size=64, layer="a.b/" + "c" * 251)
        invalid: dict[str, list[Any]] = {
            "tenant": ["", "é" * 128, "\ud83d", b"acme", 7],
            "size": [0, 65, 2.0, True],
            "layer": ["é", "a b", "a\n", "a//b", "/a", "a/..", "./a", "a" * 256, None],
        }
        for field, values in invalid.items():
            for value in values:
                with self.subTest(field, value=value), self.assertRaises(ValueError):
                    pool_map.shard_of(**{"tenant": "acme", field: value})
