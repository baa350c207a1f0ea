"""Indexes into text, counted in characters as Python does, or in UTF-16 units as JavaScript, Java and C# do.

A character beyond U+FFFF, such as an emoji, is one character and two UTF-16 units.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any, Literal

from crdts import ValueChange

Offsets = Literal["characters", "utf-16"]


def characters_in(text: str, units: int) -> int:
    """Return how many characters the first UTF-16 units of a text are.

    Raises:
        IndexError: the text is shorter.
        ValueError: the units end within a character.
    """
    if units <= 0 or text.isascii():
        return units
    encoded = text.encode("utf-16-le")
    if 2 * units > len(encoded):
        raise IndexError(f"the text has {len(encoded) // 2} UTF-16 units, not {units}")
    try:
        return len(encoded[: 2 * units].decode("utf-16-le"))
    except UnicodeDecodeError:
        raise ValueError(f"offset {units} is within a character that has two UTF-16 units") from None


def in_characters(text: str, arguments: list[Any]) -> list[Any]:
    """Return the arguments of a method of `Text` with its offsets counted in characters.

    Args:
        text: the text to which the method is applied.
        arguments: an index in UTF-16 units, then perhaps a number of units or a text to insert.

    Raises:
        IndexError, ValueError: as for `characters_in`.
    """
    if not (arguments and type(arguments[0]) is int):
        return arguments
    index = characters_in(text, arguments[0])
    if len(arguments) == 2 and type(arguments[1]) is int and arguments[1] > 0:
        return [index, characters_in(text, arguments[0] + arguments[1]) - index]
    return [index, *arguments[1:]]


def range_in_characters(text: str, arguments: list[Any]) -> list[Any]:
    """Do `in_characters` for arguments that begin with a start and a stop."""
    return [characters_in(text, each) if type(each) is int else each for each in arguments[:2]] + arguments[2:]


def delta_in_characters(text: str, arguments: list[Any]) -> list[Any]:
    """Do `in_characters` for arguments that begin with a delta. What is no valid step stays, and is refused later."""
    if not isinstance(arguments[0], tuple):
        return arguments
    steps, units, characters = [], 0, 0
    for step in arguments[0]:
        kind = "retain" if isinstance(step, dict) and "retain" in step else "delete"
        if isinstance(step, dict) and type(step.get(kind)) is int and step[kind] > 0:
            units += step[kind]
            start, characters = characters, characters_in(text, units)
            steps.append({**step, kind: characters - start})
        else:
            steps.append(step)
    return [steps, *arguments[1:]]


def in_units(changes: Sequence[ValueChange], value: Any) -> list[ValueChange]:
    """Return the changes that led to a value, with their indexes into texts counted in UTF-16 units."""
    converted: list[ValueChange] = []
    for keys, group in groupby(changes, lambda change: change.path[:-1] if change.path else None):
        part = None if keys is None else _changed_part(value, keys)
        found = list(group)
        converted += _edits_in_units(found, part) if isinstance(part, str) else found
    return converted


def _changed_part(value: Any, keys: tuple[Any, ...]) -> Any:
    """Return the part of a value to which the path of a change leads; None for the children in a tree."""
    for key in keys:
        if not isinstance(value, list):
            value = value[key]
        elif key == "values":  # no other list has a path through it
            value = values_by_node(value)
        else:
            return None
    return value


def values_by_node(tree: list[dict[str, Any]]) -> dict[str, Any]:
    """Return the values in the `value` of a `Tree`, by the names of their nodes."""
    return {row["id"]: row["value"] for row in tree}


def _edits_in_units(edits: list[ValueChange], text: str) -> Iterator[ValueChange]:
    """Yield the edits that led to a text. They count in the old text, which equals the new one between them."""
    old_end = new_end = units = 0
    for edit in edits:
        *keys, start = edit.path
        new_start = new_end + start - old_end
        units += _units_of(text[new_end:new_start])
        yield edit._replace(path=(*keys, units))
        units += _units_of(edit.removed)
        old_end, new_end = start + len(edit.removed), new_start + len(edit.added)


def _units_of(text: str) -> int:
    return len(text.encode("utf-16-le")) // 2


def part_of(value: Any, index: int, count: int = 1, *, unit: Offsets = "characters") -> Any:
    """Return the part of a list or text that a deletion would delete."""
    if unit == "utf-16" and isinstance(value, str):
        index, count = in_characters(value, [index, count])
    return value[index : index + count]
