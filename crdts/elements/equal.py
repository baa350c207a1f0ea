"""Finds the element or key that Python calls equal to a value, although its canonical form is another one.

1 equals `Decimal(1)`, and two dataclasses can be equal with fields of other types. Their canonical forms differ, and
must stay as they are: all releases decide by them which elements are one. So a set or map looks for an equal element
before it makes an operation, and the operation names the element that it found. This adds no byte form, and every
replica applies the operation with the same result.

Replicas that concurrently add equal values of different forms store both: they are *twins*. Sets and an `LWWMap` show
twins as one element. An `ORMap` cannot merge their values, so it shows both and warns. A removal names one form, so it
does not beat the concurrent addition of another form. No release may change what that leaves, so reading it warns.
"""
# ruff: noqa: SLF001 - `EncodedValue._was_created` is read as in `has_encoded`, without the time of a call

import warnings
from abc import abstractmethod
from collections.abc import Collection, Iterable, Iterator
from decimal import Decimal
from numbers import Integral
from typing import Any, Literal

from crdts.causality.allowance import check_size
from crdts.causality.clock import Clock
from crdts.causality.encoded_value import EncodedValue, has_encoded
from crdts.elements.atoms import ATOMS, INT_MAX, INT_MIN
from crdts.elements.classes import NAMES
from crdts.elements.forms import ABSENT, distinct, has_one_form, identify, looked_up, restored_item, written
from crdts.support.shortening import shortened

_SPARE = 64
"""How many removed elements an index may have, besides one for each element that is there."""


class Index:
    """The encoded elements of a set or map and of its copies, by their objects. It may still have removed ones.

    Attributes:
        forms: The stored forms that equal each object, in the order of their bytes.
        size: How many stored forms these are in all.
        ambiguous: The keys of `forms` that may have twins: among their own forms, or among the plain elements.
        classes: How many classes were storable when the index was built.
    """

    __slots__ = ("ambiguous", "classes", "forms", "size")

    def __init__(self, stores: tuple[Collection[Any], ...]) -> None:
        self.classes, self.size = len(NAMES), 0
        self.forms: dict[Any, list[EncodedValue]] = {}
        self.ambiguous: set[Any] = set()
        for store in filter(has_encoded, stores):
            for element in store:
                if type(element) is EncodedValue:
                    self.add(element)

    def add(self, element: EncodedValue) -> None:
        """Add an element, unless the index has it."""
        value = restored_item(element)
        forms = self.forms.get(value, [])
        if element not in forms:
            self.size += 1
            self.forms[value] = sorted([*forms, element], key=lambda form: form.data)
            if (forms and not has_one_form(value)) or _may_equal_plain(value):
                self.ambiguous.add(value)


class Demand:
    """Stands for the index of a value and of its copies while they have none, and is false like None.

    Attributes:
        is_felt: Whether one of them has had to build an index. That has only its own elements, so it serves no other.
    """

    __slots__ = ("is_felt",)

    def __init__(self) -> None:
        self.is_felt = False

    def __bool__(self) -> Literal[False]:
        return False


class _Probe:
    """Stands for a value in a lookup, and keeps the key that was equal. A dictionary does not return its keys."""

    __slots__ = ("found", "value")

    def __init__(self, value: Any) -> None:
        self.value = value
        self.found: Any = ABSENT

    def __hash__(self) -> int:
        return hash(self.value)

    def __eq__(self, key: object) -> bool:
        if key != self.value:
            return False
        self.found = key
        return True


