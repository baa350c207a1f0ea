"""`Authorship`: the log to which one process adds the entries that it writes to a journal.

* In a journal that no node has ever opened, all processes share one log.
* The node writes the journal's current log, and raises its mark before each commit (`replication/restarts/`).
* Any other process is a *guest*. It cannot raise the node's mark, so it writes a log of its own. When it closes the
  journal, it leaves a mark in memory. A later guest continues that log if it can take the mark. So a machine needs only
  as many logs as it has guests at the same time.
"""

from collections.abc import Callable

from calliope.stores.replica import memory_marks
from calliope.stores.replica.log_state import LogState, is_node_log, new_log_id
from calliope.stores.versioned import replica_of

_ANY_JOURNAL = "guest"
"""A guest's mark names no journal. If a copy of the journal takes it, the original begins a new log."""


class Authorship:
    """Chooses the log of one open store. Only the thread that commits uses it, until the store is closed.

    Attributes:
        raise_mark: set if this process runs the node; see `Store.begin_node`.
    """

    def __init__(self) -> None:
        self.raise_mark: Callable[[str, int], None] | None = None
        self._guest_log_id = ""
        self._number = 0
        self._begun_log_id, self._began_after = "", 0

    def is_guest(self, state: LogState) -> bool:
        """Return whether the journal belongs to a node that this process does not run."""
        return self.raise_mark is None and is_node_log(state.log_id)

    def log_id(self, state: LogState) -> str:
        """Return the log for the next events of this process. The journal must have a current log."""
        if not self.is_guest(state):
            return state.log_id
        replica_id = replica_of(state.log_id)
        if replica_of(self._guest_log_id) != replica_id:
            self._guest_log_id = _continued(state, replica_id) or new_log_id(replica_id)
            self._number = state.vector[self._guest_log_id]
        return self._guest_log_id

    def begins_after(self, log_id: str, number: int) -> bool:
        """Return whether the entry after this one is the first that the node writes to a log, also at a second try."""
        if self._begun_log_id != log_id:
            self._begun_log_id, self._began_after = log_id, number
        return self.raise_mark is not None and self._began_after == number

    def note(self, log_id: str, number: int) -> None:
        """Note an entry before its commit.

        Raises:
            OSError: an earlier mark may still count, so the entry must not be committed.
        """
        if log_id == self._guest_log_id:
            self._number = max(self._number, number)
        elif self.raise_mark is not None:
            self.raise_mark(log_id, number)

    def leave(self) -> None:
        """End the log of a guest, because the journal may have lost entries of it."""
        self._guest_log_id = ""

    def leave_unless_in(self, state: LogState) -> None:
        """End the log of a guest if the journal lacks its last entry. The node may have sent that before a loss."""
        if state.vector[self._guest_log_id] < self._number:
            self.leave()

    def close(self) -> None:
        """Leave the mark of a guest for the next one. No commit may follow."""
        if self._guest_log_id and self._number:
            memory_marks.put(memory_marks.mark_of(_ANY_JOURNAL, self._guest_log_id, self._number))
        self.leave()


def _continued(state: LogState, replica_id: str) -> str:
    """Return a log whose mark this process has taken; empty if the journal reaches no guest's mark."""
    for log_id, number in state.vector.items():
        if replica_of(log_id) == replica_id and memory_marks.claim(memory_marks.mark_of(_ANY_JOURNAL, log_id, number)):
            return log_id
    return ""
