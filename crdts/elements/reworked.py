"""Tells whether a function that has changed a CRDT returns that value with a further change, which is not stored.

Correct functions return reports: the value from before, what they wrote or removed, a number, a status. A result counts
only if it is made of the present value, and can be none of these. A result of a counter, a flag or a register never
counts: the function has stored the amount or the whole value that it meant, and any other scalar may be a report.
"""
# ruff: noqa: SLF001 - this module is a part of the types

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import Any, TypeAlias

from crdts.causality.operation import Operation
from crdts.elements.copies import lists_read, same, unwatched
from crdts.elements.equal import has_hash
from crdts.elements.forms import restored_item

Changes: TypeAlias = list[tuple[str, Any]]

_OF_ONE_KEY = frozenset({"add", "assign", "update", "remove", "delete"})


def is_reworked(value: Any, result: Any, changes: Changes) -> bool:
    """Return whether a result is the value after some changes, with more, less or other content or in another order."""
    if isinstance(value, Sequence) and any(same(result, earlier) for earlier in lists_read(value)):
        return False
    with unwatched(value):
        if isinstance(value, AbstractSet | Mapping):
            if not value or any(action not in _OF_ONE_KEY for action, _ in changes):
                return False
            return (_is_other_set if isinstance(value, AbstractSet) else _is_other_map)(value, result, changes)
        if isinstance(value, Sequence):
            if not isinstance(result, list | tuple):
                return False
            return _is_other_list(list(value), result, _list_changes(value, changes))
        return isinstance(result, str) and value.type_name == "Text" and _is_other_text(value.value, result, changes)


def _is_other_set(value: Any, result: Any, changes: Changes) -> bool:
    if not isinstance(result, set | frozenset | list | tuple) or not all(map(has_hash, result)):
        return False
    now, named = value.value, {restored_item(argument) for _, argument in changes}
    if now <= set(result):
        return any(type(each) is not Operation for each in set(result) - now - named)
    return not isinstance(result, tuple) and _is_part(result, now, now & named)


def _is_other_map(value: Any, result: Any, changes: Changes) -> bool:
    if not isinstance(result, dict):
        return False
    is_bare = value.type_name == "ORMap"  # its removals have only a key
    keys = [argument if is_bare and action != "update" else argument[0] for action, argument in changes]
    now, named = value.value, set(map(restored_item, keys))
    others = {key for key, item in result.items() if key not in now or not same(item, now[key])}
    if others:
        return now.keys() <= result.keys() and not others <= named
    return _is_part(result.keys(), now.keys(), now.keys() & named)


def _list_changes(value: Any, changes: Changes) -> tuple[list[Any], set[str]]:
    """Return the items that were inserted, and the kinds of changes."""
    if value.type_name != "ORList":
        inserted = [restored_item(item) for action, argument in changes if action == "insert" for item in argument[0]]
        return inserted, {action for action, _ in changes}
    names, kinds = set[Any](), set[str]()
    for action, parts in changes:
        actions = {part[1]: part[2] for _, part in parts} if action == "change" else {}
        added = [name for nested, name in actions.get("ORSet", ()) if nested == "add"]
        names.update(added)
        kinds.add("insert" if added else action)
    return [item for name, item in zip(value._names(), value.value, strict=True) if name in names], kinds


def _is_other_list(now: list[Any], result: Sequence[Any], changes: tuple[list[Any], set[str]]) -> bool:
    inserted, kinds = changes
    if not now or "clear" in kinds:  # what was read before is forgotten
        return False
    if len(result) > len(now):
        return same(result[: len(now)], now)
    if isinstance(result, tuple):  # often the results of several calls
        return False
    if len(result) < len(now):
        return _is_part(map(repr, result), map(repr, now), map(repr, inserted))
    if same(result, now):
        return False
    if kinds == {"insert"}:  # the list was shorter before
        return len(now) > len(inserted) and set(map(type, result)) <= set(map(type, now))
    return Counter(map(repr, result)) == Counter(map(repr, now))


def _is_other_text(now: str, result: str, changes: Changes) -> bool:
    inserted = "".join(argument[0] for action, argument in changes if action == "insert")
    if not now or result == now or any(action != "insert" for action, _ in changes):
        return False
    if Counter(result) + Counter(inserted) == Counter(now):  # the text from before
        return False
    folded, whole, new = result.casefold(), now.casefold(), inserted.casefold().strip()
    return folded.startswith(whole) or (folded in whole and new in folded and len(result) > len(inserted))


def _is_part(result: Iterable[Any], now: Iterable[Any], written: Iterable[Any]) -> bool:
    """Return whether a result has all that was written, and some but not all of the rest."""
    returned, present, new = Counter(iter(result)), Counter(iter(now)), Counter(iter(written))
    return new < returned < present and returned != present - new
