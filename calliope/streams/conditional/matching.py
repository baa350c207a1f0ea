"""`Matcher`: reads the events that match several queries, all up to the same position.

Each query is a read of its own. If they ended at different positions, no position would be right for the condition.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from secrets import token_bytes
from typing import Any, NamedTuple

from calliope.errors import ConditionFailedError, EventsRemovedError, StaleBookmarkError
from calliope.events.bookmark import Bookmark
from calliope.events.position import LocalPosition, Position
from calliope.flow import Source
from calliope.limits import POSITION_MAX, checked_number
from calliope.stores.record import Selection, StoredRecord
from calliope.streams.codecs import Codecs
from calliope.streams.conditional.query import Condition, Query, Seen, checked_after, checked_queries
from calliope.streams.conditional.spelling import Spelling
from calliope.streams.conditional.unknown_types import UnknownTypes
from calliope.streams.conditional.untagged import PAGE_RECORDS, Untagged, decoded
from calliope.streams.conditional.whole_journal import WholeJournal
from calliope.streams.decoding import UNDECODED
from calliope.streams.epochs import bookmark_of
from calliope.streams.outlasting import outlasting
from calliope.streams.reading import end_before, stored_source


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
        is_same_event: returns whether the journal has or had the event of a bookmark.
        last_removal: see `RemovalCount.last`.

    Attributes:
        untagged: finds the events that lack declared tags.
        unknown: finds the events whose types have no class.
        spelling: finds the queries whose tags may be misspelt.
    """

    def __init__(
        self,
        reader: WholeJournal,
        codecs: Codecs,
        is_same_event: Callable[[Bookmark], Awaitable[bool]],
        last_removal: Callable[[int, int], Awaitable[Bookmark]],
    ) -> None:
        self._id = token_bytes(8)  # differs for each opening of a journal
        self._is_same_event = is_same_event
        self._last_removal = last_removal
        self._reader = reader
        self._codecs = codecs
        self.spelling = Spelling()
        self.unknown = UnknownTypes(reader, codecs.known)
        self.untagged = Untagged(reader, codecs, self.unknown.bases)

    async def read(self, queries: Sequence[Query], after: int | str, limit: int | None, event_type: Any) -> Seen[Any]:
        """Return the matching events; see `Journal.read`."""
        queries, after = checked_queries(queries), checked_after(after)
        count = POSITION_MAX if limit is None else checked_number("limit", limit, minimum=1)
        decoder = self._codecs.decoder(event_type, "", self._reader.journal_id)
        try:
            start, setbacks = await self.checked_start(queries, after)
        except ConditionFailedError as error:
            raise _stale(after, error.position) from None
        selections = [query.selection for query in queries]
        records, through, head = await self.matches(queries, start, count)
        if (left := min(self._reader.tail.setbacks[setbacks:], default=start)) < start:
            raise _stale(after, left + 1)
        found = await decoded(decoder, records)
        self.spelling.note_read(queries, found)
        self.spelling.check_read(queries, found, self._reader.tail)
        if is_local := isinstance(after, LocalPosition):
            bookmark = Bookmark(through)
        elif found:
            bookmark = await bookmark_of(self._reader, found[-1].position, found[-1])
        else:
            bookmark = _bookmark_in(after, selections)
        if 0 < bookmark.number < (newest := max(head, self._reader.tail.position)) and not bookmark.is_bare:
            # A restore that takes back a removal can bring back matching events before the last one.
            removal = await self._last_removal(newest, setbacks)
            bookmark = removal if bookmark.number < removal.number else bookmark
        asked = tuple([(each.tags, each.types) for each in selections])
        position = (LocalPosition if is_local else Position)(through, bookmark, asked, self._id, setbacks)
        return Seen(found, position, through >= head, Condition(*queries, after=position))

    async def checked_start(self, queries: Sequence[Query], after: int) -> tuple[int, int]:
        """Return where the events begin that a reader with a position has not seen, and `JointAppend.setbacks`.

        A position that cannot be checked is trusted, unless it is beyond the journal's end. A refusal would stop each
        program that keeps numbers.

        Raises:
            ConditionFailedError: the matching events up to that position are not those that the reader has seen.
        """
        number, setbacks = int(after), self._reader.tail.setbacks[:]
        if isinstance(after, Position) and after.read_by == self._id:
            left = min(setbacks[after.setbacks :], default=POSITION_MAX)
            if number <= left < after.bookmark.number:  # a removal was taken back
                raise ConditionFailedError(left + 1, number, lost=True)
            return number, after.setbacks if left < number else len(setbacks)  # then the store refuses the write
        selections = [] if type(after) is int else [query.selection for query in queries]
        bookmark = _bookmark_in(after, selections)
        if number == 0 or (bookmark.is_bare and bookmark.number):
            if (end := await end_before(self._reader, number)) is not None:
                raise ConditionFailedError(end + 1, number, lost=True)
            return number, len(setbacks)
        try:
            return await self._unchanged_through(queries, bookmark, number), len(setbacks)
        except EventsRemovedError:  # the ledger may report too much, and then the reader needs none of these events
            if found := await self._first_left(selections, bookmark.number, number):
                raise ConditionFailedError(found, bookmark.number) from None
        return number, len(setbacks)

    def checking[T](self, after: int, selection: Selection, records: Source[T], *, is_live: bool = False) -> Source[T]:
        """Return the records of a selection. They fail if `after` is from a read before a restore."""
        if not isinstance(after, Position):
            return records
        check = partial(self._check_position, selection, after)
        checked = Source.single(after).map_async(
            lambda _: outlasting(self._reader.tail, check) if is_live else check(), 1
        )
        return checked.flat_map(lambda _: records)

    async def _check_position(self, selection: Selection, after: Position) -> None:
        last = after.bookmark
        if after.read_by == self._id:
            left = min(self._reader.tail.setbacks[after.setbacks :], default=POSITION_MAX)
            changed = left + 1 if left < max(after, last.number) else 0
        elif not last.is_bare and not await self._is_same_event(last):
            changed = last.number
        elif (last := after.bookmark_for([selection])).is_bare and last.number:
            return
        else:
            changed = await self._first_left([replace(selection, or_replicated=None)], last.number, after)
        if changed:
            raise _stale(after, changed)

    async def _first_left(self, selections: Sequence[Selection], after: int, through: int) -> int:
        """Return the position of a selected event between two positions that is not removed; 0 if there is none."""
        for selection in selections:
            left = stored_source(self._reader, replace(selection, skip_removed=True), after, through, UNDECODED)
            if (record := await left.run_first(None)) is not None:
                return record.position
        return 0

    async def _unchanged_through(self, queries: Sequence[Query], last: Bookmark, position: int) -> int:
        """Check that an event is still the last match up to a position. Return that position, or an earlier end."""
        if last.number and not await self._is_same_event(last):
            raise ConditionFailedError(last.number, position, lost=True)
        if last.number >= position:
            return position
        records, through, _ = await self.matches(queries, last.number, 1)
        if records and records[0].position <= position:
            raise ConditionFailedError(records[0].position, last.number)
        return min(through, position)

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


def _stale(after: int, position: int) -> StaleBookmarkError:
    return StaleBookmarkError(
        f"after={after} is from before a restore, or from another journal: the event at position {position} differs;"
        " read again from the start"
    )


def _bookmark_in(after: int, selections: Sequence[Selection]) -> Bookmark:
    return after.bookmark_for(selections) if isinstance(after, Position) else Bookmark(after)


def _within(found: dict[int, StoredRecord], limit: int, through: int) -> int:
    """Return the highest position, up to `through`, that includes at most `limit` of the found records."""
    return through if len(found) < limit else min(through, sorted(found)[limit - 1])
