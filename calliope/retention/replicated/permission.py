"""Decides whether a call may archive a replicated stream, and whether the archive fits the journal."""

from calliope.errors import ArchiveError
from calliope.limits import POSITION_MAX
from calliope.retention.archive import Archive
from calliope.retention.ledger import ledger_of, may_be_removed
from calliope.retention.replicated.mover import LogMover
from calliope.retention.stream_ends import PAGE_RECORDS, records_left
from calliope.stores.record import Selection
from calliope.stores.store import Store

STAYS = "only its node can delete it, on all replicas: pass replicated=True, with Settings(allow_deletions=True)"


def obstacle(store: Store, mover: LogMover | None, target: Archive | None, *, whole_streams: bool) -> str:
    """Return why a call must leave all replicated streams alone; empty if it may archive them."""
    if target is None:
        return STAYS
    if whole_streams:
        return "only plain streams can be archived as a whole: other replicas may need its events"
    if not store.can_archive_replicated:
        return f"{type(store).__name__} cannot archive replicated streams"
    if mover is None or mover.log.archive_id != target.id:
        return "only its node can archive it, to the archive given to Node.open"
    return ""


async def check_same_past(store: Store, archive: Archive) -> None:
    """Raise `ArchiveError` if an archive has events that the journal neither has nor knows to be there.

    A restored journal gives their positions to other events. Readers ignore the archive beyond the last position that
    the ledger names, so that position must not pass them.
    """
    after = await _last_archived(store, archive)
    while after < POSITION_MAX:
        records, after = await archive.read_all(Selection(), after, POSITION_MAX, PAGE_RECORDS)
        for record in records:
            found = await records_left(store, record.stream_id, record.sequence_number - 1, 1, record.kind)
            if found != [record] and record.kind == "plain" and await may_be_removed(store, record.position):
                continue  # an interrupted call has left it in both, and it was deleted since
            if found != [record] and record.position > await _last_archived(store, archive):  # else it has just moved
                raise ArchiveError(
                    f"the archive has newer events of stream {record.stream_id!r} than the journal, which may be a"
                    " restored backup; nothing was removed: keep this archive, and restore the one of the same backup."
                    " Without that one, use a new archive; readers then need one or the other"
                )


async def _last_archived(store: Store, archive: Archive) -> int:
    ledger = await ledger_of(store)
    return 0 if ledger is None else ledger.last_position_in(archive.id)
