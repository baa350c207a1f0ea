"""Commands for a `Json`, and its specification as a plain function of the visible history.

A save writes the places at which its document differs from what its writer saw. A write stays until a save that has
seen it writes that place again, removes or replaces something above it, or finds nothing above it. Of the writes that
stay, the latest is shown, if everything above it is. Only the timestamps are taken from the operations.

All items have ids, and a text consists of lines that all differ. So a document alone says what has changed in it.
"""

from collections.abc import Callable, Iterator
from copy import deepcopy
from itertools import combinations
from typing import Any, NamedTuple

from crdts.testing import Command, History, Issued
from crdts.testing.rendering import rendered
from tests.property.choices import Choices

Place = tuple[str | int, ...]
"""Keys, and the ids of items, which are ints."""

TEXT_KEY = "t"


class SavingTexts(Command):
    """A call of `set` in which the strings under `TEXT_KEY` merge as text."""

    __slots__ = ()

    def __call__(self, replica: Any) -> Any:
        return replica.set(*self.args, text=[TEXT_KEY])


def saves(choices: Choices, replica: Any, key: str | None = None, kind: type[Command] = Command) -> Command:
    """Save the document after a few edits. It has few keys and ids, so that replicas often change the same places."""
    if choices.below(20) == 19:
        return Command("clear")
    document = deepcopy(replica.value if key is None else replica.value.get(key, {}))
    for number in range(choices.between(1, 2)):
        line = f"{replica.replica_id}{replica.version[replica.replica_id]}x{number}x{choices.below(256)}\n"
        _edit(choices, choices.pick([*_containers(document)]), line, may_edit_text=number == 0)
    return kind("set", (document,))


def saves_with_texts(choices: Choices, replica: Any, key: str | None = None) -> Command:
    return saves(choices, replica, key, SavingTexts)


def _containers(value: Any) -> Iterator[Any]:
    if isinstance(value, dict | list):
        yield value
        for part in value.values() if isinstance(value, dict) else value:
            yield from _containers(part)


def _edit(choices: Choices, container: Any, line: str, *, may_edit_text: bool) -> None:
    """Make one edit. A save edits a text only once, because `Text.set` would merge a replaced line by its words."""
    if isinstance(container, list):
        item_id = choices.below(3)
        item = next((each for each in container if each["id"] == item_id), None)
        if item is not None:
            container.remove(item)
        if item is None or choices.flip():
            container.insert(choices.between(0, len(container)), item or {"id": item_id, "a": 0})
        return
    key = choices.pick(["a", "a", "b", TEXT_KEY if may_edit_text else "b"])
    if key in container and choices.below(3) == 0:
        del container[key]
    elif key == TEXT_KEY:
        lines = container.get(key, "").splitlines(keepends=True)
        index = choices.between(0, len(lines))
        lines[index : index + 1] = [] if index < len(lines) and choices.flip() else [line, *lines[index : index + 1]]
        container[key] = "".join(lines)
    else:
        container[key] = deepcopy(choices.pick([{"a": 1, "b": {"a": 2}}, [{"id": 0}, {"id": 1}], 1, True, {}, [], "x"]))


class Text(NamedTuple):
    """Stands for a text at its place."""


def places_of(value: Any, *, has_texts: bool, place: Place = ()) -> dict[Place, Any]:
    """Return the values of a document by their places; dicts and lists without their content."""
    if not isinstance(value, dict | list):
        return {place: Text() if has_texts and place[-1] == TEXT_KEY else value}
    places: dict[Place, Any] = {place: type(value)()}
    for step, part in value.items() if isinstance(value, dict) else [(item["id"], item) for item in value]:
        places |= places_of(part, has_texts=has_texts, place=(*place, step))
    return places


def value_at(document: Any, place: Place) -> Any:
    """Return the value at a place; None if there is none."""
    for step in place:
        parts = {item["id"]: item for item in document} if isinstance(document, list) else document
        document = parts.get(step) if isinstance(parts, dict) else None
    return document


class Save(NamedTuple):
    """What a save did, given what its writer saw."""

    issued: Issued
    written: dict[Place, Any]
    emptied: list[Place]
    """The places at and below which it drops all writes that it has seen."""
    left: set[Place]
    """The places that have writes after it."""


