"""`Turns`: decides when callers should commit in two alternating halves instead of all together.

A commit wakes all its callers at once, and their next requests gather for the next commit. The database is idle while
they gather, and the event loop is idle while the database commits. With many callers it is faster to keep both busy:
one half of them commits while the other half wakes up and sends its next requests.

    together    gather ▒▒▒▒▒▒        ▒▒▒▒▒▒        ▒▒▒▒▒▒
                commit       ███████       ███████

    in turn     gather ▒▒▒▒▒▒ ▒▒▒ ▒▒▒ ▒▒▒ ▒▒▒ ▒▒▒
                commit    ████████████████████████

This needs one commit more for the same requests. So it pays only where a commit costs less time than gathering: not
with a slow disk or a slow network. The fixed cost of a commit cannot be measured directly, but it is at most the time
that any commit waited for the database. Using that time as the limit never makes callers slower.
"""

TURN_REQUESTS_MIN = 64
"""Fewer requests than this do not justify a commit of their own."""

SLOWER_AT_MOST = 1.25
"""The assumed wait grows at most by this factor per commit, because one slow disk access says little about the next."""


class Turns:
    """Decides how many of the gathered requests go into the next commit.

    The event loop reports how long gathering takes, and the committing thread how long it waits for the database.
    """

    __slots__ = ("_gathering_seconds_each", "_waiting_seconds")

    def __init__(self) -> None:
        self._gathering_seconds_each = 0.0
        self._waiting_seconds = float("inf")

    def gathered(self, count: int, seconds: float) -> None:
        """Note how long it took to wake `count` callers and to receive their next requests."""
        self._gathering_seconds_each = seconds / count

    def waited(self, seconds: float) -> None:
        """Note how long the end of a commit waited for the database."""
        self._waiting_seconds = min(seconds, SLOWER_AT_MOST * self._waiting_seconds)

    def share(self, gathered: int, committed: int = 0) -> int:
        """Return how many of the gathered requests to commit next.

        Args:
            gathered: the number of gathered requests.
            committed: the number of requests that were just committed and whose callers still wait. These callers are
                the other half.

        Returns:
            0 means: first wake the callers of the committed requests, so that they gather with the others.
        """
        callers = gathered + committed
        if gathered >= TURN_REQUESTS_MIN and self._pay(callers):
            return min(gathered, max(TURN_REQUESTS_MIN, (callers + 1) // 2))
        return 0 if committed else gathered

    def _pay(self, callers: int) -> bool:
        gathering_seconds = callers * self._gathering_seconds_each
        return callers >= 2 * TURN_REQUESTS_MIN and self._waiting_seconds < gathering_seconds
