"""Warns of a replica that begins many logs, and of a cluster with so many logs that they become expensive."""

import logging
from collections import Counter

from calliope.stores.versioned import replica_of
from crdts import VersionVector
from replication.complaints import printable
from replication.core.message_fields import LOGS_MAX

FIRST_WARNING = 2_048
"""A node warns at this many logs, and at each start from then on. By then a new node needs about 50 MB to fetch a
stream with one event of each log, and that grows with the square of the logs."""

WARNING_STEP = 8_192
"""A node warns again when the logs reach a multiple of this."""

MANY_LOGS = 2_000
"""A replica that has written this many logs warns when it begins another one. Daily starts take five years."""

_log = logging.getLogger("calliope.replication")


def warn_of_new_log(replica_id: str, vector: VersionVector) -> None:
    """Log a warning if a replica that begins a new log has written many logs already."""
    count = [*map(replica_of, vector)].count(replica_id)
    if count >= MANY_LOGS:
        _log.warning(
            "replica %r has written %d logs and begins another one; each stays in the keys that it changes. "
            "Give the node a mark_file that survives restarts, and it keeps one log",
            replica_id,
            count,
        )


class LogCount:
    """Watches the number of logs in one journal."""

    def __init__(self) -> None:
        self._next_count = FIRST_WARNING

    def watch(self, vector: VersionVector) -> None:
        """Log a warning if the vector has reached the next step, and an error if peers cannot accept it."""
        count = len(vector)
        if count < self._next_count:
            return
        self._next_count = (count // WARNING_STEP + 1) * WARNING_STEP
        if count <= LOGS_MAX:
            self._next_count = min(self._next_count, LOGS_MAX + 1)
        [(writer, written)] = Counter(map(replica_of, vector)).most_common(1)
        _log.log(
            logging.WARNING if count <= LOGS_MAX else logging.ERROR,
            "this journal holds %d logs, and replication %s beyond %d. Logs cannot be removed. Replica %s has written "
            "%d of them; a node with a mark_file that survives restarts keeps one log. Each event of a replicated "
            "stream names all logs that have written to that stream, so replace long-lived streams with new ones",
            count,
            "stops" if count <= LOGS_MAX else "has stopped: peers refuse a replica",
            LOGS_MAX,
            printable(writer),
            written,
        )
