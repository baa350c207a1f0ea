"""`WholeJournal`: what queries need from the reader of a journal and its archive."""

from abc import abstractmethod
from collections.abc import Iterable, Sequence
from typing import Protocol

from calliope.stores.read_only import ReadOnlyStore
from calliope.stores.record import Selection
from calliope.stores.store import Store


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


class WholeJournal(ReadOnlyStore):
    """A store for reading. What it tells of removals includes all that its reads have passed.

    Attributes:
        journal_store: the journal without its archive. It can write, unless the journal is open for reading only.
        removed_types: the type names of the archived and deleted events that `read_all` has passed.
    """

    def __init__(self, store: Store) -> None:
        super().__init__(store, store.journal_id)
        self.journal_store = store
        self.removed_types = frozenset[str]()

    @property
    @abstractmethod
    def archive_id(self) -> str:
        """The id of the archive that it reads; empty without one."""

    @abstractmethod
    def removed(self, selection: Selection, after: int) -> Sequence[RemovedEvents]:
        """Return the archived and deleted events after a position that a selection may include."""

    @abstractmethod
    def missed(self, selection: Selection, after: int) -> Sequence[RemovedEvents]:
        """Return those of `removed` that it cannot read."""
