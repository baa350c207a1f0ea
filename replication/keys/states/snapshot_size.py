"""`SnapshotSize`: about how many bytes the stored states of all keys have.

No store keeps this sum, so the states are read. It only decides when a log is compacted, so it may be a little old.
"""

from math import inf

from calliope.flow.clock import Clock
from calliope.stores.replica_store import ReplicaStore

PAGE_STATES = 64
"""How many states to read at once."""

READ_BYTES_A_SECOND = 256 * 1024
"""How many bytes of states are read for the sum at most, on average."""


class SnapshotSize:
    """Adds up the stored states from time to time.

    Args:
        store: the store of the journal.
        clock: measures the pauses.
    """

    def __init__(self, store: ReplicaStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._byte_count = 0
        self._checkpoint = -1
        self._due_at = -inf

    async def measure(self) -> int:
        """Return the size in bytes."""
        checkpoint = self._store.checkpoint
        if checkpoint != self._checkpoint and self._clock.now() >= self._due_at:
            byte_count, after = 0, ""
            while page := await self._store.states(after=after, limit=PAGE_STATES):
                byte_count += sum(len(state.key) + len(state.body) for state in page)
                after = page[-1].key
            self._byte_count, self._checkpoint = byte_count, checkpoint
            self._due_at = self._clock.now() + byte_count / READ_BYTES_A_SECOND
        return self._byte_count
