"""A node that does not allow deletions passes them on and keeps the events. One that cannot obey must not start."""

import logging
from collections.abc import Mapping, Sequence

from calliope.stores.replica.archiving import ARCHIVED_FACT
from calliope.stores.replica.deleting import GENERATION
from calliope.stores.replica_store import ReplicaStore, StoredState
from calliope.stores.store import Store
from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication.core.settings import Settings
from replication.deleting.blocks import blocks_in, is_block
from replication.engine.arrivals import Arrivals

_logger = logging.getLogger("calliope.replication")


async def obeys_deletions(store: Store, facts: Mapping[str, bytes], settings: Settings) -> bool:
    """Return whether a node carries out deletions. A journal that has obeyed once always obeys.

    Raises:
        ValueError: it should, but its journal could not.
    """
    if not settings.allow_deletions and GENERATION not in facts:
        return False
    if not store.can_delete_replicated:
        reason = (
            f"{type(store).__name__} cannot delete replicated events. Replace this replica by one on SQLite or"
            " PostgreSQL, or leave the setting off"
        )
    elif ARCHIVED_FACT in facts:
        reason = (
            "this journal has replicated events in its archive, where no deletion would reach them. Replace this"
            " replica by a new one, or leave the setting off"
        )
    elif not (reason := await store.obstacle_to_deleting()):
        return True
    raise ValueError(f"the node has not started, because it must carry out deletions (allow_deletions), and {reason}")


class IgnoredDeletions(Arrivals):
    """Stores all entries, and reports the first deletion that arrives in a run."""

    def __init__(self, store: ReplicaStore) -> None:
        super().__init__(store)
        self._has_reported = False

    async def receive(self, entries: Sequence[LogEntry], snapshot: VersionVector | None) -> None:
        """Store entries of other replicas."""
        await super().receive(entries, snapshot)
        if not self._has_reported and any(map(blocks_in, entries)):
            self._report()

    async def before_merging(self, states: Sequence[StoredState]) -> None:
        """Look at a part of a snapshot."""
        if not self._has_reported and any(is_block(state.key) for state in states):
            self._report()

    def _report(self) -> None:
        self._has_reported = True
        _logger.error(
            "another replica has deleted replicated events. This one keeps them, and gets no snapshot from replicas"
            " that have deleted them. To delete them here too, start it with Settings(allow_deletions=True)"
        )
