"""`Forks`: finds peers that hold other content for the number of an entry, and stops the exchange with them.

A log *forks* if its mark is rolled back or copied, because two runs then write the same numbers. Vectors do not show
this, but checksums do: an entry of a node's log contains the checksum of the entry before it.

* Each digest and acknowledgement has the checksum of the last entry of each log that it names. The replica with the
  longer branch compares it with its own checksum for that number, and tells the peer of a difference.
* A receiver compares each entry, and the checksum that the entry contains, with what it has.
* The receiver of a snapshot compares the sender's checksums with its own.

So the two branches never mix, and a third replica holds one of them or their common part. Only two checksums that
writers have computed for the same entry cause a report.

A peer stays cut off until it is removed or this replica restarts. After a restart the fork is found again.
"""

from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication.core.effects import Effects, Forked
from replication.core.forks.checksums import Checksums, differ, each_checksum
from replication.core.holdings import Holdings
from replication.core.identity.farewells import Farewells
from replication.core.links.link import Link
from replication.core.links.neighbours import Neighbours
from replication.core.members.members import Members
from replication.core.messages import Fork, SnapshotChunk


class Forks:
    """Compares what peers send with our checksums. Each `accepts…` method cuts the peer off if it returns False.

    Args:
        checksums: those of the entries that this journal holds or has held.
        holdings: what this journal holds.
        members: the removed replicas.
        neighbours: the links.
        farewells: tells a peer why its connection is closed.
    """

    def __init__(
        self, checksums: Checksums, holdings: Holdings, members: Members, neighbours: Neighbours, farewells: Farewells
    ) -> None:
        self._checksums = checksums
        self._holdings = holdings
        self._members = members
        self._neighbours = neighbours
        self._farewells = farewells
        self._found: dict[str, Fork] = {}

    @property
    def found(self) -> dict[str, Fork]:
        """The members that hold another branch of a log."""
        return {peer: fork for peer, fork in self._found.items() if peer not in self._members.fences}

    def uncounted(self) -> list[str]:
        """Return the members that count for no quorum: the forked ones, and peers that still compare checksums."""
        return [*self._found, *[link.peer for link in self._neighbours.links if link.is_comparing]]

    def admits(self, peer: str, effects: Effects) -> bool:
        """Return whether a peer that connects may get a link; if not, tell it of the fork."""
        fork = self._found.get(peer)
        if fork is not None:
            reason = f"holds another branch of the forked log {fork.log_id}"
            self._farewells.part(peer, fork, reason, effects)
        return fork is None

    def accepts_vector(self, link: Link, vector: VersionVector, checksums: bytes, effects: Effects) -> bool:
        """Compare the last entries of a peer's logs."""
        theirs = zip(sorted(vector.items()), each_checksum(checksums), strict=False)
        return all(self._accepts(link, log_id, number, checksum, effects) for (log_id, number), checksum in theirs)

    def accepts_chunk(self, link: Link, chunk: SnapshotChunk, effects: Effects) -> bool:
        """Compare the checksums and the entries in a chunk of a snapshot."""
        for run in chunk.checksums:
            for number, checksum in enumerate(each_checksum(run.checksums), run.first):
                if not self._accepts(link, run.log_id, number, checksum, effects):
                    return False
        return all(self.accepts_entry(link, entry, effects) for entry in chunk.entries if entry.is_whole)

    def accepts_entry(self, link: Link, entry: LogEntry, effects: Effects) -> bool:
        """Compare an entry that matches its checksum, and the entry before it."""
        log_id, number = entry.log_id, entry.number
        return self._accepts(link, log_id, number - 1, entry.previous_checksum, effects) and self._accepts(
            link, log_id, number, entry.checksum, effects
        )

    def hear(self, link: Link, fork: Fork, effects: Effects) -> None:
        """Take a peer's report, unless it is about an earlier journal of this replica or about a clone of it."""
        ours = self._ours(fork.log_id, fork.number)
        if self._holdings.promised(fork.log_id) >= fork.number and ours != fork.checksum:
            self._cut_off(link.peer, Fork(fork.log_id, fork.number, ours), effects)

    def _accepts(self, link: Link, log_id: str, number: int, theirs: int, effects: Effects) -> bool:
        ours = self._ours(log_id, number)
        if differ(ours, theirs):
            self._cut_off(link.peer, Fork(log_id, number, ours), effects)
            return False
        return True

    def _ours(self, log_id: str, number: int) -> int:
        return self._checksums.of(log_id, number) or self._holdings.waiting_checksum(log_id, number)

    def _cut_off(self, peer: str, fork: Fork, effects: Effects) -> None:
        self._found[peer] = fork
        self._neighbours.disconnect(peer)
        self.admits(peer, effects)
        effects.announce.append(Forked(peer, fork.log_id, fork.number))
