"""`PeerHoldings`: what a connected peer holds, as it says itself."""

from dataclasses import dataclass

from crdts import VersionVector
from crdts.causality.large_vector import compact
from crdts.causality.version_vector import NOTHING_SEEN


@dataclass(slots=True)
class PeerHoldings:
    """What a peer holds.

    Attributes:
        is_known: the peer has said on this connection what it holds.
        vector: what its journal holds durably.
        floor: what it holds only in states, because its log was compacted.
        staged: the reach of the snapshot that it is receiving (`snapshots/bootstrap.py`).
        incarnation: the incarnation in which it says this.
        rumour: what other replicas say that it holds in this incarnation. The peer is told of it until `vector`
            includes it. A peer that lacks these entries learns in this way that its disk was restored.
        is_behind_floor: it lacks operations that are no longer in our log, so it needs a snapshot first.
        log_id: the log that it writes.
    """

    is_known: bool = False
    vector: VersionVector = NOTHING_SEEN
    floor: VersionVector = NOTHING_SEEN
    staged: VersionVector = NOTHING_SEEN
    incarnation: int = 0
    rumour: VersionVector = NOTHING_SEEN
    is_behind_floor: bool = False
    log_id: str = ""

    def speak(self, incarnation: int, log_id: str = "") -> None:
        """Note the peer's incarnation and log. What others said of an earlier incarnation is void."""
        self.log_id = log_id
        if incarnation != self.incarnation:
            self.incarnation = incarnation
            self.rumour = NOTHING_SEEN

    def replace(self, vector: VersionVector) -> bool:
        """Note what the peer holds; return whether that has changed."""
        is_news = self.vector is not vector and self.vector != vector
        self.vector = compact(vector)
        return is_news

    def report(self, floor: VersionVector, staged: VersionVector) -> None:
        """Note the rest of what the peer says in a digest."""
        self.is_known = True
        self.floor = floor
        self.staged = staged

    def hear_rumour(self, vector: VersionVector) -> bool:
        """Note what other replicas say that the peer holds; return whether it has not reported that itself."""
        if self.vector.descends(vector):
            return False
        self.rumour = self.rumour.merge(vector)
        return True

    def compare(self, floor: VersionVector) -> None:
        """Update `is_behind_floor`, given the floor of our own log."""
        self.is_behind_floor = not self.vector.descends(floor)
