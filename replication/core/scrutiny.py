"""Checks what peers send against what is known. A false claim closes the connection and changes nothing here."""

from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication.core.effects import Effects, Refuse
from replication.core.holdings import Holdings
from replication.core.identity.own_log import OwnLog
from replication.core.links.link import Link
from replication.core.members.members import Members


class Scrutiny:
    """Checks entries and claims of peers.

    Args:
        own_log: the log that we write.
        holdings: what this journal holds.
        members: what the other replicas are known to hold.
    """

    def __init__(self, own_log: OwnLog, holdings: Holdings, members: Members) -> None:
        self._members = members
        self._own_log = own_log
        self._holdings = holdings

    def is_possible(self, vector: VersionVector) -> bool:
        """Return whether any replica may hold a vector: no replica can hold what we have not written yet."""
        return self._own_log.was_written(vector)

    def believes(self, link: Link, vector: VersionVector, effects: Effects, *, is_firm: bool = False) -> bool:
        """Return whether a peer's claim may be true; refuse the peer if it claims an entry that we never wrote.

        The peer may know more of our log than we do, if our mark was rolled back. If `OwnLog.leave` believes that, this
        replica begins a new log and the claim is accepted.

        For a log that this run has begun, only a claim that `is_firm` is believed: one that comes with checksums, or
        with our own removal. A refused peer that is right sends such a claim when it connects again.
        """
        if self._own_log.was_written(vector):
            return True
        if self._own_log.leave(link.peer, vector, self._confirmed_by(link.peer), effects, is_firm=is_firm):
            return True
        reason = f"claims that {self._own_log.log_id} has a number that was never written"
        effects.refuse.append(Refuse(link.peer, reason))
        return False

    def _confirmed_by(self, peer: str) -> int:
        """Return how much of our log a peer has reported to hold, in this run or an earlier one."""
        members, log_id = self._members, self._own_log.log_id
        earlier = members.counted().get(peer)
        return max(members.get(peer).vector[log_id] if peer in members else 0, earlier.vector[log_id] if earlier else 0)

    def problem(self, entry: LogEntry) -> str:
        """Return what is wrong with an entry, alone or compared with what we know; empty if nothing is."""
        log_id, number = entry.log_id, entry.number
        if not entry.is_whole:
            return f"sent {log_id}:{number} with a wrong checksum"
        if log_id == self._own_log.log_id and number > self._holdings.promised(log_id):
            return f"sent {log_id}:{number}, which was never written here"
        return ""
