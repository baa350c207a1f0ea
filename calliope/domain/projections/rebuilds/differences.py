"""`Difference`: compares two tables by merging their sorted rows, so memory does not grow with the rows."""

from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from calliope.domain.projections.target import NextRows, Row

EXAMPLES = 10
"""How many rows of each kind a `Difference` has."""

_RANKS = {type(None): 0, int: 1, float: 1, str: 2, bytes: 3}


@dataclass(frozen=True)
class Difference:
    """How a table differs from a rebuilt one. A changed row is both missing and unexpected.

    Attributes:
        table: its name.
        missing: how many rows only the rebuilt table has.
        unexpected: how many rows only the view has.
        columns: the columns whose values differ. A column whose values have only changed rows is not among them.
        missing_rows: the first ten. They may have personal data, so `str` and `repr` leave them out. On PostgreSQL,
            their values are texts.
        unexpected_rows: the same.
    """

    table: str
    missing: int
    unexpected: int
    columns: list[str]
    missing_rows: list[dict[str, Any]] = field(repr=False)
    unexpected_rows: list[dict[str, Any]] = field(repr=False)

    def __str__(self) -> str:
        counts = f"table {self.table}: {self.missing:,} missing and {self.unexpected:,} unexpected rows"
        is_changed = self.missing and self.unexpected and self.columns
        return f"{counts}, which differ in {', '.join(self.columns)}" if is_changed else counts


class _Side:
    """One of the two tables: the rows that wait for the comparison, and a summary of those that only it has."""

    def __init__(self, columns: Sequence[str], next_rows: NextRows) -> None:
        self._columns, self._next_rows = columns, next_rows
        self._has_ended = False
        self.waiting = deque[Row]()
        self.count, self.examples, self.checksums = 0, list[dict[str, Any]](), Counter[str]()

    async def refill(self) -> None:
        if not self.waiting and not self._has_ended:
            self.waiting.extend(await self._next_rows())
            self._has_ended = not self.waiting

    def take_unmatched(self) -> None:
        row = dict(zip(self._columns, self.waiting.popleft(), strict=False))
        self.count += 1
        for column, value in row.items():
            self.checksums[column] += hash(repr(value))  # the hash of a number is that number, and sums would collide
        if self.count <= EXAMPLES:
            self.examples.append(row)


async def compare(table: str, columns: Sequence[str], expected: NextRows, actual: NextRows) -> Difference:
    """Return how the actual rows differ from the expected ones. Both have the order of `Snapshot.rows`."""
    rebuilt, view = _Side(columns, expected), _Side(columns, actual)
    left, right = rebuilt.waiting, view.waiting
    while True:
        await rebuilt.refill()
        await view.refill()
        if not left and not right:
            break
        if left and right and left[0] == right[0]:
            while left and right and left[0] == right[0]:
                del left[0], right[0]
        elif not right or (left and _order(left[0]) < _order(right[0])):
            rebuilt.take_unmatched()
        else:
            view.take_unmatched()
    changed = [each for each in columns if rebuilt.checksums[each] != view.checksums[each]]
    return Difference(table, rebuilt.count, view.count, changed, rebuilt.examples, view.examples)


def _order(row: Row) -> list[tuple[int, Any]]:
    return [(_RANKS[type(value)], value) for value in row]
