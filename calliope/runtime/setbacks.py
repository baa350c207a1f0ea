"""A *setback*: the server of an open journal has lost its newest events, and gives their positions to new ones.

Offsets, states and versions in memory are then wrong, but look valid. So work that relies on them begins again after a
setback, as it would after a kill.

Ending that work is not enough. One of its writes may wait for the server, and would put a lost offset, or a decision on
lost events, into the restored journal. So a store asks `known_to_caller` when it accepts an append or a snapshot, and
compares that number just before it writes. The number is in the context, because the handlers of users write too.
"""

from collections.abc import Awaitable, Callable
from contextvars import ContextVar

import anyio

from calliope.errors import StorageError

REFUSED = "the journal has lost events on which this request may rely; nothing was written: read again, then repeat it"

REMEDY = (
    "Reload what has read the lost events from a live query without a bookmark, or from a feed without records_of or"
    " with checked_ids=false"
)
"""Ends the log line of a setback. Nothing else tells these readers."""


class SetbackError(StorageError):
    """The caller relies on what it has read before a setback."""


class Setbacks(list[int]):
    """The positions to which one open journal went back. The list only grows."""

    def __init__(self) -> None:
        self._scopes: set[anyio.CancelScope] = set()

    def add(self, position: int) -> None:
        """Note a setback, and cancel the work that restarts."""
        self.append(position)
        for scope in self._scopes:
            scope.cancel()

    def known_to_caller(self) -> int | None:
        """Return how many setbacks there were when the caller's work began; None outside `retry` and `restart`."""
        for attempt in _attempts.get():
            if attempt.setbacks is self:
                return attempt.known
        return None

    def check(self) -> None:
        """Raise `SetbackError` if there was a setback since the caller's work began."""
        if self and self.known_to_caller() not in (None, len(self)):
            raise SetbackError(REFUSED)

    async def retry[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Return the result of work that must not take effect twice. Repeat it only if it raises `SetbackError`."""
        while True:
            with _Attempt(self) as known:
                try:
                    return await work()
                except SetbackError:
                    if known == len(self):  # the enclosing work is outdated
                        raise

    async def restart[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Return the result of work that can continue after a kill. At each setback, cancel it and start it again."""
        while True:
            with _Attempt(self) as known, anyio.CancelScope() as scope:
                self._scopes.add(scope)
                try:
                    result = await work()
                except Exception:
                    if known == len(self):  # otherwise the setback may be its cause; if not, it will come again
                        raise
                finally:
                    self._scopes.discard(scope)
            if known == len(self):
                return result


class _Attempt:
    """Keeps the number of known setbacks in the context during a block."""

    __slots__ = ("_token", "known", "setbacks")

    def __init__(self, setbacks: Setbacks) -> None:
        self.setbacks: Setbacks | None = setbacks
        self.known = len(setbacks)

    def __enter__(self) -> int:
        self._token = _attempts.set((*_attempts.get(), self))
        return self.known

    def __exit__(self, *_: object) -> None:
        self.setbacks = None  # a task that outlives the block still has this object in its context
        _attempts.reset(self._token)


_attempts = ContextVar[tuple[_Attempt, ...]]("attempts", default=())
