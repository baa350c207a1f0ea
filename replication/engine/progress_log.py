"""`ProgressLog`: logs how far a snapshot is, so that an operator can tell a long wait from a fault."""

import logging

from replication.complaints import printable
from replication.core.snapshots.progress import SnapshotProgress

PAUSE_SECONDS = 10.0
"""The shortest time between two lines about one snapshot."""

logger = logging.getLogger("calliope.replication")


class ProgressLog:
    """Logs the beginning of a snapshot, its progress from time to time, and its end."""

    def __init__(self) -> None:
        self._logged: SnapshotProgress | None = None
        self._logged_at = 0.0

    def note(self, progress: SnapshotProgress | None, now: float) -> None:
        """Log the present progress if it is new and a line is due. None means that no snapshot is needed."""
        if progress == self._logged or (progress and self._logged and now - self._logged_at < PAUSE_SECONDS):
            return
        self._logged, self._logged_at = progress, now
        logger.info("%s", printable(str(progress)) if progress else "this replica no longer waits for a snapshot")
