"""The specification of a `RichText` whose characters are all different, as a plain function of the visible history.

A character begins with what grows from its left neighbour, and with what both neighbours have. Then the latest mark
that covers it decides. A mark covers the characters that its writer selected, and those inserted between them
concurrently. It covers none beyond the writer's neighbours of the selection. At its edges, either is allowed here.
"""

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from crdts.testing import History, Issued
from tests.property.crdt_specifications import sequence_in_map
from tests.property.tree_model import argument_of, in_order

NAMES, FIXED = ("bold", "colour", "link"), "link"


class Mark(NamedTuple):
    time: int
    name: str
    value: Any
    command: Issued
    before: str
    selected: str
    after: str


def rich_text(h: History) -> Callable[[Any], bool]:
    plain = h.translated(lambda each: each.saying(each.command, past_value="".join(formats_of(each.past_value))))
    is_right_text = sequence_in_map(plain)
    made = [mark for each in h.uncleared() for mark in marks_of(each)]
    marks = {name: ranked(h, [mark for mark in made if mark.name == name]) for name in NAMES}
    insertions = {character: each for each in h.of("insert") for character in each.args[1]}

    def is_right(delta: list[dict[str, Any]]) -> bool:
        formats = formats_of(delta)
        text = "".join(formats)
        return is_right_text(text) and all(
            formats[character].get(name) in allowed(h, text, character, insertions[character], name, marks[name])
            for character in text
            for name in NAMES
        )

    return is_right


def ranked(h: History, marks: list[Mark]) -> list[Mark]:
    """Return the marks of one name, with their numbers in the order of all as their times."""
    by_command = {mark.command: mark for mark in marks}
    ordered = in_order(h, list(by_command), lambda each: by_command[each].time)
    return [by_command[each]._replace(time=number) for number, each in enumerate(ordered)]


def allowed(h: History, text: str, character: str, insertion: Issued, name: str, marks: list[Mark]) -> set[Any]:
    left, _, right = map(set, text.partition(character))
    concurrent = [mark for mark in marks if h.concurrent(mark.command, insertion)]
    earlier = [mark for mark in marks if mark not in concurrent and not h.before(insertion, mark.command)]
    covering = [mark for mark in marks if character in mark.selected]
    covering += [mark for mark in concurrent if left & set(mark.selected) and right & set(mark.selected)]
    at_edges = [mark for mark in concurrent if not (right & set(mark.before) or left & set(mark.after))]
    latest = max(covering, default=None, key=lambda mark: mark.time)
    values = {mark.value for mark in at_edges + covering if latest is None or mark.time >= latest.time}
    if latest is None or any(mark.time > latest.time for mark in earlier):
        values.add(first_value(insertion, name))
        if any(h.concurrent(clear, insertion) for clear in h.of("clear")):  # it may have removed the mark relied on
            values |= {None, *(mark.value for mark in earlier)}
    return values


def first_value(insertion: Issued, name: str) -> Any:
    values = [None, *(each.get(name) for each in formats_of(insertion.past_value).values()), None]
    left, right = values[insertion.args[0] : insertion.args[0] + 2]
    return left if name != FIXED or left == right else None


def marks_of(each: Issued) -> Iterator[Mark]:
    """Yield the mark of a command, or those that an insertion carries."""
    if each.method not in ("insert", "mark", "_mark") or argument_of(each)[0] != "mark":
        return
    seen, start = "".join(formats_of(each.past_value)), each.args[0]
    selected, stop = (each.args[1], start) if each.method == "insert" else (seen[start : each.args[1]], each.args[1])
    for time, name, value, *_ in argument_of(each)[1][1:]:
        assert value == value_meant(each, name)
        yield Mark(time, name, value, each, seen[:start], selected, seen[stop:])


def value_meant(each: Issued, name: str) -> Any:
    if each.method == "insert":
        return first_value(each, name)
    return {each.args[2]: each.args[3]}[name] if each.method == "mark" else each.args[2][name][0]


def formats_of(delta: list[dict[str, Any]]) -> dict[str, dict[str, Any]]:
    """Return the characters in order, each with its attributes."""
    return {character: piece.get("attributes", {}) for piece in delta for character in piece["insert"]}
