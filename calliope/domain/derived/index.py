"""The durable index of a derived stream: the journal positions of some of its numbers.

About every thousandth number has a *mark*: a snapshot whose id ends with the number and whose state is the position.
Another snapshot, the *frontier*, contains the highest number with a mark. The journal alone determines the marks. So a
reader that passes a place without a mark sets it, and all readers set the same marks.

Invariant: if the frontier is at a number, every multiple of the interval up to it has had its mark.
Invariant: if a mark is lost, reading starts at the one before it; the numbers stay the same.
"""

import logging
from typing import NamedTuple

from calliope.errors import JournalClosedError, JournalError
from calliope.journal import Journal

_logger = logging.getLogger(__name__)


class IndexPoint(NamedTuple):
    """A place in both numberings.

    Attributes:
        number: the sequence number in the derived stream.
        position: the position of that record in the journal.
    """

    number: int
    position: int


BEGINNING = IndexPoint(0, 0)


class DerivedIndex:
    """The marks of one derived stream.

    Args:
        journal: the journal that stores them.
        name: the name of the derived stream, with everything that determines its numbers.
        interval: the number of records between two marks.
    """

    def __init__(self, journal: Journal, name: str, interval: int) -> None:
        self._journal = journal
        self._name = f"calliope:derived:{name}:{interval}"
        self._interval = interval

    async def nearest(self, number: int) -> IndexPoint:
        """Return the last mark at or before a number."""
        frontier = await self._load("frontier")
        if frontier is None or frontier.number <= number:
            return frontier or BEGINNING
        for marked in range(number - number % self._interval, 0, -self._interval):
            mark = await self._load(str(marked))
            if mark is not None and mark.number == marked:
                return mark
        return BEGINNING

    def is_marked(self, number: int) -> bool:
        """Return whether a number should have a mark."""
        return number % self._interval == 0

    async def keep(self, mark: IndexPoint) -> None:
        """Save a mark durably. A failure is only logged, because reading works without it."""
        try:
            frontier = await self._load("frontier")
            if frontier is None or frontier.number < mark.number:
                await self._save(str(mark.number), mark)
                await self._save("frontier", mark)  # after the mark, see the invariant
        except JournalClosedError:
            raise
        except JournalError as error:
            _logger.warning(
                "%s: the mark at %d was not saved, so it will be read again: %s", self._name, mark.number, error
            )

    async def _load(self, which: str) -> IndexPoint | None:
        snapshot = await self._journal.snapshots.load_snapshot(f"{self._name}:{which}", int)
        return None if snapshot is None else IndexPoint(snapshot.sequence_number, snapshot.state)

    async def _save(self, which: str, mark: IndexPoint) -> None:
        await self._journal.snapshots.save_snapshot(
            f"{self._name}:{which}", mark.position, sequence_number=mark.number, keep=1
        )
