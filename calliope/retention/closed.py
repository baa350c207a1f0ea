"""Closed streams: ids whose streams have left the journal, and under which no aggregate may begin again.

Otherwise a late command for an archived order would find no events, and would place the order a second time. A small
snapshot says that an id is closed. It is saved before the stream is deleted, and counts only while there is no stream.
So a reader that finds no events and then no such snapshot has found a new id.

Release 0.2.4 saved none. For its streams the archive is asked, until the next removal with that archive adds them.
"""

from functools import partial

from calliope.limits import RESERVED
from calliope.retention.archive import Archive
from calliope.retention.ledger import Ledger
from calliope.retention.stream_ends import version_of
from calliope.runtime.submitting import submitted_in_order
from calliope.stores.notes import closing_note_id
from calliope.stores.protocol import EventStore, StoredSnapshot
from calliope.stores.record import StoredType, encode_plain

_TYPE = StoredType("calliope.closed", 1)
_IDS_AT_ONCE = 1_024


async def is_closed(store: EventStore, archive: Archive | None, stream_id: str) -> bool:
    """Return whether the id of a stream without events is closed. A damaged snapshot counts as closed."""
    found = await store.load_snapshot(closing_note_id(stream_id), through=0)
    if found is not None:
        return found.payload != encode_plain(False)
    return archive is not None and await version_of(archive.store, stream_id) > 0


async def set_closed(store: EventStore, stream_id: str, timestamp: int, *, closed: bool) -> None:
    """Close an id durably, or open it again."""
    await store.save_snapshot(StoredSnapshot(closing_note_id(stream_id), 0, _TYPE, timestamp, encode_plain(closed)))


async def close_earlier(store: EventStore, archive: Archive, ledger: Ledger, timestamp: int) -> None:
    """Close the streams that an earlier release moved to an archive as a whole. This is done once for each archive."""
    done = f"{RESERVED}archive:{archive.id}"  # no program's stream has this id
    has_whole = any(gap.is_traceless and gap.archive_id == archive.id for gap in ledger.gaps)
    if not has_whole or await store.list_snapshots(closing_note_id(done)):
        return

    async def close(stream_id: str) -> None:
        if await store.stream(stream_id) is None and not await store.list_snapshots(closing_note_id(stream_id)):
            await set_closed(store, stream_id, timestamp, closed=True)

    after = ""
    while streams := await archive.store.streams(prefix="", after=after, limit=_IDS_AT_ONCE):
        after = streams[-1].stream_id
        ids = [stream.stream_id for stream in streams if not stream.stream_id.startswith(RESERVED)]
        await submitted_in_order([partial(close, stream_id) for stream_id in ids])
    await set_closed(store, done, timestamp, closed=True)
