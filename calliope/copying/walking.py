"""Read journals completely in the order of positions: one journal, or two side by side."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from calliope.limits import POSITION_MAX
from calliope.stores.protocol import EventStore
from calliope.stores.record import Selection, StoredRecord

PAGE_RECORDS = 4_096
"""The number of records to read and submit together; a page with large records ends earlier."""


@dataclass(frozen=True)
class Scope:
    """The records of a journal that belong to a copy.

    Attributes:
        selection: what the store reads.
        adapted: turns a page into the records of the copy; it may leave out or change some.
    """

    selection: Selection = field(default_factory=lambda: Selection(skip_removed=True))
    adapted: Callable[[Sequence[StoredRecord]], list[StoredRecord]] = list


class Walk:
    """Reads the records of a journal, page by page.

    Args:
        store: the store to read.
        scope: the records to read.
        after: start after this position.
        through: the last position to read.
        limit: how many records to read at once; by default `PAGE_RECORDS`.

    Attributes:
        after: everything up to this position was read.
    """

    def __init__(
        self, store: EventStore, scope: Scope, after: int, through: int = POSITION_MAX, limit: int | None = None
    ) -> None:
        self._limit = limit or PAGE_RECORDS
        self.after = after
        self._store = store
        self._scope = scope
        self._through = through

    async def next_page(self) -> list[StoredRecord]:
        """Return the next records, or an empty list at the end."""
        while self.after < self._through:
            page = await self._store.read_all(self._scope.selection, after=self.after, limit=self._limit)
            records = self._scope.adapted([each for each in page.records if each.position <= self._through])
            self.after = max(self.after, page.through)
            if records or page.complete:
                return records
        return []


class SideBySide:
    """Reads two walks in stretches of equal length.

    Args:
        one: the first walk.
        other: the second walk.
    """

    def __init__(self, one: Walk, other: Walk) -> None:
        self._walks = one, other
        self._ahead: list[list[StoredRecord]] = [[], []]

    async def next_stretch(self) -> tuple[list[StoredRecord], list[StoredRecord]]:
        """Return the next records of both walks, the same number of each; a walk that has ended returns none."""
        for index, walk in enumerate(self._walks):
            if not self._ahead[index]:
                self._ahead[index] = await walk.next_page()
        one, other = self._ahead
        length = min(len(one), len(other)) or max(len(one), len(other))
        self._ahead = [one[length:], other[length:]]
        return one[:length], other[:length]
