"""`LagSearch`: finds the first event that a projection has not handled.

A projection of rare events can be millions of positions before the end and still have nothing to do. A page that asks
every few seconds must not read these positions again and again, so a search remembers how far it has come.
"""

import math

import anyio

from calliope.journal import Journal
from calliope.stores.record import Selection, StoredRecord


class LagSearch:
    """The searches in one journal.

    Args:
        seconds: a search pauses after the page during which this time ends. The next one continues there.
    """

    def __init__(self, seconds: float = math.inf) -> None:
        self._seconds = seconds
        # For each name: no event of the selection is between these positions, until the server loses events again.
        self._empty: dict[str, tuple[tuple[Selection, int], int, int]] = {}

    async def first(
        self, journal: Journal, name: str, selection: Selection, after: int
    ) -> tuple[StoredRecord | None, bool]:
        """Return the first event of a projection after a position, or None; and whether the search has ended.

        Raises:
            CorruptRecordError: the search has met a damaged record.
        """
        searched = selection, len(journal.store.tail.setbacks)
        known, start, through = self._empty.get(name, (None, 0, 0))
        if known != searched or not start <= after <= through:
            through = after
        ends_at = anyio.current_time() + self._seconds
        while True:
            page = await journal.reader.read_all(selection, after=through, limit=1)
            first = page.records[0] if page.records else None
            through = max(through, page.through if first is None else first.position - 1)
            self._empty[name] = searched, after, through
            if first is not None or page.complete:
                return first, True
            if anyio.current_time() >= ends_at:
                return None, False
