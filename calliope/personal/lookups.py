"""Tells the library when a user's function reads personal data that it was not given. It may keep a copy of them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_watchers: ContextVar[list[Callable[[], None]] | None] = ContextVar("calliope_lookups", default=None)


@contextmanager
def watching_lookups(watcher: Callable[[], None]) -> Iterator[None]:
    """Call a function whenever the block, or a task that it starts, reads personal data."""
    token = _watchers.set(watchers := [watcher])
    try:
        yield
    finally:
        watchers.clear()  # a task may outlive the block
        _watchers.reset(token)


def are_lookups_watched() -> bool:
    """Return whether `note_lookup` would tell anyone."""
    return bool(_watchers.get())


def note_lookup() -> None:
    """Say that the current task reads personal data."""
    for watcher in _watchers.get() or ():
        watcher()
