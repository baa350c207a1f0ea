"""Tells the core of a restore that the journal has recorded. No peer may be able to show that entries were lost."""

from typing import cast

from calliope.stores.protocol import EventStore
from calliope.stores.replica_store import ReplicaStore
from calliope.stores.restoring import last_restore
from replication.core.quorums.recovery import RECOVERING

KNOWN_RESTORE = "known_restore"
"""The name of the fact that names the last restore of the journal after which a node has started."""


async def begin_recovery(store: EventStore, facts: dict[str, bytes]) -> None:
    """Let this replica catch up before it counts for a majority, if no node has run since a restore.

    Args:
        store: the journal's store.
        facts: what the journal remembers. This call keeps it current.
    """
    name = (await last_restore(store)).name.encode()
    if name != facts.get(KNOWN_RESTORE, b""):
        for fact, value in ((RECOVERING, b"1"), (KNOWN_RESTORE, name)):  # a crash in between only repeats this
            await cast(ReplicaStore, store).remember(fact, value)
            facts[fact] = value
