"""`Seal`: the frozen objects of one state with their attributes, which `vars` or `object.__setattr__` can change.

Searching a state takes twenty times as long as comparing it. So a seal lists only what its state has gained since an
earlier one, its *base*. When these searches have cost as much as that of the base, the next seal is a new base.
A single growing list would keep all earlier states alive, each with its own large tuples.

Invariant: a seal and its base list every frozen object of its state that can have attributes.
"""

from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any

from calliope.domain.states.parts import changed_names, new_frozen_parts
from calliope.domain.unshared import attributes_of, layout_of

BASE_USES_MAX = 256
"""A base serves at most so many later states, so a state that has shrunk does not keep a large one for ever."""

Changes = list[tuple[Any, str]]
"""Objects, each with the name of an attribute that was set or deleted."""

_Row = tuple[Any, ...]  # an object and the values of its attributes
_Tables = dict[tuple[Any, ...], list[_Row]]  # by the class and the names of the attributes

_COMPARISON = """
def changed(rows):
    for row in rows:
        part = row[0]
        try:
            if {}:
                continue
        except KeyError:
            pass
        yield row
"""


class Seal:
    """Notices changes of the frozen objects in a state. Any thread may use it.

    Args:
        state: the state.
        parts: the frozen objects in it, except those of the base.
        base: the seal of an earlier state, which has no base itself.
    """

    __slots__ = ("_credit", "_tables", "base", "parts", "state")

    def __init__(self, state: Any, parts: list[Any], base: "Seal | None" = None) -> None:
        self.state, self.parts, self.base = state, parts, base
        self._tables = _with_rows({}, parts)
        self._credit = len(parts)  # how many parts later seals may list before a new base pays

    def following(self, state: Any) -> "Seal | None":
        """Return the seal of another state, or None if that is not frozen. This one must be of a frozen state."""
        base = (self.base or self) if self._credit > 1 else None
        if (parts := new_frozen_parts(state, base and base.state)) is None:
            return None
        seal = Seal(state, parts, base)
        if base is not None:
            seal._credit = self._credit - max(len(parts), len(base.parts) // BASE_USES_MAX + 1)
        return seal

    def changes(self, skipped: "Seal | None" = None) -> Changes:
        """Return what has changed since the last call, except in a base that is skipped."""
        if self is skipped:
            return []
        changes = [] if self.base is None else self.base.changes(skipped)
        for form, rows in self._tables.items():
            if changed := list(_comparison_for(form)(rows)):
                for part, *values in changed:
                    names = changed_names(form[0], dict(zip(form[1:], values, strict=True)), attributes_of(part))
                    changes += [(part, name) for name in names]
                self._renew(form, changed)
        return changes

    def _renew(self, form: tuple[Any, ...], changed: list[_Row]) -> None:
        tables = {each: rows.copy() for each, rows in self._tables.items()}  # another thread may be reading them
        outdated = set(map(id, changed))
        tables[form] = [row for row in tables.get(form, ()) if id(row) not in outdated]
        self._tables = _with_rows(tables, [row[0] for row in changed])


def _with_rows(tables: _Tables, parts: list[Any]) -> _Tables:
    for part in parts:
        slots, has_dict = layout_of(type(part))
        if slots or has_dict:
            attributes = attributes_of(part) if slots else vars(part).copy()
            tables.setdefault((type(part), *attributes), []).append((part, *attributes.values()))
    return tables


@lru_cache(1_024)
def _comparison_for(form: tuple[Any, ...]) -> Callable[[list[_Row]], Iterator[_Row]]:
    """Return a function that yields the rows whose objects have changed.

    It is compiled, as the methods of a dataclass are: `map` or a loop over the names takes twice as long. Its text
    contains only numbered variables. It uses `is`, because `==` would run code of the program, and take 1.0 for 1.
    """
    (descriptors, has_dict), names = layout_of(form[0]), form[1:]
    slots = {slot.__name__ for slot in descriptors}
    scope: dict[str, Any] = {"unset": object()}
    tests = [f"len(now := part.__dict__) == {len(set(names) - slots)}"] if has_dict else []
    for index, name in enumerate([*names, *slots.difference(names)]):
        scope[f"name{index}"] = name
        value = f"getattr(part, name{index}, unset)" if name in slots else f"now[name{index}]"
        tests.append(f"{value} is row[{index + 1}]" if name in names else f"{value} is unset")
    exec(_COMPARISON.format(" and ".join(tests)), scope)
    return scope["changed"]  # type: ignore[no-any-return]
