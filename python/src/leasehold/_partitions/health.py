"""When a worker on which nothing succeeds leaves its group, and when it returns. It is pure; callers hold the lock.

A worker cannot tell whether it or its partitions are at fault, so it leaves for one turn: long enough for others to try
them. If the partition fails there too, it returns, and that does not count against it. Otherwise it stays out for a
backoff that grows until a round succeeds on it.
"""

from __future__ import annotations

from dataclasses import dataclass

from .._outcomes import Cause, Recorded
from .backoffs import error_backoff

_ABSENCE = (0.0, 15.0, 60.0, 120.0)  # By the number of earlier absences that counted against the worker.
_HANGING_ABSENCE = 60.0  # The shortest while its calls still hang, since each return would add more.


@dataclass(frozen=True)
class FailedTenure:
    """A tenure that its failures have ended."""

    partition: int
    token: int
    failures: int
    """The partition's consecutive failures, under any owner."""
    was_healthy: bool
    """Whether all of them were in this tenure."""
    cause: Cause


@dataclass
class Absence:
    tenure: FailedTenure
    since: float
    turn_end: float


class Health:
    def __init__(self) -> None:
        self.absence: Absence | None = None
        """None while the worker belongs in the group."""
        self._failed: FailedTenure | None = None  # The latest since a round last succeeded.
        self._strikes = 0
        # For each partition whose latest tenure here failed, its consecutive failures and when it may run again.
        self._partitions: dict[int, tuple[int, float]] = {}

    @property
    def has_failed(self) -> bool:
        """Whether a tenure has failed since a round last succeeded."""
        return self._failed is not None

    def has_failed_here(self, partition: int) -> bool:
        return partition in self._partitions and self._partitions[partition][0] > 0

    def own_record(self, partition: int, now: float) -> Recorded:
        """The partition's state by this worker's own failures, for a cluster that keeps no record."""
        failures, backoff_end = self._partitions.get(partition, (0, now))
        return Recorded(failures, max(0.0, backoff_end - now))

    def succeeded(self, partition: int) -> None:
        self._failed, self._strikes = None, 0
        self.forget(partition)

    def forget(self, partition: int) -> None:
        """The partition has succeeded, here or elsewhere."""
        self._partitions.pop(partition, None)

    def failed(self, tenure: FailedTenure, now: float) -> None:
        self._failed = tenure
        self._partitions[tenure.partition] = (tenure.failures, now + error_backoff(tenure.failures))

    def leave(self, now: float, turn: float) -> tuple[Cause, int]:
        """Starts an absence. Returns its cause, and how many in a row are the worker's fault, or 0 if unknown."""
        failed, self._failed = self._failed, None
        assert failed is not None
        self.absence = Absence(failed, now, now + self.own_record(failed.partition, now).backoff + turn)
        return failed.cause, self._strikes + 1 if self._strikes > 0 and failed.was_healthy else 0

    def poll(
        self,
        now: float,
        *,
        turn: float,
        holds_partitions: bool,
        has_hanging_calls: bool,
        is_group_empty: bool,
        failed_token: int,
    ) -> None:
        """Ends the absence if it is time.

        Args:
            turn: How long the other workers take to acquire a free partition and run it.
            failed_token: If the latest round of the absence's partition failed, its fencing token; otherwise 0.
        """
        if (absence := self.absence) is None:
            return
        if holds_partitions:
            absence.turn_end = max(absence.turn_end, now + turn)
        if now < absence.turn_end and not is_group_empty:
            return
        if not is_group_empty and failed_token <= absence.tenure.token:
            length = max(_ABSENCE[min(self._strikes, len(_ABSENCE) - 1)], _HANGING_ABSENCE if has_hanging_calls else 0)
            if now < absence.since + length:
                return
            self._strikes += 1
        self.end_absence()

    def end_absence(self) -> None:
        self.absence = self._failed = None
