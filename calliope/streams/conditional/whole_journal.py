"""`WholeJournal`: what queries need from the reader of a journal and its archive."""

from collections.abc import Collection
from typing import Protocol

from calliope.stores.protocol import EventStore


class WholeJournal(EventStore, Protocol):
    """A store for reading. What it tells of removals includes all that its reads have passed."""

    @property
    def wrapped(self) -> EventStore:
        """The journal without its archive."""
        ...

    @property
    def archive_id(self) -> str:
        """The id of the archive that it reads; empty without one."""
        ...

    @property
    def removed_types(self) -> frozenset[str]:
        """The type names of archived and deleted events."""
        ...

    def check_removed_had(self, type_name: str, tag_starts: Collection[str], after: int) -> None:
        """Raise `EventsRemovedError` if an unreadable event after a position may lack a tag with such a start."""
        ...
