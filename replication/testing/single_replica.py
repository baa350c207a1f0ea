"""`SingleReplica`: a cluster of one replica, in which every agreement is immediate."""

from calliope.stores.replica_store import ReplicaStore
from calliope.stores.versioned import replica_of
from crdts import VersionVector
from replication.core.agreement import Replicas
from replication.core.quorums.quorum import checked_replicas
from replication.errors import QuorumTimeoutError


class SingleReplica:
    """The agreement of a replica without peers. Asking for more than one replica fails immediately.

    Args:
        store: the replica's store.
    """

    is_roll_call_open = False

    def __init__(self, store: ReplicaStore) -> None:
        self._store = store

    @property
    def stable(self) -> VersionVector:
        """Everything that is held here, because no other replica writes."""
        return self._store.vector

    async def acknowledged(self, log_id: str, number: int, replicas: Replicas, timeout: float) -> None:
        """Return if one replica is enough; see `Agreement.acknowledged`."""
        self._check(replicas)

    async def caught_up(self, replicas: Replicas, timeout: float, *, or_hub: bool = False) -> None:
        """Return if one replica is enough; see `Agreement.caught_up`."""
        self._check(replicas)

    async def call_roll(self, timeout: float, *, is_read: bool) -> None:
        """Return at once, because the members never change."""

    def _check(self, replicas: Replicas) -> None:
        if checked_replicas(replicas) not in (1, "majority", "all"):
            raise QuorumTimeoutError(int(replicas), [replica_of(self._store.log_id)])
