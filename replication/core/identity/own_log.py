"""The log that this replica writes. The shell chooses it at the start, by its mark (`replication/restarts/`).

A mark that was rolled back lets a log continue although peers hold more of it. The replica leaves that log as soon as a
peer says so. If it has not written yet, no harm is done. Otherwise the log has forked, and the replicas report that.
"""

from crdts import VersionVector
from replication.core.effects import Effects, UseLog
from replication.core.holdings import Holdings


class OwnLog:
    """Knows which log this replica writes.

    Args:
        log_id: the log that a mark lets continue; empty if there is none.
        fresh_log_id: a log id that was never used.
        holdings: what this journal holds.

    Attributes:
        log_id: the log that numbers what is written here.
    """

    def __init__(self, log_id: str, fresh_log_id: str, holdings: Holdings) -> None:
        self.log_id = log_id or fresh_log_id
        self._fresh_log_id = fresh_log_id
        self._holdings = holdings

    def start(self, effects: Effects) -> None:
        """Store which log is written."""
        effects.persist.append(UseLog(self.log_id))

    def leave(self, effects: Effects) -> bool:
        """Switch to the fresh log because a peer knows more of the old one; return whether that was possible.

        If the fresh log is in use already, the peer is wrong.
        """
        if self.log_id == self._fresh_log_id:
            return False
        self.log_id = self._fresh_log_id
        self.start(effects)
        return True

    def was_written(self, vector: VersionVector) -> bool:
        """Return whether we have written everything that a vector claims of the log that we write."""
        return vector[self.log_id] <= self._holdings.promised(self.log_id)
