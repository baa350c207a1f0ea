"""`Holders`: which entries the other members hold. Rules spare the rest, and the log keeps it for a while."""

from calliope.runtime.system import monotonic
from calliope.stores.replica_store import ReplicaStore
from calliope.stores.versioned import replica_of
from crdts import VersionVector
from replication.core.replica import MemberReport, ReplicaCore


class Holders:
    """Asks the protocol what the members hold. An address in `peers` that has never answered holds nothing.

    Args:
        core: knows the members.
        store: the journal.
    """

    def __init__(self, core: ReplicaCore, store: ReplicaStore) -> None:
        self._core, self._store = core, store

    def as_needed(self, needs: str) -> VersionVector:
        """Return the entries that a rule may delete: those that "all" members hold, or that "another" one holds too.

        "All" is the stable version: this replica then also has every write that was concurrent to these entries.
        """
        held, others, stable = self._store.vector, self._others(), self._core.stable
        if not others and not self._core.is_somebody_unknown:
            return held
        if needs == "all":
            return stable
        names = {member.replica_id for member in others}  # each has its own logs, also if it was not heard in this run
        shared = stable.merge(VersionVector({log: number for log, number in held.items() if replica_of(log) in names}))
        for member in others:
            shared = shared.merge(member.vector)
        return shared

    def by_all(self) -> VersionVector:
        """Return the entries that all members hold. One that was not heard in this run counts with the stable version.

        A wrong guess loses nothing: that member then needs a snapshot.
        """
        held, stable = self._store.vector, self._core.stable
        if self._core.is_somebody_unknown:
            return stable
        for member in self._others():
            held = held.meet(member.vector if member.vector or member.protocol_version else stable)
        return held.meet(self.by_connected())

    def by_connected(self) -> VersionVector:
        """Return the entries that all connected members hold."""
        return self._core.peer_reports.held_by_all()

    def _others(self) -> list[MemberReport]:
        return self._core.members(monotonic(), removed_max=0, with_lag=False)[1:]