class Keyed:
    """What sets and maps have in common: they find their elements or keys as Python does.

    A subclass has the slot `_equals`. It sets it to None when it is emptied, loaded or joined; a copy takes the
    original's `_index_for_copy`. It calls `_note` for each `EncodedValue` that becomes a key in another way. The index
    is built when a lookup first needs it.
    """

    __slots__ = ()

    _equals: Index | Demand | None

    @abstractmethod
    def _stores(self) -> tuple[Collection[Any], ...]:
        """Return the dictionaries whose keys are the stored elements. They may have removed ones too."""

    @abstractmethod
    def _has(self, key: Any) -> bool:
        """Return whether an element is there, given its stored form."""

    def _found(self, value: Any) -> Any:
        """Return the stored form of the element that equals a value, or else one that is not there.

        Raises:
            TypeError: The value has no hash.
        """
        # An int is its own form, unless an encoded element such as `Decimal(1)` may equal it. The second test is
        # `_lacks_encoded`, written out to save a call.
        if type(value) is int and (not EncodedValue._was_created or not (self._equals or self._index()).size):
            return value
        key = looked_up(value)
        return key if self._is_only_form(key) else self._there(value, key)

    def _named(self, value: Any, *, is_added: bool = False) -> Any:
        """Return what an operation calls a value: the equal element, or else its canonical form; see `identify`."""
        kind = type(value)
        if kind is int:  # as in `_found`
            if INT_MIN <= value <= INT_MAX and not (EncodedValue._was_created and (self._equals or self._index()).size):
                return value
        elif kind is str and value.isascii():
            return value
        try:
            key = written(value) if is_added else identify(value)
        except TypeError:  # a Fraction cannot be stored, but it can equal an element
            if is_added or not has_hash(value) or not self._has(key := self._found(value)):
                raise
        if self._is_only_form(key):
            return key
        found = self._there(value, key)
        return self._absent(value, key) if found is ABSENT else found

    def _there(self, value: Any, key: Any) -> Any:
        """Return the stored form that stands for a value, given its canonical form; `ABSENT` if there is none."""
        forms = self._forms_there(value)
        if len(forms) > 1:
            return self._one_of(forms, key)
        return key if self._has(key) else next(iter(forms), ABSENT)

    def _forms_there(self, value: Any) -> list[Any]:
        """Return the stored forms of the elements that equal a value. Several are twins."""
        return list(filter(self._has, self._other_forms(value)))

    def _one_of(self, twins: list[Any], key: Any) -> Any:
        """Return the twin that stands for all. `key` is the canonical form of the value that was looked for."""
        return twins[0]

    def _ambiguous(self) -> Iterable[Any]:
        """Return values among which are all that have several stored forms. Usually there are none."""
        if self._lacks_encoded():
            return ()
        index, stores = self._index(), self._stores()
        ambiguous = [*index.ambiguous]  # a copy in another thread may add to the set
        found = [each for each in ambiguous if len(index.forms[each]) > 1]
        return {*found, *[each for store in stores for each in ambiguous if each in store]}

    def _twins(self) -> list[list[Any]]:
        """Return the forms of each element that is there in several."""
        return [forms for forms in map(self._forms_there, self._ambiguous()) if len(forms) > 1]

    def _hidden(self) -> set[Any]:
        """Return the twins that another one stands for."""
        return {form for twins in self._twins() for form in set(twins) - {self._one_of(twins, ABSENT)}}

    def _shown_keys(self, keys: Collection[Any]) -> tuple[Collection[Any], Collection[Any]]:
        """Return some stored forms without hidden twins, and what users see of them."""
        shown = distinct(keys)
        if shown is not keys and has_encoded(shown) and (hidden := self._hidden()):
            keys = [key for key in keys if key not in hidden]
            shown = distinct(keys)
        return keys, shown

    @property
    def _collects(self: Any) -> bool:
        """Whether a method can make more operations than the one that it returns."""
        return not isinstance(self._clock, Clock) or self._clock.listener is not None

    def _absent(self, value: Any, key: Any) -> Any:
        """Return what an operation calls a value that equals no element, given its canonical form."""
        return key

    def _named_for_removal(self: Any, value: Any) -> Any:
        """Return what a removal calls a value. If several elements equal it, first remove all but that one."""
        kind = type(value)  # the usual cases of `_named` are written out, to save a call
        if kind is int:
            if INT_MIN <= value <= INT_MAX and not (EncodedValue._was_created and (self._equals or self._index()).size):
                return value
        elif kind is str and value.isascii():
            return value
        key = self._named(value)
        if self._is_only_form(key):
            return key
        key, *others = self._forms_there(value) or [key]
        if others and not self._collects:
            warnings.warn(
                f"{len(others) + 1} elements of this {self.type_name} equal {shortened(value, 100)}, and remove can "
                "return only one operation. Call it again for the others, or call listen first",
                RuntimeWarning,
                stacklevel=3,
            )
            return key
        for other in others:  # they are encoded, so each stands only for itself
            self.remove(other)
        return key

    def _is_only_form(self, key: Any) -> bool:
        """Return whether it is sure, without a search, that no other element equals the one with a canonical form."""
        return key is not ABSENT and type(key) is not EncodedValue and self._lacks_encoded()

    def _other_forms(self, value: Any) -> Iterator[Any]:
        """Yield stored forms that equal a value, plain ones first. Their elements may have been removed."""
        if has_one_form(value) or not has_hash(value):
            return
        if isinstance(value, Integral):  # a Decimal cannot compare itself with an integer of NumPy
            value = int(value)
        probe = _Probe(value)
        if any(probe in store for store in self._stores()):
            yield probe.found
        if not self._lacks_encoded():
            yield from self._index().forms.get(value, ())

    def _lacks_encoded(self) -> bool:
        """Return whether it is sure that no element is encoded. Without an `EncodedValue`, no index is built."""
        return not (EncodedValue._was_created and (self._equals or self._index()).size)

    def _index(self) -> Index:
        index = self._equals
        if not index or index.classes != len(NAMES):  # a new class makes more elements readable
            if isinstance(index, Demand):
                index.is_felt = True
            self._equals = index = Index(self._stores())  # type: ignore[misc] # the subclass has the slot
        return index

    def _index_for_copy(self) -> Index | Demand | None:
        """Return the `_equals` of a new copy.

        A value that only receives operations needs no index. Once a copy has needed one, it builds one all the same,
        so that its later copies share it.
        """
        index = self._equals
        if index is None:
            if EncodedValue._was_created:
                self._equals = index = Demand()  # type: ignore[misc] # the subclass has the slot
            return index
        return index if isinstance(index, Demand) and not index.is_felt else self._index()

    def _inherit_index(self, earlier: Keyed, changed: Iterable[Any]) -> None:
        """Share the index of an earlier copy instead of building one. `changed` has all stored keys that it lacks."""
        index = earlier._equals
        if self._equals or not index or self._has_outlived(index):
            return
        for key in changed:
            if type(key) is EncodedValue:
                index.add(key)
        self._equals = index  # type: ignore[misc] # the subclass has the slot

    def _has_outlived(self, index: Index) -> bool:
        """Return whether an index is mostly removed elements."""
        return index.size > 2 * sum(map(len, self._stores())) + _SPARE

    def _note(self, key: EncodedValue) -> None:
        """Add a new element to the index. An index that is mostly removed elements is dropped, and built anew."""
        index = self._equals
        if index and self._has_outlived(index):
            self._equals = None  # type: ignore[misc] # the subclass has the slot
        elif index:
            index.add(key)


def _may_equal_plain(value: Any) -> bool:
    """Return whether an encoded object may equal a plain element, as `Decimal(1)` and `Decimal("0.5")` do."""
    if isinstance(value, Decimal):
        return value == value.to_integral_value() or value == Decimal.from_float(float(value))
    return all(map(_may_equal_plain, value)) if type(value) is tuple else isinstance(value, ATOMS)


def has_hash(value: Any) -> bool:
    """Return whether a value can be looked for in a set of Python."""
    try:
        if isinstance(value, tuple) or type(value) in NAMES:
            check_size(value, is_stored=False)  # the hash of far too large a value could take as long as a copy
        hash(value)
    except TypeError, ValueError:
        return False
    return True
