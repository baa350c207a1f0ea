"""Insertions that are concurrent to the removal of their whole list or text survive, and keep their order."""

import json
from pathlib import Path

import pytest

import crdts
from crdts import RGA, LWWRegister, MalformedOperationError, Operation, ORList, ORMap, Text
from crdts.causality.wire import decode_plain, encode
from crdts.testing import Cluster, Command, Discrepancy

SAMPLE = Path(__file__).parents[3] / "data" / "stored" / "removed-sequences-1.json"


def typing(text, index, letter):
    return text.insert(index, letter)


def planning(steps, index, letter):
    return steps.insert(index, LWWRegister, lambda step: step.assign(letter))


def under_key(crdt_type, insert):
    return lambda notes, *arguments: notes.update("k", crdt_type, lambda value: insert(value, *arguments))


def letters_in(value):
    return letters_in(value["k"]) if isinstance(value, dict) else "".join(value)


REMOVE, CLEAR = Command("remove", ("k",)), Command("clear")
STORIES = {
    "a list": (ORList, planning, CLEAR),
    "a text in a map": (ORMap, under_key(Text, typing), REMOVE),
    "a text in a cleared map": (ORMap, under_key(Text, typing), CLEAR),
    "an RGA in a map": (ORMap, under_key(RGA, typing), REMOVE),
    "a list in a map": (ORMap, under_key(ORList, planning), REMOVE),
    "a text two maps deep": (ORMap, under_key(ORMap, under_key(Text, typing)), REMOVE),
    "a text in an inner map": (
        ORMap,
        under_key(ORMap, under_key(Text, typing)),
        Command("update", ("k", ORMap, CLEAR)),
    ),
}
every_story = pytest.mark.parametrize("story", STORIES)


def told(story):
    """Return Ana and Ben before they meet again, and the operations of each."""
    crdt_type, insert, remove = STORIES[story]
    ana, ben = crdt_type("ana"), crdt_type("ben")
    first = insert(ana, 0, "x")
    ben.apply(first)
    return ana, ben, [first, insert(ana, 0, "a"), insert(ana, 2, "c"), insert(ana, 1, "b")], remove(ben)


@every_story
def test_concurrent_insertions_keep_their_order_by_operations_and_by_states(story):
    ana, ben, insertions, removal = told(story)
    merged = type(ben).from_bytes(ben.to_bytes(), "carla")
    merged.merge(ana)
    ana.apply(removal)
    for insertion in insertions:
        ben.apply(insertion)
    assert letters_in(ana.value) == "abc"
    assert ana == ben == merged


@every_story
@pytest.mark.parametrize("forget", ["tidy", "stabilize"])
def test_the_places_go_once_no_insertion_can_need_them(story, forget):
    _, ben, _, _ = told(story)
    value, size = ben.value, len(ben.to_bytes())
    getattr(ben, forget)(ben.version)
    assert ben.value == value
    assert ben.is_tidy
    assert len(ben.to_bytes()) < size


@every_story
def test_stored_operations_and_states_are_read(story):
    sample = json.loads(SAMPLE.read_text())[story]
    crdt_type = getattr(crdts, sample["type"])
    replayed, loaded = crdt_type("carla"), crdt_type.from_bytes(bytes.fromhex(sample["removed"]), "dora")
    for operation in map(Operation.from_bytes, map(bytes.fromhex, sample["operations"])):
        replayed.apply(operation)
        loaded.apply(operation)
    assert letters_in(loaded.value) == "abc"
    assert replayed == loaded


def test_a_removed_key_is_not_in_the_map_and_can_get_another_type():
    _, ben, _, _ = told("a text in a map")
    assert (ben.value, len(ben), list(ben), "k" in ben, ben.by_type("k")) == ({}, 0, [], False, {})
    ben.update("k", LWWRegister, lambda register: register.assign(1))
    assert ben.by_type("k") == {"LWWRegister": 1}


def test_a_state_cannot_hide_visible_text_under_a_removed_key():
    ana, _, _, _ = told("a text in a map")
    *head, state = decode_plain(ana.to_bytes())
    with pytest.raises(MalformedOperationError, match="only deleted elements"):
        ORMap.from_bytes(encode((*head, {"k": {"Text": ((), state["k"]["Text"][1])}})), "ben")


def test_the_convergence_kit_finds_a_changed_order(monkeypatch):
    monkeypatch.setattr(Text, "_delete_seen", Text._reset)
    cluster = Cluster(ORMap, replicas=2)
    ana, ben = cluster.members
    for index, letter in ((0, "x"), (0, "a"), (2, "b")):
        cluster.issue(ana, Command("update", ("k", Text, Command("insert", (index, letter)))))
    cluster.deliver(ben, cluster.issued[0])
    cluster.issue(ben, REMOVE)
    with pytest.raises(Discrepancy, match=r"to keep the order of \{'k': 'axb'\}, not \{'k': 'ba'\}"):
        cluster.merge(ben, ana)
