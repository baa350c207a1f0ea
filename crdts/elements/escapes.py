"""Finds an element that a removal should have beaten, but that was added in another form; see `equal.py`.

A removal is forgotten when it is stable, so the element is noted when the second of the two operations arrives. The
note is only in memory, so it is logged at once. The warning, which a program may turn into an error, comes when the
program reads the element: applying an operation must never raise.
"""

import logging
import warnings
from abc import abstractmethod
from collections.abc import Iterable
from typing import Any, Self

from crdts.causality.packed_dots import EVERYTHING, Seen
from crdts.elements.equal import Keyed
from crdts.elements.forms import restored_item
from crdts.shortening import shortened

_log = logging.getLogger("calliope.crdts")


class Beatable(Keyed):
    """A set or map in which a removal can beat a concurrent addition. A subclass has the slot `_escaped`."""

    __slots__ = ()

    _escaped: frozenset[Any]
    type_name: Any

    @abstractmethod
    def _dots_of(self, key: Any) -> Iterable[int]:
        """Return the dots of the operations that decide whether a stored form is there."""

    @abstractmethod
    def _beats(self, removed: Any, kept: Any) -> bool:
        """Return whether a form has a removal that would beat a concurrent addition like that of another form."""

    def _note_escapes(self, key: Any, seen: Seen) -> None:
        """Look at the twins of a stored form, after an operation has changed it."""
        escaped = self._escaped - {key} if self._escaped else self._escaped
        if seen is not EVERYTHING and not self._is_only_form(key):
            for other in self._other_forms(restored_item(key)):
                if not all(map(seen, self._dots_of(other))):
                    pairs = ((key, other), (other, key))
                    escaped |= {kept for removed, kept in pairs if self._has(kept) and self._beats(removed, kept)}
        self._log_escapes(escaped)
        self._escaped = escaped  # type: ignore[misc] # the subclass has the slot

    def _beaten(self) -> set[tuple[Any, Any]]:
        """Return the pairs of a removed form and one that is there, whether or not they were concurrent."""
        groups = [list(self._other_forms(value)) for value in self._ambiguous()]
        pairs = ((removed, kept) for forms in groups for kept in filter(self._has, forms) for removed in forms)
        return {pair for pair in pairs if self._beats(*pair)}

    def _join_escapes(self, other: Self, known: set[tuple[Any, Any]] | None) -> None:
        """Note what a join has brought together. `known` is the earlier `_beaten`, or None if this is a copy."""
        new = set() if known is None else self._beaten() - known
        met = new and new - other._beaten()
        escaped = {kept for _, kept in met}
        self._log_escapes(escaped)
        self._escaped |= other._escaped | escaped  # type: ignore[misc] # the subclass has the slot

    def _log_escapes(self, forms: Iterable[Any]) -> None:
        for form in forms:
            if form not in self._escaped:
                _log.warning("a concurrent removal has missed an element: %s", self._escape_of(form))

    def _warn_of_escapes(self, forms: Iterable[Any]) -> None:
        for form in filter(self._has, forms):
            warnings.warn(self._escape_of(form), RuntimeWarning, stacklevel=3)

    def _escape_of(self, form: Any) -> str:
        return (
            f"this {self.type_name} still has {shortened(restored_item(form), 100)}, although a replica has "
            "removed an equal value of another type, such as Decimal(1) for 1. Remove it again, and give it the "
            "same types on all replicas"
        )
