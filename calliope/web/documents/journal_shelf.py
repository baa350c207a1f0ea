"""`JournalShelf`: keeps each list of entries in a plain stream, which the workers of one journal share.

A compacted document is an event too, not a snapshot: copies and exports may leave out snapshots. Its event follows
those that it replaces, so a reader that finds events removed just reads on.

Presence is in snapshots, one for each document and process. They are overwritten in place, and wake no projection.
"""

import secrets
from base64 import b64decode, b64encode
from collections.abc import Callable, Sequence

import msgspec

from calliope.errors import EventsRemovedError, ExpectedVersionError, StorageError
from calliope.events.document_part import DocumentPart
from calliope.events.payload import stored_type_of
from calliope.journal import Journal
from calliope.retention.ledger import change_ledger
from calliope.retention.stamps import stamps_in
from calliope.retention.stream_ends import PAGE_RECORDS, records_left
from calliope.stores.protocol import AppendRequest, StoredSnapshot
from calliope.stores.record import NewEvent, StoredRecord, StoredType, encode_plain
from calliope.web.documents.errors import DocumentError
from calliope.web.documents.shelf import DELETED, NOBODY, PRESENCE_SECONDS, STATE, Entry, OvertakenError, parts_of

_HEAD_BYTES_MAX = 4096
_TYPE = stored_type_of(DocumentPart)
_PRESENCE = StoredType("calliope.document.presence", 1)
_decode = msgspec.msgpack.Decoder(DocumentPart).decode


class JournalShelf:
    """A `Shelf` in an open journal. The id of an entry is the sequence number of its last event."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._store = journal.store
        self._process = secrets.randbits(48)

    def now(self) -> int:
        """See `Shelf`."""
        return self._journal.now()

    async def read(self, list_id: str, known: Sequence[Entry] = ()) -> list[Entry]:
        """See `Shelf`."""
        entries, after, parts = list(known), _last_number(known), list[bytes]()
        while True:
            try:
                page = await self._store.read_stream(list_id, after=after, limit=PAGE_RECORDS, kind="plain")
            except EventsRemovedError as error:
                entries, after, parts = [], error.through, []
                continue
            for record in page.records:
                part, after = _part_in(record), record.sequence_number
                parts = [*(parts if part.part else ()), b64decode(part.data)]
                if len(parts) == part.parts:
                    # After an interrupted deletion the entries must stay visible, so that the next call removes them.
                    if part.replaces and part.kind != DELETED:
                        entries = [each for each in entries if int(each.id) > part.replaces]
                    entries.append(Entry(str(after), part.kind, b"".join(parts), part.label, record.timestamp))
            if page.complete:
                return entries

    async def heads(self, list_id: str) -> list[Entry]:
        """See `Shelf`. This skips all but the first event of a large entry."""
        entries, after, limit = list[Entry](), 0, 1
        while records := await records_left(self._store, list_id, after, limit):
            for record in records:
                if record.sequence_number > after:
                    part = _part_in(record)
                    after = record.sequence_number + part.parts - part.part - 1
                    limit = min(2 * limit, 16) if part.parts == 1 and len(part.data) < 2 * _HEAD_BYTES_MAX else 1
                    if part.replaces and part.kind != DELETED:
                        entries = [each for each in entries if int(each.id) > part.replaces]
                    entries.append(Entry(str(after), part.kind, b"", part.label, record.timestamp))
        return entries

    async def data_of(self, list_id: str, entry_id: str) -> bytes | None:
        """See `Shelf`."""
        parts = list[DocumentPart]()
        while not parts or parts[-1].part:
            number = int(entry_id) - len(parts)
            records = await records_left(self._store, list_id, number - 1, 1)
            if not records or records[0].sequence_number != number:
                return None
            parts.append(_part_in(records[0]))
        return b"".join(b64decode(each.data) for each in reversed(parts))

    async def add(
        self,
        list_id: str,
        kind: str,
        data: bytes,
        *,
        label: str = "",
        replacing: Sequence[Entry] = (),
        seen: Sequence[Entry] | None = None,
    ) -> Entry:
        """See `Shelf`."""
        parts, through, now = [b64encode(part).decode() for part in parts_of(data)], _last_number(replacing), self.now()
        if kind == STATE and len(data) > _HEAD_BYTES_MAX:
            parts.insert(0, "")  # all that `heads` reads
        events = [
            NewEvent(_TYPE, encode_plain(DocumentPart(kind, part, index, len(parts), through, label)))
            for index, part in enumerate(parts)
        ]
        expected = None if seen is None else _last_number(seen)
        try:
            records = await self._store.append(AppendRequest(list_id, "plain", events, now, expected))
        except ExpectedVersionError:
            raise OvertakenError from None
        if through:
            store = self._store
            store.check_can_remove()
            # The ledger gets no gap, as for its own old events: a reader of the journal lacks nothing without them.
            # It needs a new event, so that a projection whose place is among them knows why that event is gone.
            leaving = await stamps_in(store, list_id, through)
            await change_ledger(store, lambda ledger: ledger, now, always=True, leaving=leaving)
            await store.remove_events(list_id, through=through)
        return Entry(str(records[-1].sequence_number), kind, data, label, now)

    async def watch(self, list_id: str, known: Sequence[Entry], on_change: Callable[[], object]) -> None:
        """See `Shelf`."""
        setbacks = len(self._store.tail.setbacks)

        def changed(_: DocumentPart) -> None:
            if len(self._store.tail.setbacks) != setbacks:  # the editors send the lost changes when they reconnect
                raise StorageError("the server of the journal has lost its newest events")
            on_change()

        stream = self._journal.event_stream(list_id, DocumentPart)
        await stream.live_query(_last_number(known), skip_removed=True).run_for_each(changed)

    async def names(self, prefix: str) -> list[str]:
        """See `Shelf`."""
        ids = [
            stream.stream_id for stream in await self._journal.streams(prefix).run_collect() if stream.kind == "plain"
        ]
        return [each for each in ids if _part_in((await records_left(self._store, each, 0, 1))[0]).kind != DELETED]

    async def exchange_presence(self, list_id: str, own: bytes, *, is_new: bool) -> list[bytes]:
        """See `Shelf`."""
        store, now = self._store, self.now()
        listed = await store.list_snapshots(list_id)
        recent = [each.sequence_number for each in listed if now - each.timestamp < PRESENCE_SECONDS * 1e6]
        found = [await store.load_snapshot(list_id, through=number) for number in recent if number != self._process]
        if len(recent) < len(listed):  # no single snapshot can be deleted; running processes save theirs again
            await store.delete_snapshots(list_id, keep=0)
        if is_new or (own != NOBODY and (len(recent) < len(listed) or self._process not in recent)):
            await store.save_snapshot(StoredSnapshot(list_id, self._process, _PRESENCE, now, encode_plain(own)))
        return [msgspec.msgpack.decode(each.payload, type=bytes) for each in found if each and each.payload]

    async def delete_presence(self, list_id: str, *, may_be_coming: bool = False) -> None:
        """See `Shelf`."""
        if may_be_coming or await self._store.list_snapshots(list_id):
            await self._store.delete_snapshots(list_id, keep=0)


def _last_number(entries: Sequence[Entry]) -> int:
    return int(entries[-1].id) if entries else 0


def _part_in(record: StoredRecord) -> DocumentPart:
    if record.type != _TYPE:
        raise DocumentError(f"event {record.sequence_number} of {record.stream_id!r} has the type {record.type}")
    return _decode(record.payload)
