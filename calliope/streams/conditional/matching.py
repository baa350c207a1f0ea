"""`Matcher`: reads the events that match several queries, all up to the same position.

Each query is a read of its own. If they ended at different positions, no position would be right for the condition.
"""

from collections.abc import Sequence
from contextlib import aclosing
from secrets import token_bytes
from typing import Any, NamedTuple

from calliope.limits import POSITION_MAX, checked_number
from calliope.stores.record import Selection, StoredRecord
from calliope.streams.codecs import Codecs
from calliope.streams.conditional.query import Bookmark, Condition, Query, Seen, checked_queries
from calliope.streams.conditional.unknown_types import UnknownTypes
from calliope.streams.conditional.untagged import PAGE_RECORDS, Untagged, decoded
from calliope.streams.conditional.whole_journal import WholeJournal


class Matches(NamedTuple):
    """All matching records up to the position `through`, and the journal's highest position when the read began."""

    records: list[StoredRecord]
    through: int
    head: int


class Matcher:
    """Finds the events of queries in one open journal.

    Args:
        reader: reads the journal and its archive.
        codecs: the codecs of the journal.

    Attributes:
        id: differs for each opening of a journal.
        untagged: finds the events that lack declared tags.
        unknown: finds the events whose types have no class.
    """

    def __init__(self, reader: WholeJournal, codecs: Codecs) -> None:
        self.id = token_bytes(8)
        self._reader = reader
        self._codecs = codecs
        self.unknown = UnknownTypes(reader, codecs.known)
        self.untagged = Untagged(reader, codecs, self.unknown.bases)

    async def read(self, queries: Sequence[Query], after: int, limit: int | None, event_type: Any) -> Seen[Any]:
        """Return the matching events; see `Journal.read`."""
        checked_number("after", after)
        count = POSITION_MAX if limit is None else checked_number("limit", limit, minimum=1)
        decoder = self._codecs.decoder(event_type, "", self._reader.journal_id)
        setbacks = len(self._reader.tail.setbacks)
        records, through, head = await self.matches(checked_queries(queries), after, count)
        changed = Condition(*queries, after=through)
        changed.setbacks, changed.read_by = setbacks, self.id
        found = await decoded(decoder, records)
        # No event matches between the last record and `through`, so a condition may begin at either.
        changed.bookmark = Bookmark(found[-1].position, found[-1].checksum) if found else Bookmark(after)
        return Seen(found, through, through >= head, changed)

    async def matches(self, queries: Sequence[Query], after: int, limit: int) -> Matches:
        """Return the first matching records after a position."""
        found: dict[int, StoredRecord] = {}
        head = through = POSITION_MAX
        for query in queries:
            reached, selection = after, self.selection_of(query)
            while reached < through:
                page = await self._reader.read_all(selection, after=reached, limit=min(limit, PAGE_RECORDS))
                found.update({record.position: record for record in page.records})
                head = min(head, page.head)
                reached, through = page.through, _within(found, limit, min(through, head))
            if query.classes and self.untagged.names_in(selection):
                await self.unknown.list_through(through)
            names = self.untagged.names_in(selection)
            last = min(await self.untagged.last(names, after, through), through)
            await self.untagged.check_removed(selection, names, after)
            if last > after:
                async with aclosing(self.untagged.matching(selection, names, after, last)) as records:
                    async for record in records:
                        if selection.types and record.type.name not in selection.types:
                            self.unknown.check_subclass(query, record)
                            continue
                        found[record.position] = record
                        if record.position >= (through := _within(found, limit, through)):
                            break
        for query in queries:
            await self.unknown.check(query, after, through)
        return Matches([found[position] for position in sorted(found) if position <= through], through, head)

    def selection_of(self, query: Query) -> Selection:
        """Return the selection of a query, and let the journal know its classes."""
        for event_class in query.classes:
            self._codecs.plain(event_class)
        return query.selection


def _within(found: dict[int, StoredRecord], limit: int, through: int) -> int:
    """Return the highest position, up to `through`, that includes at most `limit` of the found records."""
    return through if len(found) < limit else min(through, sorted(found)[limit - 1])
