"""Tells the core of a restore, or of signs of one. No peer may be able to show that entries were lost.

A journal records a restore by `calliope restore` or by SQLite. A plain copy of its files shows in the node's lock file:
each start and each stop changes that file, and the journal remembers the time of this change, which no program can set
or copy. A journal that was only moved to another disk, or given another owner or mode, looks the same. So it is only
doubted (`core/quorums/recovery.py`).
"""

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import cast

import anyio

from calliope.errors import JournalError
from calliope.stores.protocol import EventStore
from calliope.stores.replica_store import ReplicaStore
from calliope.stores.restoring import last_restore
from replication.core.quorums.recovery import DOUBTS, RECOVERING, doubts_in
from replication.restarts.node_lock import file_of, lock_file_of

KNOWN_RESTORE = "known_restore"
"""The name of the fact that names the last restore of the journal after which a node has started."""

LOCK_CHANGED = "lock_changed"
"""The name of the fact that says when the last node changed the lock file, in nanoseconds as text. While a node
changes it again, "@" and the time of that attempt follow."""

STOP_SECONDS = 5.0
"""How long a stop waits to store that time."""


async def begin_recovery(store: EventStore, facts: dict[str, bytes]) -> None:
    """Let this replica catch up before it counts for a majority, if no node has run since a restore.

    Args:
        store: the journal's store.
        facts: what the journal remembers. This call keeps it current.
    """
    name = (await last_restore(store)).name.encode()
    if name != facts.get(KNOWN_RESTORE, b""):
        await _remember(store, facts, RECOVERING, b"1")  # a crash in between only repeats this
        await _remember(store, facts, KNOWN_RESTORE, name)


async def doubt_copy(
    store: EventStore, facts: dict[str, bytes], replica_id: str, *, has_missed_mark: bool, chowned_ns: int = 0
) -> bool:
    """Doubt this replica if its journal may be an older copy, and return whether it may.

    Args:
        store: the journal's store. This node holds its lock.
        facts: what the journal remembers. This call keeps it current.
        replica_id: this replica.
        has_missed_mark: whether a mark file names another entry than the journal's last.
        chowned_ns: until when a changed status of the lock file is known to be only a new owner or mode.
    """
    lock = None if (file := file_of(store)) is None else lock_file_of(file)
    is_copy = lock is not None and LOCK_CHANGED in facts and not fits_lock(facts[LOCK_CHANGED], lock, chowned_ns)
    if (is_copy or has_missed_mark) and "members" in facts:
        doubts = doubts_in(facts)
        doubts.doubted.add(replica_id)
        await _remember(store, facts, DOUBTS, doubts.encoded())
    await _outdate_copies(store, facts)
    return is_copy or has_missed_mark


def fits_lock(fact: bytes, lock: Path, chowned_ns: int = 0) -> bool:
    """Return whether the last change of a lock file is one that the fact `LOCK_CHANGED` names."""
    changed, (known, _, attempt) = _changed(lock), fact.partition(b"@")
    if changed != known and chowned_ns and int(changed) <= chowned_ns:
        changed = b"%d" % lock.stat().st_mtime_ns
    return changed == known or (attempt.isdigit() and abs(int(changed) - int(attempt)) < STOP_SECONDS * 1e9)


async def note_stop(store: EventStore) -> None:
    """Let the next start doubt a copy that was made during this run."""
    with anyio.move_on_after(STOP_SECONDS, shield=True), suppress(JournalError, OSError):
        await _outdate_copies(store, {})


async def _outdate_copies(store: EventStore, facts: dict[str, bytes]) -> None:
    """Change the lock file, so that no earlier copy of the journal fits it. This node must hold the lock."""
    if (file := file_of(store)) is not None:
        lock = lock_file_of(file)
        # Without this, a full disk or a kill between the next two steps would make the journal itself look like a copy.
        await _remember(store, facts, LOCK_CHANGED, b"%s@%d" % (_changed(lock), time.time_ns()))
        with suppress(PermissionError):  # another user made the file
            os.utime(lock)
        await _remember(store, facts, LOCK_CHANGED, _changed(lock))


def _changed(lock: Path) -> bytes:
    return str(lock.stat().st_ctime_ns).encode()


async def _remember(store: EventStore, facts: dict[str, bytes], name: str, fact: bytes) -> None:
    await cast(ReplicaStore, store).remember(name, fact)
    facts[name] = fact
