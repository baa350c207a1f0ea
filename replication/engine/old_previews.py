"""Migrates a journal in which release 0.2.4 has stored a *preview*. Only such journals need this file.

A newcomer of that release merged small states before its snapshot was complete. Its own operations can depend on these
states, although its log lacks their entries or has them later. So no peer may get these operations from the log alone.
The migration raises the floor, and a peer below the floor gets a snapshot, with the states.
"""

import secrets
from collections.abc import Mapping

import msgspec

from calliope.stores.replica_store import ReplicaStore
from crdts import VersionVector

PREVIEWED = "previewed"
"""The name of the fact that stores a `PreviewRecord`."""


class PreviewRecord(msgspec.Struct, frozen=True, array_like=True):
    """What release 0.2.4 stored about a preview.

    Attributes:
        reach: the previewed states contain nothing beyond this version vector.
        source: the peer that sent them.
        skipped_bytes: the size of the largest state that the preview has skipped.
        is_adopted: whether the floor already has an entry that stands for the states.
    """

    reach: dict[str, int] = {}
    source: str = ""
    skipped_bytes: int = 0
    is_adopted: bool = False


async def end_old_preview(store: ReplicaStore, facts: Mapping[str, bytes], replica_id: str) -> None:
    """Raise the floor above the previewed states, and delete the record. A repetition after a crash does no harm."""
    if PREVIEWED not in facts:
        return
    record = msgspec.msgpack.decode(facts[PREVIEWED], type=PreviewRecord)
    reach = VersionVector(record.reach)
    if store.vector.descends(reach):
        await store.install_snapshot(reach)
    elif not record.is_adopted:
        # The previewed entries may never arrive, so the only entry of a new log stands for the states.
        await store.install_snapshot(VersionVector({f"{replica_id}~{secrets.token_hex(8)}": 1}))
    await store.remember(PREVIEWED, None)
