"""Tells the core of a restore, or of signs of one. No peer may be able to show that entries were lost.

A journal records a restore by `calliope restore` or by SQLite. A plain copy of its files shows in the node's lock file:
each start and each stop changes that file, and the journal remembers the time of this change, which no program can set
or copy. A journal that was only moved to another disk, or given another owner or mode, looks the same. So it is only
doubted (`core/quorums/recovery.py`).

A disk image shows no sign. Nor does the mark rule one out: it names only the node's own last entry, and the image may
lack entries of others. So a checked replica (`core/quorums/unchecked.py`) that stops cleanly writes a random *seal* to
its journal and to its mark file. If the next start finds it in both, the journal has lost nothing.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import cast

import anyio

from calliope.errors import JournalError
from calliope.stores.protocol import EventStore
from calliope.stores.replica_store import ReplicaStore
from calliope.stores.restoring import last_restore
from replication.core.quorums.recovery import DOUBTS, RECOVERING, doubts_in
from replication.core.quorums.unchecked import Unchecked
from replication.restarts.mark import Mark
from replication.restarts.node_lock import file_of, lock_file_of

KNOWN_RESTORE = "known_restore"
"""The name of the fact that names the last restore of the journal after which a node has started."""

LOCK_CHANGED = "lock_changed"
"""The name of the fact that says when the last node changed the lock file, in nanoseconds as text."""

SEAL = "seal"
"""The name of the fact that has the last seal."""

STOP_SECONDS = 5.0
"""How long a stop waits to store each of these facts."""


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


async def doubt_copy(store: EventStore, facts: dict[str, bytes], replica_id: str, *, has_missed_mark: bool) -> None:
    """Doubt this replica if its journal may be an older copy.

    Args:
        store: the journal's store. This node holds its lock.
        facts: what the journal remembers. This call keeps it current.
        replica_id: this replica.
        has_missed_mark: whether a mark file names another entry than the journal's last.
    """
    lock = None if (file := file_of(store)) is None else lock_file_of(file)
    is_copy = lock is not None and LOCK_CHANGED in facts and facts[LOCK_CHANGED] != _changed(lock)
    if (is_copy or has_missed_mark) and "members" in facts:
        doubts = doubts_in(facts)
        doubts.doubted.add(replica_id)
        await _remember(store, facts, DOUBTS, doubts.encoded())
    await _outdate_copies(store, facts)


async def note_stop(store: EventStore) -> None:
    """Let the next start doubt a copy that was made during this run. If this fails, it may doubt the journal itself."""
    with anyio.move_on_after(STOP_SECONDS, shield=True), suppress(JournalError, OSError):
        await _outdate_copies(store, {})


def heed_seal(facts: dict[str, bytes], mark: Mark, unchecked: Unchecked) -> None:
    """Count this replica as checked if its journal has the seal of its mark file."""
    if mark.last_seal and facts.get(SEAL) == mark.last_seal.encode():
        unchecked.trust_journal()


async def seal(store: EventStore, mark: Mark, unchecked: Unchecked) -> None:
    """Seal the journal of a checked replica that acknowledges nothing more. If this fails, it starts unchecked."""
    if mark.last_seal is not None and unchecked.is_journal_checked():
        mark.seal = os.urandom(8).hex()
        with anyio.move_on_after(STOP_SECONDS, shield=True), suppress(JournalError, OSError):
            await _remember(store, {}, SEAL, mark.seal.encode())


async def _outdate_copies(store: EventStore, facts: dict[str, bytes]) -> None:
    """Change the lock file, so that no earlier copy of the journal fits it. This node must hold the lock."""
    if (file := file_of(store)) is not None:
        lock = lock_file_of(file)
        with suppress(PermissionError):  # another user made the file
            os.utime(lock)
        await _remember(store, facts, LOCK_CHANGED, _changed(lock))


def _changed(lock: Path) -> bytes:
    return str(lock.stat().st_ctime_ns).encode()


async def _remember(store: EventStore, facts: dict[str, bytes], name: str, fact: bytes) -> None:
    await cast(ReplicaStore, store).remember(name, fact)
    facts[name] = fact
