"""`Skipped`: the unreadable changes without which this replica uses its keys, because a caller has said so."""

from collections.abc import Iterable

import anyio
import msgspec

from calliope.stores.replica_store import ReplicaStore

SKIPPED = "skipped_changes"
"""The name of the fact: the msgpack map {key: [[type name, log id, counter], …]}."""

ChangeName = tuple[str, str, int]
"""The type, the writer and the counter of a change of a key."""


class Skipped:
    """Reads and stores the fact.

    Args:
        store: stores it.
    """

    def __init__(self, store: ReplicaStore) -> None:
        self._store = store
        self._by_key: dict[str, frozenset[ChangeName]] = {}
        self._lock = anyio.Lock()

    def recall(self, fact: bytes | None) -> None:
        """Take in what an earlier run has stored."""
        if fact is not None:
            self._by_key = msgspec.msgpack.decode(fact, type=dict[str, frozenset[ChangeName]])

    def of(self, key: str) -> frozenset[ChangeName]:
        """Return the skipped changes of a key."""
        return self._by_key.get(key, frozenset())

    async def add(self, key: str, changes: Iterable[ChangeName]) -> None:
        """Record durably that some changes of a key are skipped."""
        async with self._lock:
            by_key = {**self._by_key, key: self.of(key).union(changes)}
            await self._store.remember(SKIPPED, msgspec.msgpack.encode(by_key, order="sorted"))
            self._by_key = by_key
