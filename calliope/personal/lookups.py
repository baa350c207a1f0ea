"""Tells the library when a user's function reads personal data that it was not given. It may keep a copy of them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar


class Lookups:
    """The reads of one kind."""

    def __init__(self, name: str) -> None:
        self._watchers: ContextVar[list[Callable[[str], None]] | None] = ContextVar(name, default=None)

    @contextmanager
    def watching(self, watcher: Callable[[str], None]) -> Iterator[None]:
        """Call a function with the source whenever the block, or a task that it starts, reads personal data."""
        token = self._watchers.set(watchers := [watcher])
        try:
            yield
        finally:
            watchers.clear()  # a task may outlive the block
            self._watchers.reset(token)

    @property
    def are_watched(self) -> bool:
        """Whether `note` would tell anyone."""
        return bool(self._watchers.get())

    @property
    def block(self) -> object:
        """Something whose identity tells the current block of `watching` from others."""
        return self._watchers.get()

    def note(self, source: str = "") -> None:
        """Say that the current task reads personal data."""
        for watcher in self._watchers.get() or ():
            watcher(source)


IN_JOURNALS = Lookups("calliope_lookups_in_journals")

IN_VIEWS = Lookups("calliope_lookups_in_views")
"""The source is the name of the view's projection."""
