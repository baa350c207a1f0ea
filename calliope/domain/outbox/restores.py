"""Notices that the journal or the application's database is not the one that the other remembers.

Both count the batches of an outbox, the database first. So if the journal's count is higher, the database has gone back
to a backup, and its rows may be in the journal already.
"""

import logging

from calliope.domain.outbox.journals import state_for
from calliope.domain.outbox.rows import State
from calliope.domain.outbox.table import Table
from calliope.journal import Journal
from calliope.retention.deleted import OUTBOX_PREFIX
from calliope.stores.restoring import last_restore

_logger = logging.getLogger(__name__)


async def checked_state(table: Table, journal: Journal) -> State:
    """Do what `state_for` does, and notice if the journal was restored."""
    state = await state_for(table, journal)
    restore = await last_restore(journal.store)
    if restore.name != state.restore:
        if state.batches > await _batches(journal, state.outbox_id):
            _logger.error(
                "the journal was restored: it lacks the events that outbox %s moved after position %d",
                table.name,
                restore.position,
            )
        await table.note_restored_journal(restore.name, min(restore.position, state.position))
    return state


async def heed_restored_table(table: Table, journal: Journal, outbox_id: str) -> None:
    """If the application's database was restored, record that the journal may have all of its rows."""
    batches = await _batches(journal, outbox_id)  # first, because another relay may raise both counts meanwhile
    state = await table.state()
    if batches > state.batches:
        _logger.warning("outbox %s was restored: the journal may have events that its database has lost", table.name)
        await table.note_restored_table(batches, state.position)


async def count_batch(journal: Journal, outbox_id: str, number: int) -> None:
    """Record in the journal that a batch begins. The highest number counts."""
    await journal.snapshots.save_snapshot(_snapshot_id(outbox_id), number, sequence_number=number, keep=2)


async def _batches(journal: Journal, outbox_id: str) -> int:
    snapshot = await journal.snapshots.load_snapshot(_snapshot_id(outbox_id), int)
    return 0 if snapshot is None else snapshot.state


def _snapshot_id(outbox_id: str) -> str:
    return f"{OUTBOX_PREFIX}{outbox_id}"
