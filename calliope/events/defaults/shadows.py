"""Shadows: types for msgspec that look only at the keys of a payload, so that one pass in C clears a whole page.

A payload needs no examination if it fits one of these shadows of its class:

* The *complete* shadow requires every field that has a default. No default is used then.
* The *strict* shadow forbids unknown fields, so nothing was renamed. It requires the fields whose factory may vary.
* The *constant* shadow requires only those fields. It is for the results of upcasters, whose names do not matter.
* The *exact* shadow is both complete and strict. The check of code passes over the payloads that fit it.

Invariant: a shadow may reject a harmless payload, which only costs time. It never accepts one that must be refused.
"""

from collections.abc import Collection, Mapping
from functools import reduce
from operator import or_
from typing import Any, Literal, get_args, get_origin

import msgspec

from calliope.events.layouts import (
    Layout,
    StoredField,
    alternatives_of,
    class_of,
    has_defaults,
    layout_of,
    tags_of,
    type_arguments_of,
)

Sort = Literal["complete", "strict", "constant", "exact"]

LEVELS = 8
"""How deep a shadow goes, because a class may contain itself. Deeper payloads are examined."""

_SCALARS = str | int | float | bool | None

_NOTHING: Any = type(None)
"""Rejects every class and every collection."""


class Shadows:
    """Makes shadows of one sort.

    Args:
        sort: what they require.
        skipped: the type for values that do not matter: `msgspec.Raw` in payloads, `Any` in plain data.
    """

    def __init__(self, sort: Sort, skipped: Any) -> None:
        self._sort = sort
        self._is_strict = sort in ("strict", "exact")
        self._skipped = skipped
        self._made: dict[tuple[type, int, tuple[str, Any] | None], Any] = {}

    def of_many(self, declared: type) -> Any:
        """Return the shadow of a list of objects of a class."""
        return _generic(list, self._of_one(declared, LEVELS))

    def _of(self, hint: Any, levels: int) -> Any:
        if not has_defaults(hint):
            # `Raw` is a new object each time. None, small numbers and "" are not, and other usual values cost as much.
            is_small = all(each in (int, bool, str, type(None)) for each in alternatives_of(hint))
            return Any if is_small else self._skipped
        if levels <= 0:
            return _NOTHING
        members = [each for each in alternatives_of(hint) if get_args(each) or _layout(each) is not None]
        members = [each for each in members if get_origin(each) is not Literal]
        if len(members) == 1:
            return self._of_one(members[0], levels - 1) | _SCALARS
        tags = tags_of(members)
        if tags is None:
            return _SCALARS
        return reduce(or_, [self._of_class(*each, levels - 1) for each in zip(members, tags, strict=True)]) | _SCALARS

    def _of_one(self, hint: Any, levels: int) -> Any:
        if (layout := _layout(hint)) is not None:
            return self._of_class(hint, layout.tag, levels)
        declared, arguments = class_of(hint) or object, get_args(hint)
        if issubclass(declared, Mapping):
            return _NOTHING if has_defaults(arguments[0]) else _generic(dict, Any, self._of(arguments[-1], levels))
        if declared is tuple and arguments[-1] is not ...:
            return _generic(tuple, *[self._of(each, levels) for each in arguments])
        return _generic(list, self._of(arguments[0], levels)) if issubclass(declared, Collection) else _NOTHING

    def _of_class(self, hint: Any, tag: tuple[str, Any] | None, levels: int) -> Any:
        declared, layout = class_of(hint), _layout(hint)
        assert declared is not None
        assert layout is not None
        if any(map(has_defaults, type_arguments_of(hint))):  # the fields declare only type variables
            return _NOTHING
        if layout.form == "value":
            members = alternatives_of(layout.fields[0].hint)
            return (
                self._of_one(members[0], levels - 1)
                if levels > 0 and len(members) == 1 and has_defaults(members[0])
                else _NOTHING
            )
        if (declared, levels, tag) not in self._made:
            self._made[declared, levels, tag] = self._struct(layout, tag, levels)
        return self._made[declared, levels, tag]

    def _struct(self, layout: Layout, tag: tuple[str, Any] | None, levels: int) -> Any:
        is_array = layout.form == "array"
        fields = [each for each in layout.fields if is_array or tag is None or each.key != tag[0]]
        if not self._is_strict and not is_array:  # skipping an unknown key is faster than reading it
            fields = [each for each in fields if self._requires(each) or has_defaults(each.hint)]
        named = {f"field_{number}": each for number, each in enumerate(fields)}  # a key need not be an identifier
        return msgspec.defstruct(
            "Shadow",
            [
                (name, self._of(each.hint, levels), msgspec.NODEFAULT if self._requires(each) else None)
                for name, each in named.items()
            ],
            rename={name: each.key for name, each in named.items()},
            tag_field=None if tag is None else tag[0],
            tag=None if tag is None else tag[1],
            array_like=is_array,
            forbid_unknown_fields=self._is_strict,
            kw_only=True,
            gc=False,
        )

    def _requires(self, field: StoredField) -> bool:
        return field.has_default if self._sort in ("complete", "exact") else field.may_vary


def _generic(collection: Any, *arguments: Any) -> Any:
    return collection[arguments]


def _layout(hint: Any) -> Layout | None:
    declared = class_of(hint)
    return None if declared is None else layout_of(declared)
