"""`Opening`: a journal that each process opens for itself, when it first needs it."""

import threading
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager
from typing import Any, NamedTuple, TypeVar

from calliope.domain import Projection
from calliope.errors import JournalClosedError
from calliope.journal import Journal
from calliope.runtime.forks import fork_count
from calliope.stores.memory import MemoryStore
from calliope.synchronous.bridge import ThreadBridge

T = TypeVar("T")


class Opened(NamedTuple):
    """The journal of one process.

    Attributes:
        journal: the open journal.
        views: closes the views that were opened for projections, before the journal.
        bridge: leads to its event loop. Closing it closes the journal.
        block: in which the journal is open. The garbage collector would leave it.
    """

    journal: Journal
    views: AsyncExitStack
    bridge: ThreadBridge
    block: AbstractContextManager[AsyncExitStack]


class Opening:
    """Opens a journal at most once in each process.

    Args:
        new_journal: returns the journal, not yet entered.
    """

    def __init__(self, new_journal: Callable[[], Journal]) -> None:
        self._new_journal = new_journal
        self._is_closed = False
        self._opened: dict[int, Opened] = {}
        self._locks: dict[int, threading.RLock] = {}  # a child never gets the lock that a thread of its parent held

    def opened(self) -> Opened:
        """Return the journal of this process. If opening it fails, the next call tries again.

        Raises:
            JournalClosedError: it was closed, or it is in the memory of the parent process.
        """
        forks = fork_count()
        if not self._is_closed and (opened := self._opened.get(forks)) is not None:
            return opened
        with self._lock():
            if self._is_closed:
                raise JournalClosedError("the journal is closed")
            if forks not in self._opened:
                self._opened[forks] = self._open()
            return self._opened[forks]

    def close(self) -> None:
        """Close the journal of this process for good."""
        with self._lock():
            opened = self._opened.get(fork_count())
            was_closed, self._is_closed = self._is_closed, True
        if opened is not None and not was_closed:
            opened.bridge.close()

    def _open(self) -> Opened:
        if any(isinstance(each.journal.store, MemoryStore) for each in self._opened.values()):
            raise JournalClosedError("this journal is in the memory of the parent process; a fork cannot use it")
        journal, bridge = self._new_journal(), ThreadBridge()
        block = bridge.entered(_with_views(journal))
        try:
            return Opened(journal, block.__enter__(), bridge, block)
        except BaseException:
            bridge.close()
            raise

    def _lock(self) -> threading.RLock:
        return self._locks.setdefault(fork_count(), threading.RLock())


@asynccontextmanager
async def _with_views(journal: Journal) -> AsyncIterator[AsyncExitStack]:
    async with journal, AsyncExitStack() as views:
        yield views


async def with_open_view(made: T, views: AsyncExitStack) -> T:
    """Return an object. If it is a projection whose view is not open, such as a new `SqlView`, open that first."""
    view: Any = made.target if isinstance(made, Projection) else None
    if not getattr(view, "is_open", True):
        await views.enter_async_context(view)
    return made
