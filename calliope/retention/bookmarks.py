"""The bookmark of a journal's record, and the queries that continue after one.

Such a query carries the bookmark of the last record that it has yielded, and checks it at its start and after each
setback. An unchecked query would go back silently, and its reader would then overwrite the only bookmark that can
show the loss.

The position of a setback cannot replace that check: a store that cannot tell where a loss begins reports too much.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from calliope.errors import StaleBookmarkError, shortened
from calliope.events.bookmark import Bookmark
from calliope.events.recorded_event import RecordedEvent
from calliope.flow import Inlet, Source
from calliope.retention.reader import WholeReader
from calliope.retention.same_event import is_same_event
from calliope.stores.postgres.standby import head_after_standby
from calliope.stores.protocol import head_of
from calliope.stores.record import Selection
from calliope.streams.cursors import JournalCursor
from calliope.streams.epochs import bookmark_of
from calliope.streams.reading import read_for

_TITLE = "a query after a bookmark"
_EXPECTED = 'after must be an int, a text from journal.bookmark, or "0" for the start, not '


async def bookmark_text(reader: WholeReader, record: RecordedEvent[Any]) -> str:
    """Return the bookmark of a record; see `Journal.bookmark`."""
    if not isinstance(record, RecordedEvent):
        raise TypeError(f"bookmark takes one record, such as the last of a batch, not {shortened(record)}")
    if record.journal_id != reader.journal_id:
        raise ValueError(
            f"the record at position {record.position} is from journal {record.journal_id}, not from"
            f" {reader.journal_id}; ask the journal from which it was read"
        )
    setbacks = len(reader.tail.setbacks)
    return str(await _bookmark(reader, record, await head_of(reader), setbacks))


def after_bookmark[R: RecordedEvent[Any]](
    reader: WholeReader, selection: Selection, text: str, inlet_of: Callable[[JournalCursor], Inlet[R]]
) -> Source[R]:
    """Return the records after a bookmark. The source raises `StaleBookmarkError` if a restore concerns its reader.

    Raises:
        TypeError, ValueError: the text is no bookmark.
    """
    if not isinstance(text, str):
        raise TypeError(_EXPECTED + shortened(text))
    if (start := Bookmark.parse(text)) is None:
        raise ValueError(_EXPECTED + shortened(text))
    return Source.from_inlet(lambda: _CheckedInlet(reader, selection, start, inlet_of))


async def _bookmark(reader: WholeReader, record: RecordedEvent[Any], head: int, setbacks: int) -> Bookmark:
    """Return the bookmark of a record that was read when the journal ended at `head`, after so many setbacks."""
    found = await bookmark_of(reader, record.position, record)
    return found.before(await reader.removals.last(head, setbacks))


class _CheckedInlet[R: RecordedEvent[Any]]:
    def __init__(
        self, reader: WholeReader, selection: Selection, start: Bookmark, inlet_of: Callable[[JournalCursor], Inlet[R]]
    ) -> None:
        self._reader = reader
        self._inlet_of = inlet_of
        self._seen = start
        self._checked_setbacks: int | None = None  # how many there were at the last check of `_seen`
        self._cursor = JournalCursor(reader, selection, start.number)
        self._upstream = inlet_of(self._cursor)

    async def pull(self, limit: int, /) -> Sequence[R]:
        # `restart` discards the result of a pull that a setback has overtaken, so `_seen` changes only afterwards.
        chunk, self._seen = await self._reader.tail.setbacks.restart(partial(self._pull, limit))
        return chunk

    async def aclose(self) -> None:
        await self._upstream.aclose()

    async def _pull(self, limit: int) -> tuple[Sequence[R], Bookmark]:
        if self._checked_setbacks != (setbacks := len(self._reader.tail.setbacks)):
            await read_for(self._upstream, self._check)
            await self._upstream.aclose()  # what it has read ahead may be lost
            self._cursor = JournalCursor(self._reader, self._cursor.selection, self._seen.number)
            self._upstream, self._checked_setbacks = self._inlet_of(self._cursor), setbacks
        if not (chunk := await self._upstream.pull(limit)):
            return chunk, self._seen
        # Only a page can lack removed events; records from the tail are complete. So the head of the last page is
        # enough, and a query that has caught up never asks the store for removals.
        find_bookmark = partial(_bookmark, self._reader, chunk[-1], self._cursor.head, setbacks)
        return chunk, await read_for(self._upstream, find_bookmark)

    async def _check(self) -> None:
        seen = self._seen
        if seen.is_bare:
            is_valid = not seen.number or seen.number <= await head_after_standby(self._reader, seen.number, _TITLE)
        else:
            is_valid = await is_same_event(self._reader, seen, _TITLE)
        if not is_valid:
            lost = "an event or a removal" if seen.removal else "an event"
            raise StaleBookmarkError(
                f"the bookmark at position {seen.number} is from before a restore, or from another journal: this"
                f' journal lacks {lost} that the reader has seen. Build a new read model from after="0", and keep the'
                " old one: it may have the only copy of the lost events"
            )
