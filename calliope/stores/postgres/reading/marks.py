"""`NewMarks`: reads the marks that `history.py` keeps of the newest writes.

While other processes write, most pages end at a head that is not marked yet. So the statement of a page also brings
the missing marks, which saves the reader a second round trip.
"""

from collections.abc import Sequence

from calliope.limits import POSITION_MAX
from calliope.stores.postgres.client.rows import Connection, fetched

Mark = tuple[int, int, int]
"""Position, sequence number and timestamp of an event. Together they distinguish it from a successor."""

MARKS_WITH_COMMIT_MAX = 256
"""A commit brings the marks of so many events of other processes at most, because it holds the lock meanwhile."""

_ROWS_WITH_PAGE = 1_024

# The subquery hides the position from the planner, which would otherwise prefer a new plan for each execution.
MARKS_WITH_PAGE = (
    'ARRAY(SELECT unnest(ARRAY[position, sequence_number, "timestamp"]) FROM (SELECT * FROM event'
    f" WHERE position > (SELECT %(marked)s::bigint) ORDER BY position LIMIT {_ROWS_WITH_PAGE}) AS unmarked)"
)
"""An expression for the three numbers of each mark after the position `marked`, in one array."""

_NEWEST = (
    'SELECT position, sequence_number, "timestamp" FROM event WHERE position > %(after)s AND position <= %(head)s'
    " ORDER BY position DESC LIMIT %(limit)s"
)


class NewMarks:
    """Reads marks with one connection.

    Attributes:
        connection: the connection to read with.
        marked: the next pages bring the marks after this position.
    """

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.marked = POSITION_MAX
        self._after, self._head = POSITION_MAX, 0
        self._numbers: Sequence[int] = ()

    def note(self, numbers: Sequence[int], head: int) -> None:
        """Keep the value of `MARKS_WITH_PAGE` from a statement that saw this head."""
        if len(numbers) < 3 * _ROWS_WITH_PAGE:  # otherwise the newest marks may be missing
            self._after, self._head, self._numbers = self.marked, head, numbers

    def newest(self, after: int, head: int, limit: int) -> list[Mark]:
        """Return the marks of the last rows after a position and up to the head, in order."""
        if self._after <= after and head <= self._head:
            marks = zip(self._numbers[::3], self._numbers[1::3], self._numbers[2::3], strict=True)
            return sorted([mark for mark in marks if after < mark[0] <= head])[-limit:]
        return list(reversed(fetched(self.connection, _NEWEST, {"after": after, "head": head, "limit": limit})))
