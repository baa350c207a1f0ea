"""`ReplicaView`: what the shell can read of the protocol's state. `replica.py` explains the terms."""

from collections.abc import Hashable

from crdts import VersionVector
from crdts.causality.version_vector import NOTHING_SEEN
from replication.core.agreement import Replicas
from replication.core.exchange.transfers import Transfers
from replication.core.forks.checksums import Checksums
from replication.core.links.peer_reports import PeerReports
from replication.core.members.inherited import Record
from replication.core.members.member import MemberState
from replication.core.members.recalled import Held
from replication.core.members.witnesses import Witnesses
from replication.core.membership import MemberReport
from replication.core.messages import NEWEST_VERSION, Digest, Fork
from replication.core.parts import Parts
from replication.core.settings import Settings
from replication.core.snapshots.progress import SnapshotProgress


class ReplicaView:
    """The read-only part of `ReplicaCore`. Nothing here changes the state, or has effects."""

    def __init__(self, replica_id: str, parts: Parts) -> None:
        self.replica_id = replica_id
        self._parts = parts
        self.peer_reports = PeerReports(parts.holdings, parts.members, parts.neighbours)

    @property
    def settings(self) -> Settings:
        """The times and limits."""
        return self._parts.settings

    @property
    def vector(self) -> VersionVector:
        """What is durable here."""
        return self._parts.holdings.vector

    @property
    def floor(self) -> VersionVector:
        """The operations that are held only in states. A peer that lacks one of them needs a snapshot."""
        return self._parts.holdings.floor

    @property
    def log_id(self) -> str:
        """The log that numbers what is written here."""
        return self._parts.own_log.log_id

    @property
    def stable(self) -> VersionVector:
        """The stable version: every future operation will have seen it."""
        return self._parts.stability.vector

    @property
    def tidied(self) -> VersionVector:
        """The stable version; nothing while the journal may be a restored backup, whose `tidy` could reorder a text."""
        return self.stable if self._parts.stability.is_current else NOTHING_SEEN

    @property
    def checksums(self) -> Checksums:
        """The checksums of our entries. The shell only reads them."""
        return self._parts.checksums

    @property
    def forgettable(self) -> VersionVector:
        """The stable version."""
        return self.stable

    @property
    def snapshot_cut(self) -> VersionVector | None:
        """While a snapshot is applied: the version that all of its states contain. Otherwise None."""
        return self._parts.takeover.cut

    @property
    def compares_rarely(self) -> bool:
        """Whether the stable version takes several rounds, because there are many members and logs."""
        return self._parts.stability.has_rested

    @property
    def snapshot_progress(self) -> SnapshotProgress | None:
        """How far the snapshot is that this replica waits for; None if it knows of no need for one."""
        return self._parts.target.progress

    @property
    def transfers(self) -> Transfers:
        """What is left to send and to receive, and which links are slow."""
        return self._parts.transfers

    @property
    def member_count(self) -> int:
        """The number of replicas, ourselves included: the known ones, or the expected ones if those are more."""
        return self._parts.tally.member_count

    @property
    def is_somebody_unknown(self) -> bool:
        """Whether more replicas are expected than are known. The stable version then waits."""
        return self._parts.tally.is_somebody_unknown

    @property
    def is_removed(self) -> bool:
        """Whether this replica was removed from the cluster."""
        return self._parts.members.are_we_removed

    @property
    def is_recovering(self) -> bool:
        """Whether this replica has lost entries, and counts for no read at a majority until it has caught up."""
        return self._parts.tally.is_recovering

    @property
    def hub(self) -> str:
        """The hub of this replica's space, which may be this replica; empty if none is known."""
        return self._parts.tally.hub

    @property
    def is_behind(self) -> bool:
        """Whether a member is known to hold entries that this journal lacks."""
        return not all(self.vector.descends(held) for held, _ in self._parts.members.held())

    @property
    def has_left(self) -> bool:
        """Whether this replica was removed after it had handed over its entries in this run."""
        return self._parts.leaving.has_left

    @property
    def fences(self) -> dict[str, VersionVector]:
        """The other replicas that were removed, each with the highest of its entry numbers that count."""
        return {removed: fence for removed, fence in self._parts.members.fences.items() if removed != self.replica_id}

    @property
    def rivals(self) -> list[str]:
        """The removed replicas that have removed this one too."""
        # Replicas that leave together can each hear of the other's removal before their own.
        return [] if self._parts.leaving.has_asked else self._parts.membership.rivals.ids

    @property
    def witnesses(self) -> Witnesses:
        """The members that count for the removal of each silent one."""
        return self._parts.membership.witnesses

    @property
    def inherited(self) -> Record:
        """The former ids of this journal, and what became of the removals that it has brought along."""
        return self._parts.members.inherited.record

    @property
    def forks(self) -> dict[str, Fork]:
        """The members that hold another branch of a log, each with an entry that differs."""
        return self._parts.forks.found

    @property
    def recalled_through(self) -> int:
        """The log position after which `recall` needs the entries."""
        return self._parts.checksums.recalled_through

    @property
    def compactable_through(self) -> int:
        """The log position up to which checksums are durable. Compacting further could hide a fork after a crash."""
        return self._parts.checksums.stored_through

    @property
    def is_roll_call_open(self) -> bool:
        """Whether members have changed lately, so that a call at a majority must end with `call_roll`."""
        return self._parts.roll_call.is_open

    @property
    def may_write_skip_roll_call(self) -> bool:
        """Whether later reads see a write at a majority even if it stops waiting for the roll call."""
        return self._parts.roll_call.is_single_change

    def members(self, now: float, *, removed_max: int | None = None, with_lag: bool = True) -> list[MemberReport]:
        """Return all known replicas: ourselves first, and last the removed ones, at most `removed_max` of them.

        The lag of a member takes time for each log. Without `with_lag`, it is 0.
        """
        state: MemberState = "removed" if self.is_removed else "alive"
        address = self._parts.incarnation.address
        ourselves = MemberReport(self.replica_id, state, address, self.vector, 0.0, 0, NEWEST_VERSION)
        return [ourselves, *self._parts.membership.reports(now, removed_max=removed_max, with_lag=with_lag)]

    def lag_of(self, member: MemberReport) -> int:
        """Return how many log entries we hold that a member is not known to hold."""
        return self._parts.membership.lag_of(member.vector)

    def ages_of_living(self, now: float) -> dict[str, float]:
        """Return how long ago each other member was heard that does not count as dead."""
        return self._parts.members.ages_of_living(now)

    def summary(self) -> Digest:
        """Return a digest for a peer that knows the same members: what this replica and the others hold."""
        return self._parts.gossip.summary()

    def member_logs(self) -> dict[str, str]:
        """Return the log that each member probably writes, ourselves included; empty where it is not known."""
        return self._parts.membership.logs() | {self.replica_id: self.log_id}

    def is_alive(self, replica_id: str) -> bool:
        """Return whether another member was heard recently, directly or through others."""
        return self._parts.members.is_alive(replica_id)

    def named(self, roster: int, members: int) -> list[str]:
        """Return the replicas that bits of a roster stand for; none if our roster is a different one by now."""
        known = self._parts.members
        return known.named(members) if roster == known.fingerprint else []

    def is_of_removed(self, address: str) -> bool:
        """Return whether an address in `peers` is known to be that of a removed replica. Nothing waits for it."""
        return self._parts.listed.is_of_removed(address)

    def is_linked(self, peer: str) -> bool:
        """Return whether entries are exchanged with a peer now."""
        return peer in self._parts.neighbours

    def holders(self, log_id: str, number: int) -> set[str]:
        """Return the replicas that are known to hold an entry durably."""
        return self._parts.tally.holders(log_id, number)

    def short_logs(self, vector: VersionVector, replicas: Replicas) -> list[str]:
        """Return the logs whose last entry in `vector` is known to be held by fewer than that many replicas."""
        return self._parts.tally.short_logs(vector, replicas)

    def known_of(self, peer: str) -> Held:
        """Return what a peer is known to hold, also from other members."""
        return self._parts.recovery.known_of(peer)

    def roll_call_laggards(self, now: float) -> tuple[list[str], list[str]]:
        """Return the living members that have not reported, and those whose reported entries have not arrived."""
        return self._parts.roll_call.laggards(now)

    def answerers(self, token: Hashable) -> set[str]:
        """Return the replicas that have answered a caller's open inquiry, ourselves included."""
        return self._parts.tally.answerers(token)