def json_document(h: History) -> Callable[[Any], bool]:
    has_texts = any(isinstance(each.command, SavingTexts) for each in h)
    done: list[Save] = []
    for each in h.of("set"):
        if each.operation.type_name != "ORMap" or each.operation.argument[2]:  # a map also sends an empty update
            done.append(_save(each, _writes(h.past(each), done), has_texts=has_texts))
    winners = {place: max(writes, key=_rank).written[place] for place, writes in _writes(h, done).items()}
    shown = {place: content for place, content in winners.items() if _is_shown(place, winners)} or {(): {}}
    visible = [save for save in done if save.issued in h.uncleared()]

    def is_right(document: Any) -> bool:
        document = document or {}  # the model of a map passes [] for a missing key
        found = places_of(document, has_texts=has_texts)
        texts = [place for place, content in shown.items() if isinstance(content, Text)]
        return (
            {place: rendered(each) for place, each in found.items()} == {p: rendered(c) for p, c in shown.items()}
            and all(sorted(_lines(document, place)) == sorted(_merged_lines(h, visible, place)) for place in texts)
            and all(_keeps_orders(h, visible, document, place) for place, each in shown.items() if each == [])
        )

    return is_right


def _save(issued: Issued, seen: dict[Place, list[Save]], *, has_texts: bool) -> Save:
    old = places_of(issued.past_value, has_texts=has_texts) if () in seen else {}
    new = places_of(issued.args[0], has_texts=has_texts)
    written = {place: each for place, each in new.items() if place not in old or rendered(old[place]) != rendered(each)}
    holders = {place for place, saves in seen.items() if any(save.written[place] in ({}, []) for save in saves)}
    emptied = [*written, *old.keys() - new.keys(), *(place for place in seen if place and place[:-1] not in holders)]
    return Save(issued, written, emptied, {*written, *(place for place in seen if not _is_within(place, emptied))})


def _writes(h: History, done: list[Save]) -> dict[Place, list[Save]]:
    """Return the saves whose writes are left, by place."""
    visible, uncleared = [save for save in done if save.issued in h], h.uncleared()
    writes: dict[Place, list[Save]] = {}
    for save in [save for save in visible if save.issued in uncleared]:
        emptied = [place for later in visible if h.before(save.issued, later.issued) for place in later.emptied]
        for place in save.written:
            if not _is_within(place, emptied):
                writes.setdefault(place, []).append(save)
    return writes


def _is_within(place: Place, others: list[Place]) -> bool:
    return any(place[: len(other)] == other for other in others)


def _rank(save: Save) -> tuple[Any, ...]:
    operation = save.issued.operation
    argument = operation.argument[2][0][1] if operation.type_name == "ORMap" else operation.argument
    return argument[0], save.issued.replica_id, save.issued.counter


def _is_shown(place: Place, winners: dict[Place, Any]) -> bool:
    holder = [] if place and isinstance(place[-1], int) else {}
    return not place or (winners.get(place[:-1]) == holder and _is_shown(place[:-1], winners))


def _lines(document: Any, place: Place) -> list[str]:
    return (value_at(document, place) or "").splitlines()


def _merged_lines(h: History, saves: list[Save], place: Place) -> Iterator[str]:
    """A line stays until a save that has seen it leaves the text without it, or leaves no text there."""

    def removes(save: Save, line: str) -> bool:
        is_shown = value_at(save.issued.args[0], place) is not None
        return line not in _lines(save.issued.args[0], place) if is_shown else place not in save.left

    for save in saves:
        later = [each for each in saves if h.before(save.issued, each.issued)]
        for line in {*_lines(save.issued.args[0], place)} - {*_lines(save.issued.past_value, place)}:
            if not any(removes(each, line) for each in later):
                yield line


def _keeps_orders(h: History, saves: list[Save], document: Any, place: Place) -> bool:
    """Items keep the order that a save gave them, unless a save that it has not seen adds them or moves any item.

    An item that two saves have added concurrently is left out: a removal of one addition shows the place of the other.
    """

    def ids(value: Any) -> list[int]:
        items = value_at(value, place)
        return [item["id"] for item in items] if isinstance(items, list) else []

    def agree(one: list[int], other: list[int]) -> bool:
        return [each for each in one if each in other] == [each for each in other if each in one]

    def added_by(each: Issued) -> set[int]:
        return {*ids(each.args[0])} - {*ids(each.past_value)}

    pairs = [(one, other) for one, other in combinations(h.of("set"), 2) if h.concurrent(one, other)]
    added_twice = {item for one, other in pairs for item in added_by(one) & added_by(other)}
    for save in saves:
        unseen = [each.issued for each in saves if each is not save and not h.before(each.issued, save.issued)]
        added = added_twice.union(*map(added_by, unseen))
        has_moves = not all(agree(ids(each.past_value), ids(each.args[0])) for each in unseen)
        if not has_moves and not agree([each for each in ids(save.issued.args[0]) if each not in added], ids(document)):
            return False
    return True
