"""The commands for each type under test, and the table of all types with their specifications."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Any

from crdts.counters.bounded import BoundedCounter
from crdts.counters.plain import GCounter, PNCounter
from crdts.flags import DWFlag, EWFlag
from crdts.json_document.document import Json
from crdts.maps.lww_map import LWWMap
from crdts.maps.or_map import ORMap
from crdts.registers import LWWRegister, MVRegister
from crdts.rich_text.rich_text import RichText
from crdts.sequences.or_list import ORList
from crdts.sequences.rga import RGA
from crdts.sequences.text import Text
from crdts.sets import GSet, ORSet, RWSet, TwoPhaseSet
from crdts.testing import REFUSALS, Command, History
from crdts.tree.tree import Tree
from tests.data.stored.write_typed_values import ELEMENTS, VALUE
from tests.property.choices import Choices
from tests.property.crdt_specifications import (
    SPECIFICATIONS,
    Specification,
    bounded_counter,
    inside,
    item_list,
    lww_map,
    moved_elements,
    moved_elements_in_map,
    or_map,
    or_set,
    set_text,
)
from tests.property.json_model import json_document, saves, saves_with_texts
from tests.property.rich_text_model import rich_text
from tests.property.tree_model import tree

Commands = Callable[[Choices, Any], Command]
"""Chooses a command for a replica."""


@dataclass(frozen=True)
class Subject:
    """A type under test, with its commands and its specification."""

    crdt_type: type[Any]
    commands: Commands
    specification: Specification | None
    refusals: tuple[type[Exception], ...] = REFUSALS


def command(method: str, *arguments: Sequence[Any]) -> Commands:
    """Return the commands of one method; `arguments` has the possible values of each argument."""
    return lambda choices, replica: Command(method, tuple(map(choices.pick, arguments)))


def one_of(*alternatives: Commands) -> Commands:
    """Return the commands of all alternatives. Each alternative is equally likely."""
    return lambda choices, replica: choices.pick(alternatives)(choices, replica)


def updates(key: str, crdt_type: type[Any], *changes: Commands) -> Commands:
    change = one_of(*changes)
    return lambda choices, replica: Command("update", (key, crdt_type, change(choices, replica)))


clear = command("clear")
amounts = range(6)
# Equal numbers are one element: 1, True and 1.0 stand for each other in sets and as keys.
elements = ["x", "y", 1, True, 1.0, ("x", 1)]
keys = ["k", "l", 1, True]
values = ["x", "y", 1, True]
timestamps = [None, None, 0, 1, 5, 7]
adds, removes = command("add", elements), command("remove", elements)
switches = command("enable"), command("disable")
counts = command("increment", amounts), command("decrement", amounts), command("decrement")
rights = command("increment", amounts), command("decrement", amounts), command("transfer", amounts, "abcz")
clocks = command("use_time", [lambda: 1.5, lambda: 2.0, lambda: 9e9, lambda: None])
assigns, assigns_to_keys = command("assign", values), command("assign", keys, values)
inner_maps = updates("n", PNCounter, *counts), updates("s", ORSet, adds, removes), command("remove", "ns")


# Sequences: the valid positions depend on the replica, and every element is unique so that it can be identified.

EDITS = ["insert", "insert", "append", "delete", "clear"]


def new_element(replica: Any) -> str:
    return f"{replica.replica_id}{replica.version[replica.replica_id]}"


def new_text(replica: Any, length: int) -> str:
    """Each replica has its own alphabet, with 8 letters for each operation."""
    first = 0x4E00 + "abcdefghij".index(replica.replica_id) * 0x400 + replica.version[replica.replica_id] * 8
    return "".join(map(chr, range(first, first + length)))


def size_of(replica: Any, key: str | None) -> int:
    """Return the length of a sequence, or of the sequence under a key of a map."""
    return len(replica.value if key is None else replica.value.get(key, ""))


def list_edits(choices: Choices, replica: Any, key: str | None = None) -> Command:
    """Edits of a list: an insertion at any index, even one that no longer exists; an append; a deletion; a clear."""
    match choices.pick(EDITS):
        case "insert":
            return Command("insert", (choices.between(0, size_of(replica, key) + 1), new_element(replica)))
        case "append":
            return Command("append", (new_element(replica),))
        case "delete":
            return Command("delete", (choices.between(0, size_of(replica, key)),))
    return Command("clear")


def list_moves(choices: Choices, replica: Any, key: str | None = None) -> Command:
    """An edit or, equally often, a move."""
    if choices.flip():
        size = size_of(replica, key)
        return Command("move", (choices.between(0, size), choices.between(0, size)))
    return list_edits(choices, replica, key)


def moves_in_map(choices: Choices, replica: Any) -> Command:
    if choices.below(10) == 9:
        return Command("remove", ("list",))
    return Command("update", ("list", RGA, list_moves(choices, replica, "list")))


def item_edits(choices: Choices, replica: Any) -> Command:
    """An edit of a list of sets. Each new set starts with its own element."""
    add, size = Command("add", (new_element(replica),)), len(replica.value)
    match choices.pick(["insert", "insert", "append", "update", "update", "move", "delete", "clear"]):
        case "insert":
            return Command("insert", (choices.between(0, size + 1), ORSet, add))
        case "append":
            return Command("append", (ORSet, add))
        case "update":
            return Command("update", (choices.between(0, size), ORSet, add))
        case "move":
            return Command("move", (choices.between(0, size), choices.between(0, size)))
        case "delete":
            return Command("delete", (choices.between(0, size),))
    return Command("clear")


def text_edits(choices: Choices, replica: Any, key: str | None = None) -> Command:
    """Edits as for a list, in runs."""
    match choices.pick(EDITS):
        case "insert" | "append":
            run = new_text(replica, choices.between(1, 4))
            return Command("insert", (choices.between(0, size_of(replica, key) + 1), run))
        case "delete":
            return Command("delete", (choices.between(0, size_of(replica, key)), choices.between(1, 3)))
    return Command("clear")


def text_settings(choices: Choices, replica: Any) -> Command:
    """Sets a text in a map as a whole, with a part left out, a new part, or both. All of it is one operation."""
    text = replica.value.get("text", "")
    start, stop = sorted([choices.between(0, len(text)), choices.between(0, len(text))])
    new = new_text(replica, choices.between(0, 3))
    return Command("update", ("text", Text, Command("set", (text[:start] + new + text[stop:],))))


def edits_in_map(choices: Choices, replica: Any) -> Command:
    match choices.pick(["list", "list", "text", "text", "remove", "clear"]):
        case "list":
            return Command("update", ("list", RGA, list_edits(choices, replica, "list")))
        case "text":
            return Command("update", ("text", Text, text_edits(choices, replica, "text")))
        case "remove":
            return Command("remove", (choices.pick(["list", "text"]),))
    return Command("clear")


def edits_in_nested_map(choices: Choices, replica: Any) -> Command:
    """Edits of a text two maps deep, and removals at both levels."""
    match choices.pick(["edit", "edit", "edit", "edit", "count", "remove inside", "remove"]):
        case "edit":
            size = len(replica.value.get("m", {}).get("text", ""))
            edit = Command("insert", (choices.between(0, size), new_text(replica, 2)))
            return Command("update", ("m", ORMap, Command("update", ("text", Text, edit))))
        case "count":
            return Command("update", ("m", ORMap, Command("update", ("n", PNCounter, Command("increment")))))
        case "remove inside":
            return Command("update", ("m", ORMap, Command("remove", ("text",))))
    return Command("remove", ("m",))


def tree_edits(choices: Choices, replica: Any, key: str | None = None) -> Command:
    """Edits of a tree of sets. It has few names, so that replicas often add, move and delete the same nodes."""
    nodes = [row["id"] for row in (replica.value if key is None else replica.value.get(key, []))]
    method = choices.pick(["add"] * 6 + ["move"] * 7 + ["update"] * 2 + ["delete"] * 4 + ["clear"])
    place = choices.pick([*nodes, *nodes, None]), choices.pick([None, 0, 1])
    if method == "add" or not nodes:
        return Command("add", (choices.pick("pqrstu"), *place))
    node, change = choices.pick(nodes), (ORSet, Command("add", (new_element(replica),)))
    return Command(method, {"move": (node, *place), "update": (node, *change), "delete": (node,), "clear": ()}[method])


def formatting(choices: Choices, replica: Any, key: str | None = None) -> Command:
    """Edits of a text, or marks: "bold" and "colour" grow, "link" does not."""
    delta = replica.value if key is None else replica.value.get(key, [])
    size = sum(len(piece["insert"]) for piece in delta)
    method = choices.pick(["insert"] * 7 + ["mark"] * 8 + ["delete"] * 4 + ["clear"])
    start = choices.between(0, size)
    if method == "insert" or start == size:
        return Command("insert", (start, new_text(replica, choices.between(1, 4))))
    count = choices.between(1, size - start)
    if method == "mark":
        name, value = choices.pick(["bold", "link", "colour"]), choices.pick([1, None, 2])
        if name == "link":  # a command has no keyword arguments
            return Command("_mark", (start, start + count, {name: (value, False)}))
        return Command("mark", (start, start + count, name, value))
    return Command("delete", (start, min(count, 3))) if method == "delete" else Command("clear")


def in_map(crdt_type: type[Any], edits: Callable[..., Command], model: Specification) -> Subject:
    """Return the subject of a type under a key that is sometimes removed."""

    def commands(choices: Choices, replica: Any) -> Command:
        if choices.below(15) == 14:
            return Command("remove", ("k",))
        return Command("update", ("k", crdt_type, edits(choices, replica, "k")))

    def specification(h: History) -> Callable[[Any], bool]:
        return lambda value: model(inside(h, "k", crdt_type))(value.get("k", []))

    return Subject(ORMap, commands, specification, (*REFUSALS, ValueError))


COMMANDS: dict[type[Any], Commands] = {
    GCounter: one_of(command("increment", amounts), command("increment"), clear),
    PNCounter: one_of(*counts, clear),
    BoundedCounter: one_of(*rights),
    GSet: one_of(adds, adds, clear),
    TwoPhaseSet: one_of(adds, adds, removes, clear),
    ORSet: one_of(adds, adds, removes, clear),
    RWSet: one_of(adds, adds, removes, clear),
    EWFlag: one_of(*switches, clear),
    DWFlag: one_of(*switches, clear),
    LWWRegister: one_of(command("assign", values, timestamps), assigns, clear),
    MVRegister: one_of(assigns, assigns, clear),
    LWWMap: one_of(
        command("assign", keys, values, timestamps), assigns_to_keys, command("remove", keys, timestamps), clear
    ),
    ORMap: one_of(
        *inner_maps,
        updates("r", MVRegister, assigns),
        updates("f", DWFlag, *switches),
        updates("m", ORMap, *inner_maps),
        command("remove", "nsrfm"),
        clear,
    ),
    RGA: list_edits,
    Text: text_edits,
}

typed = [Decimal("1.5"), date(2026, 3, 2), "2026-03-02", ("x", date(2026, 3, 2)), *ELEMENTS[-3:]]
typed_sets = one_of(command("add", typed), command("add", typed), command("remove", typed), clear)
typed_maps = one_of(command("assign", typed, [*typed[:3], VALUE]), command("remove", typed), clear)
clashing = one_of(updates("k", PNCounter, *counts), updates("k", ORSet, adds), command("remove", "k"), clear)

SUBJECTS = {
    **{each.__name__: Subject(each, COMMANDS[each], SPECIFICATIONS[each]) for each in SPECIFICATIONS},
    "BoundedCounter that is cleared": Subject(BoundedCounter, one_of(*rights, clear), bounded_counter),
    "ORMap of sequences": Subject(ORMap, edits_in_map, or_map),
    "ORMap of a map with a text": Subject(ORMap, edits_in_nested_map, None),
    "LWWRegister with clocks": Subject(LWWRegister, one_of(clocks, assigns, assigns, clear), None),
    "LWWMap with clocks": Subject(LWWMap, one_of(clocks, assigns_to_keys, command("remove", keys), clear), None),
    "RGA whose elements move": Subject(RGA, list_moves, moved_elements),
    "ORMap of an RGA whose elements move": Subject(ORMap, moves_in_map, moved_elements_in_map),
    "ORSet of typed values": Subject(ORSet, typed_sets, lambda h: or_set(h.uncleared())),
    "LWWMap of typed values": Subject(LWWMap, typed_maps, lww_map),
    "ORList": Subject(ORList, item_edits, item_list),
    "Tree": Subject(Tree, tree_edits, tree, refusals=(*REFUSALS, ValueError)),
    "ORMap of a Tree": in_map(Tree, tree_edits, tree),
    "RichText": Subject(RichText, formatting, rich_text),
    "ORMap of a RichText": in_map(RichText, formatting, rich_text),
    "Json": Subject(Json, saves, json_document),
    "Json with texts": Subject(Json, saves_with_texts, json_document),
    "ORMap of a Json": in_map(Json, saves_with_texts, json_document),
    "Text that is set as a whole": Subject(ORMap, text_settings, set_text),
    "ORMap of clashing types": Subject(ORMap, clashing, or_map, refusals=(*REFUSALS, TypeError)),
}
