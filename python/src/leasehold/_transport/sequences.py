"""Identifies acquires, so that the cluster executes each once and can forget it as soon as it has been answered.

The cluster keeps the record of an Idempotency-Key for 10 minutes. A sequence is a random ID whose requests are
numbered: each one acknowledges the one before, so a sequence occupies two records however often it is used. A call has
a sequence to itself, and so a long wait holds back nothing.

Invariants: no ID and number is issued twice, and a sequence continues only after its request can need no cancel.
Whatever goes wrong, such as an interruption or a failed cancel, the sequence is simply never used again.
"""

from __future__ import annotations

import math
import os
import time
import uuid
from collections import deque
from collections.abc import Hashable

from .._config.checks import log
from .._runtime.core import lock
from ..errors import LeaseholdError
from .call import Reply

_FORMAT_MIN = 6
_IDLE_MAX = 60.0  # Copies of a process that are restored from one snapshot must not continue the same sequence.
_CLUSTERS_MAX = 256


class Sequences:
    """Shared by the clients of one process that have the same endpoints, because a client may last for one lock."""

    def __init__(self) -> None:
        self.supported = False
        """Whether the last response to an acquire announced the format that has sequences."""
        self.cluster_id: str | None = None
        """The cluster that sent it, if known."""
        self.filtered = False
        """Whether a proxy removes the header."""
        self.idle: deque[tuple[str, int, float]] = deque()
        """Each ID, its next number, and the `time.time()` of its last use. The most recent is last."""
        self.no_estimates_until = -math.inf
        """Until this `time.monotonic()`, the members are assumed to reject estimates. See `TakeRequest`."""

    def take(self) -> tuple[str, int]:
        with lock():
            while self.idle and abs(time.time() - self.idle[0][2]) > _IDLE_MAX:
                self.idle.popleft()
            return self.idle.pop()[:2] if self.idle else (uuid.uuid4().hex, 1)


_shared: dict[Hashable, Sequences] = {}
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_shared.clear)


def sequences_of(cluster: Hashable) -> Sequences:
    key = os.getpid(), cluster  # A fork from C may skip the hook above.
    with lock():
        sequences = _shared.pop(key) if key in _shared else Sequences()
        _shared[key] = sequences
        if len(_shared) > _CLUSTERS_MAX:
            del _shared[next(iter(_shared))]
        return sequences


class RequestId:
    """The identity of one acquire. All its attempts and its cancel send the same `headers`."""

    def __init__(self, sequences: Sequences, cluster_id: str | None) -> None:
        """`cluster_id` is the cluster that the client is bound to, if it has learned one."""
        self._sequences, self._sequence = sequences, None
        self._assumed_cluster: str | None = None
        self._announced = False
        with lock():
            if not sequences.supported or sequences.filtered or cluster_id not in (None, sequences.cluster_id):
                self.headers = {"Idempotency-Key": uuid.uuid4().hex}
                return
            self._sequence = name, number = sequences.take()
            # This key is valid only beside its sequence. So if the member is old, or a proxy removes the sequence, the
            # acquire is rejected instead of being executed without an identity.
            sequence = f"{name}:{number}:{number}"
            self.headers = {"Leasehold-Sequence": sequence, "Idempotency-Key": f"sequence {sequence}"}
            if cluster_id is None and sequences.cluster_id is not None:
                # Another client saw the format, and the endpoints may have changed hands since.
                self._assumed_cluster = self.headers["Leasehold-Cluster-Id"] = sequences.cluster_id

    def learn(self, reply: Reply, cluster_id: str | None) -> None:
        """Notes the format that the response announces. A rejection of the credential announces none."""
        if reply.status not in (401, 403):
            announced = reply.headers.get("leasehold-format", "")[:9]
            with lock():
                self._announced = self._sequences.supported = announced.isdecimal() and int(announced) >= _FORMAT_MIN
                self._sequences.cluster_id = cluster_id or self._assumed_cluster

    def was_refused(self, error: BaseException) -> bool:
        """Whether the cluster did not accept the sequence. If so, the next request will have a key."""
        if not isinstance(error, LeaseholdError) or "Leasehold-Sequence" not in self.headers:
            return False
        header = error._facts.get("header")
        unseen = error.code == "INVALID_ARGUMENT" and header == "Idempotency-Key"
        if unseen and self._announced and not self._sequences.filtered:
            self._sequences.filtered = True
            log.warning("a proxy removes the Leasehold-Sequence header; forward it, or the rate of locks is limited")
        refused = (
            unseen
            or (error.code == "WRONG_CLUSTER" and self._assumed_cluster is not None)
            or (error.code == "UPGRADE_PENDING" and header == "Leasehold-Sequence")
        )
        if refused:
            self._sequences.supported = False
        return refused

    def acknowledge(self) -> None:
        """Lets the next call continue the sequence, after which this request can no longer be canceled. Idempotent."""
        with lock():
            sequence, self._sequence = self._sequence, None
            if sequence is not None:
                self._sequences.idle.append((sequence[0], sequence[1] + 1, time.time()))
