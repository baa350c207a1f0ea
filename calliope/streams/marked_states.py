"""Finds the people whose data are in the `Personal` fields of a state that a program saves itself.

Such a state can hold more than its events, for example an address that the program has looked up. A snapshot is
encrypted as a whole, so a mark counts at any depth, and needs no value for forgotten people.
"""

from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from functools import lru_cache
from typing import Any, NamedTuple

from typing_extensions import is_typeddict

from calliope.events.layouts import layout_of
from calliope.events.values.generics import bound_of, filled_hints
from calliope.events.values.parts import CLASSES_REMEMBERED_MAX, DICTS, Groups
from calliope.personal.marks import Personal, mark_of_class, parts_of
from calliope.personal.snapshots import UNNAMED
from crdts.elements.marks import hints_of

_SEVERAL = (list, tuple, set, frozenset)


class _Marked(NamedTuple):
    """What the annotations of a class say: its marked fields, and the `TypedDict` classes that they name."""

    fields: list[tuple[str, Personal]]
    typed_dicts: list[type]


def people_in(state: Any, groups: Groups, state_type: Any = None) -> set[str]:
    """Return the people who have data in a state with these `groups_in`, also `UNNAMED`.

    `state_type` declares the type of plain data, such as `dict[str, Email]`.
    """
    people, typed_dicts = set[str](), list[type]()
    if state_type is not None:
        whole = _marked_in({"": state_type})
        people.update(UNNAMED for _, mark in whole.fields if _has_data(state, mark))
        typed_dicts += whole.typed_dicts
    for kind, values in groups:
        fields, inner = _marked(kind)
        people.update(_people_of(values, fields, lambda value, name: getattr(value, name, None)) if fields else ())
        typed_dicts += inner
    for kind in typed_dicts:  # the list grows
        fields, inner = _marked(kind)
        typed_dicts += [each for each in inner if each not in typed_dicts]
        # A dict does not show its `TypedDict`, so each one with a marked key counts.
        people.update(_people_of(_dicts_in(groups), fields, dict.get))
    return people


def _dicts_in(groups: Groups) -> Iterator[dict[Any, Any]]:
    return (value for kind, values in groups if kind is dict for value in values)


@lru_cache(CLASSES_REMEMBERED_MAX)
def _marked(kind: type) -> _Marked:
    layout, hints = layout_of(kind), hints_of(kind)
    written = {each.name: hints.get(each.name, each.hint) for each in (layout.fields if layout else ())}
    found = _marked_in(filled_hints(kind, written, bound_of))
    if (of_class := mark_of_class(kind)) is not None:
        others = {*of_class.subjects, *dict(found.fields)}
        found.fields.extend((name, of_class) for name in written if name not in others)
    return found


def _marked_in(hints: dict[str, Any]) -> _Marked:
    parts = [(name, part) for name, hint in hints.items() for part in (hint, *parts_of(hint, enters_classes=False))]
    fields = [(name, part) for name, part in parts if isinstance(part, Personal)]
    return _Marked(fields, [part for _, part in parts if is_typeddict(part)])


def _people_of(
    owners: Iterable[Any], fields: list[tuple[str, Personal]], read: Callable[[Any, str], Any]
) -> Iterator[str]:
    for owner in owners if fields else ():
        for name, mark in fields:
            if _has_data(read(owner, name), mark):
                for subject in mark.subjects:
                    yield from _names_in(read(owner, subject))


def _names_in(subjects: Any) -> list[str]:
    """Return the names that the same field of an event would give."""
    several = subjects if isinstance(subjects, _SEVERAL) and subjects else [subjects]
    stored = [each.value if isinstance(each, Enum) else each for each in several]
    return [UNNAMED if each is None else str(each) for each in stored]


def _has_data(value: Any, mark: Personal) -> bool:
    """Return whether a value is more than the replacement after an erasure, which must not make a new key."""
    if value is None or value == mark.forgotten:
        return False
    if isinstance(value, DICTS):
        value = [*value, *value.values()]
    if isinstance(value, _SEVERAL):
        return any(_has_data(each, mark) for each in value)
    return bool(value) or not isinstance(value, str | bytes | int | float)
