"""`UnreadChanges`: changes of a key that this program cannot apply yet.

They wait for a program that knows their type, or for an operation on which they build. Changes by one writer to one
type are applied in order, so only the first of them has to be tried again.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from operator import attrgetter

from calliope.stores.versioned import Versioned
from crdts import CrdtError, VersionVector
from replication.keys.states.endings import (
    FORGETS,
    Endings,
    endings_in,
    forgets_itself,
    forgetting_in,
    leaves_nothing,
    rest_after,
)


class UnreadChanges:
    """Keeps changes until they can be applied. Other replicas rely on this one to have them.

    Args:
        changes: the first changes.
    """

    def __init__(self, changes: Iterable[Versioned] = ()) -> None:
        self._waiting: dict[tuple[str, str], list[Versioned]] = {}  # by writer and type, in order
        for change in changes:
            self.add(change)

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def __iter__(self) -> Iterator[Versioned]:
        for changes in self._waiting.values():
            yield from changes

    @property
    def type_names(self) -> set[str]:
        """The types of the changes."""
        return {type_name for _, type_name in self._waiting}

    def add(self, change: Versioned) -> None:
        """Add a change, unless it is already here."""
        changes = self._waiting.setdefault(_name(change), [])
        place = bisect_left(changes, change.counter, key=_counter)
        if place == len(changes) or changes[place].counter != change.counter:
            changes.insert(place, change)

    def first(self) -> list[Versioned]:
        """Return the first change of each writer and type."""
        return [changes[0] for changes in self._waiting.values()]

    def last(self) -> list[Versioned]:
        """Return the last change of each writer and type, not counting those that forget themselves."""
        kept = ((each for each in reversed(changes) if not leaves_nothing(each)) for changes in self._waiting.values())
        return [change for changes in kept for change in islice(changes, 1)]

    def of(self, type_name: str) -> list[Versioned]:
        """Return the changes of a type."""
        return [change for (_, name), changes in self._waiting.items() if name == type_name for change in changes]

    def is_first(self, change: Versioned) -> bool:
        """Return whether a change that `first` returned is still the first."""
        changes = self._waiting.get(_name(change))
        return changes is not None and changes[0] is change

    def take(self, change: Versioned) -> None:
        """Remove a change that `first` returned."""
        name = _name(change)
        del self._waiting[name][0]
        if not self._waiting[name]:
            del self._waiting[name]

    def begins_within(self, type_name: str, version: VersionVector) -> bool:
        """Return whether a version contains an operation of these changes on a type."""
        return any(name[1] == type_name and each[0].counter <= version[name[0]] for name, each in self._waiting.items())

    def forgotten(self, type_name: str) -> VersionVector:
        """Return how far the changes that forget themselves forget the writers of a type."""
        through = VersionVector()
        for change in self:
            if FORGETS in change.metadata and change.items[0].type_name == type_name:
                with suppress(CrdtError):
                    operation = forgetting_in(change)
                    endings = endings_in(operation)
                    if forgets_itself(operation, endings):
                        through = through.merge(VersionVector({name: last.counter for name, last in endings.items()}))
        return through

    def forget(self, type_name: str, endings: Endings) -> None:
        """Remove the changes of some writers up to their endings. What these changes forget stays forgotten."""
        for writer, ending in endings.items():
            changes = self._waiting.pop((writer, type_name), [])
            for change in changes:
                if (rest := rest_after(change, ending)) is not None:
                    self.add(rest)


def _name(change: Versioned) -> tuple[str, str]:
    return change.writer, change.items[0].type_name


_counter = attrgetter("counter")
