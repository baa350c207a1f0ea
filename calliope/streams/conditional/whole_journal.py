"""`WholeJournal`: what queries need from the reader of a journal and its archive."""

from collections.abc import Iterable, Sequence
from typing import Protocol

from calliope.stores.protocol import EventStore
from calliope.stores.record import Selection


class RemovedEvents(Protocol):
    """The removed events of one type; see `calliope.retention.ledger.Gap`."""

    @property
    def type(self) -> str:
        """Their stored type name."""
        ...

    @property
    def bases(self) -> tuple[str, ...]:
        """The stored names of their base classes."""
        ...

    @property
    def position(self) -> int:
        """The position of the last one."""
        ...

    @property
    def stream_id(self) -> str:
        """Its stream."""
        ...

    @property
    def sequence_number(self) -> int:
        """Its number."""
        ...

    def all_had_kinds_of(self, tag_starts: Iterable[str]) -> bool:
        """Return whether each had tags of the same kinds as these."""
        ...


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

    def removed(self, selection: Selection, after: int) -> Sequence[RemovedEvents]:
        """Return the archived and deleted events after a position that a selection may include."""
        ...

    def missed(self, selection: Selection, after: int) -> Sequence[RemovedEvents]:
        """Return those of `removed` that it cannot read."""
        ...
