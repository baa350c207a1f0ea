"""`Listing`: lists the types of a journal's events, with the base classes that are stored with them.

A store lists only the names. The bases are in the events, and those of one type can differ: 0.3.0 stores none, and a
program can give a class another base. So every event is read once, without decoding it. A note spares the next start
that work. It is one snapshot: a msgpack map from the id of the archive that was read to [position, anchor, lineages].

Invariant: a note counts only if its anchor is the same now; see `Notes`. A note that is lost only costs time.
"""

from collections.abc import Iterable
from contextlib import suppress

import msgspec

from calliope.errors import CorruptRecordError
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import Selection, StoredRecord, StoredType, encode_plain
from calliope.streams.conditional.notes import Notes, if_possible
from calliope.streams.conditional.untagged import NOTE_POSITIONS, PAGE_RECORDS
from calliope.streams.conditional.whole_journal import WholeJournal

Lineage = tuple[str, tuple[str, ...]]
"""The stored name of a type, and those of its base classes, the nearest first."""

LISTING_ID = "calliope:listed-types"

EVERYTHING = Selection(skip_removed=True)

_TYPE = StoredType("calliope.listed_types", 1)
_Notes = dict[str, tuple[int, bytes, list[Lineage]]]
_decode = msgspec.msgpack.Decoder(_Notes).decode


def lineages_of(records: Iterable[StoredRecord]) -> set[Lineage]:
    """Return the types of records, with their bases."""
    return {(record.type.name, record.bases) for record in records}


class Listing:
    """Lists the types of one open journal."""

    def __init__(self, reader: WholeJournal) -> None:
        self._reader = reader
        self._notes = Notes(reader)
        self._noted = 0

    async def between(self, after: int, through: int) -> set[Lineage]:
        """Return at least the types of the events between two positions."""
        found, limit = set[Lineage](), PAGE_RECORDS
        if through - after >= NOTE_POSITIONS:
            self._noted, found = await self._recalled()
            after = max(after, self._noted)
        while after < through:
            try:
                page = await self._reader.read_all(EVERYTHING, after=after, limit=limit)
            except CorruptRecordError:  # a query that needs the record raises this itself
                if limit == 1:
                    found |= {(name, ()) for name in await self._reader.journal_store.type_names()}
                    after += 1
                limit = max(limit // 2, 1)
                continue
            found |= lineages_of(page.records)
            after, limit = through if page.complete else page.through, min(limit * 2, PAGE_RECORDS)
        return found

    async def note(self, lineages: Iterable[Lineage], through: int, setbacks: int) -> None:
        """Save the types of all events through a position, if that is due and no further setback has come."""
        if through - self._noted < NOTE_POSITIONS:
            return
        self._noted = through
        with if_possible():
            notes, anchor = await self._stored(), await self._notes.anchor(through)
            if anchor is not None and setbacks == len(self._reader.tail.setbacks):
                notes[self._reader.archive_id] = through, anchor, sorted(lineages)
                await self._reader.journal_store.save_snapshot(
                    StoredSnapshot(LISTING_ID, 0, _TYPE, 0, encode_plain(notes))
                )

    async def _recalled(self) -> tuple[int, set[Lineage]]:
        position, anchor, lineages = (await self._stored()).get(self._reader.archive_id, (0, b"", []))
        with suppress(CorruptRecordError):
            if position and anchor in await self._notes.anchors(position):
                return position, set(lineages)
        return 0, set()

    async def _stored(self) -> _Notes:
        found = await self._reader.load_snapshot(LISTING_ID, through=0)
        return {} if found is None or found.payload is None or found.type != _TYPE else _decode(found.payload)
