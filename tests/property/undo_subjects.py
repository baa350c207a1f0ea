"""The types that have undo, with commands that change them at every level."""

from typing import Any

from crdts import DWFlag, LWWRegister, ORList, ORMap, ORSet, PNCounter, Text
from crdts.testing import Command
from tests.property import crdt_subjects as subjects
from tests.property.choices import Choices
from tests.property.crdt_subjects import Subject, command, one_of, updates


def nested_items(choices: Choices, replica: Any) -> Command:
    size, fill = (
        len(replica),
        choices.pick([inner, inner, lambda *_: Command("update", ("t", Text, Command("set", ("a b",))))]),
    )
    index, change = choices.between(0, size), fill(choices, replica)
    edits = [("insert", (index, ORMap, change)), ("update", (index, ORMap, change)), ("delete", (index,))]
    return Command(*choices.pick([*edits, *edits, ("move", (index, choices.between(0, size))), ("clear", ())]))


inner = one_of(
    updates("n", PNCounter, *subjects.counts),
    updates("s", ORSet, subjects.adds, subjects.removes),
    updates("f", DWFlag, *subjects.switches),
    updates("r", LWWRegister, subjects.assigns, subjects.clear),
    updates("t", Text, command("set", ["a b", "a c\nd", ""])),
    updates("l", ORList, command("append", [Text], [Command("set", ("x",))]), command("delete", [0])),
    command("remove", "nsfrtl"),
)
ALONE = {
    **{name: subjects.SUBJECTS[name] for name in ("Text", "RGA whose elements move", "LWWMap", "ORSet", "RWSet")},
    **{name: subjects.SUBJECTS[name] for name in ("Tree", "RichText", "ORMap of a Tree", "ORMap of a RichText")},
    **{name: subjects.SUBJECTS[name] for name in ("Json with texts", "ORMap of a Json")},
    "ORMap": Subject(ORMap, inner, None),
    "ORList": Subject(ORList, nested_items, None),
}
