"""Warns when an undo in a counter may count twice.

An undo adds an amount, and every release must compute the same sum. So two undos can bring the same removed amount
back, and an undo can subtract an amount that a concurrent removal has taken too.

The operation of an undo ends with a *mark*: it adds and subtracts one huge amount, which says what the undo did. A
state has no room for marks, so a counter remembers them only in memory. They never decide what an operation does.
"""

import logging
from typing import Final, NamedTuple

logger: Final = logging.getLogger("calliope.crdts")

MARK_MIN: Final = 0x756E_6400_0000_0000
MARK_STOP: Final = MARK_MIN + (1 << 48)

RETURNED_TWICE: Final = "another change may have brought the same removed amount back"
TAKEN_TWICE: Final = "a removal has taken the same step back"
TIDIED: Final = "after tidying, it is unknown whether a removal has taken the same step back"


class Undo(NamedTuple):
    """What an undo did to a counter.

    Attributes:
        taken: The number of the replica's own operation that it reversed; 0 if there is none.
        restores: Whether it brought removed amounts back.
    """

    taken: int
    restores: bool

    @classmethod
    def of(cls, mark: int) -> "Undo":
        """Return the undo that a mark describes."""
        return cls((mark - MARK_MIN) // 2, bool(mark % 2))

    @property
    def mark(self) -> int:
        """The amount that describes the undo."""
        return min(MARK_MIN + 2 * self.taken + self.restores, MARK_STOP)


def warn_of_amount(replica_id: str, amount: int, reason: str) -> None:
    """Say that the amount of an undo may count twice."""
    logger.warning(
        "an undo of %r has changed a counter by %+d, which may count twice: %s. All replicas agree. Read the counter, "
        "and correct it on one replica by increment or decrement",
        replica_id,
        amount,
        reason,
    )
