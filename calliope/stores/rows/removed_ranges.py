"""`RemovedRanges`: tells gaps that removed events left from gaps that are damage."""

from collections.abc import Callable, Iterable, Iterator, Sequence

PositionRange = tuple[int, int]
"""The first and the last position of a range."""


def joined_ranges(ranges: Iterable[PositionRange]) -> list[PositionRange]:
    """Return ranges that do not overlap in order, with neighbours joined."""
    joined: list[PositionRange] = []
    for first, last in sorted(ranges):
        if joined and joined[-1][1] + 1 == first:
            joined[-1] = joined[-1][0], last
        else:
            joined.append((first, last))
    return joined


class RemovedRanges:
    """The ranges of removed positions, read only when a gap is met.

    Args:
        following: returns the next ranges that end at a position or after it, in order; none if there are no more.
            Neighbouring ranges are one range.
    """

    def __init__(self, following: Callable[[int], Sequence[PositionRange]]) -> None:
        self._following = following
        self._ranges: Iterator[PositionRange] = iter(())
        self._first = self._last = 0  # of the current range

    def explain(self, first: int, last: int) -> bool:
        """Return whether all positions of a gap were removed. Ask for gaps in ascending order."""
        while self._last < first:
            found = next(self._ranges, None)
            if found is None:
                self._ranges = iter(self._following(first))
                found = next(self._ranges, None)
            if found is None:
                return False
            self._first, self._last = found
        return self._first <= first and last <= self._last
