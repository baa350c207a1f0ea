"""`ProgressLog`: logs how far snapshots and slow transfers are, so that a long wait does not look like a fault."""

import logging
from collections.abc import Mapping
from math import inf

from replication.complaints import printable
from replication.core.exchange.transfers import Transfer
from replication.core.snapshots.progress import SnapshotProgress

PAUSE_SECONDS = 10.0
"""The shortest time between two lines about one snapshot."""

SLOW_PAUSE_SECONDS = 30.0
"""The time between two lines about one slow transfer."""

logger = logging.getLogger("calliope.replication")


class ProgressLog:
    """Logs the beginning of a snapshot or a slow transfer, its progress from time to time, and its end."""

    def __init__(self) -> None:
        self._logged: SnapshotProgress | None = None
        self._logged_at = 0.0
        self._has_warned = False
        self._slow_at: dict[tuple[str, str], float] = {}

    def note(self, progress: SnapshotProgress | None, now: float) -> None:
        """Log the present progress if it is new and a line is due. None means that no snapshot is needed."""
        if progress is None:
            self._has_warned = False
        elif progress.obstacle and not self._has_warned:
            self._has_warned, self._logged, self._logged_at = True, progress, now
            logger.warning("this replica is %s", printable(str(progress), 300))
        if progress == self._logged or (progress and self._logged and now - self._logged_at < PAUSE_SECONDS):
            return
        self._logged, self._logged_at = progress, now
        logger.info("%s", printable(str(progress)) if progress else "this replica no longer waits for a snapshot")

    def note_slow(self, slow: Mapping[tuple[str, str], Transfer], now: float) -> None:
        """Log the slow transfers, by direction and peer, for which a line is due, and those that have ended."""
        for direction, peer in [way for way in self._slow_at if way not in slow]:
            del self._slow_at[direction, peer]
            logger.info("the slow transfer %s %s has ended, sped up or lost its connection", direction, printable(peer))
        for (direction, peer), transfer in slow.items():
            if now - self._slow_at.get((direction, peer), -inf) >= SLOW_PAUSE_SECONDS:
                self._slow_at[direction, peer] = now
                logger.info("the link %s %s is slow: %s", direction, printable(peer), transfer)
