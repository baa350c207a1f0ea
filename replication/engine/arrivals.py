"""`Arrivals`: how the engine stores what peers send. `replication/deleting/` extends it, to act on their deletions."""

from collections.abc import Sequence

from calliope.stores.replica_store import ReplicaStore, StoredState
from calliope.stores.versioned import LogEntry
from crdts import VersionVector


class Arrivals:
    """Stores entries as they come. The engine calls these methods one after the other, in the order of its effects.

    Attributes:
        deletes: whether deletions are carried out. The greeting tells that to peers.
    """

    deletes = False

    def __init__(self, store: ReplicaStore) -> None:
        self._replica_store = store

    @property
    def may_lack_events(self) -> bool:
        """Whether the journal has begun to delete, so that its snapshots may lack events."""
        return False

    async def receive(self, entries: Sequence[LogEntry], snapshot: VersionVector | None) -> None:
        """Store entries of other replicas; see `ReplicaStore.receive`."""
        await self._replica_store.receive(entries, snapshot=snapshot)

    async def before_merging(self, states: Sequence[StoredState]) -> None:
        """Look at a part of a snapshot, before its states are merged."""

    async def before_installing(self, cut: VersionVector) -> None:
        """Finish the work on a snapshot whose entries are all stored, before it counts as held."""
