"""What `Json.set` stores and refuses, and how concurrent changes merge."""

import pickle
import sys
from collections import OrderedDict
from copy import deepcopy
from datetime import date
from decimal import Decimal
from enum import IntEnum

import pytest

from crdts import Json, ORList, ORMap, Tree, UndoHistory, storable
from crdts.across_types.value_changes import changes_between
from crdts.json_document.values import DOCUMENT_BYTES_MAX
from replication.commands.repair.carrying import Carrier, Part
from tests.unit.crdts.documents.writers import merged, two_replicas

START = {
    "db": {"host": "a", "port": 1},
    "notes": "one two three",
    "point": [1, 2],
    "tags": ["x", "y"],
    "tasks": [{"id": 1, "done": False}, {"id": 2, "done": False}],
}


@storable(name="tests.json.Level")
class Level(IntEnum):
    LOW = 1


def replicas(start=START):
    return two_replicas(start, text=["notes"])


def changed(document, **entries):
    """Return a document with other entries; `...` removes one."""
    return {key: value for key, value in deepcopy(document | entries).items() if value is not ...}


def edit(replica, **entries):
    return replica.set(changed(replica.value, **entries), text=["notes"])


def tasks(*ids, done=()):
    return [{"id": each, "done": each in done} for each in ids]


CONCURRENT = {
    "two entries": ("db", {"host": "b", "port": 1}, {"host": "a", "port": 2}, {"host": "b", "port": 2}),
    "one value": ("db", {"host": "b", "port": 1}, {"host": "c", "port": 1}, {"host": "c", "port": 1}),
    "a removed value": ("db", {"host": "a"}, {"host": "a", "port": 2}, {"host": "a", "port": 2}),
    "a removed dict": ("db", ..., {"host": "a", "port": 2}, ...),
    "a replaced dict": ("db", None, {"host": "a", "port": 2}, None),
    "a removed list": ("tags", ..., ["x", "y", "z"], ...),
    "a removed text": ("notes", ..., "one two three four", ...),
    "a removed item": ("tasks", tasks(2), tasks(1, 2, done=[1]), tasks(2)),
    "a removed item that moves": ("tasks", [], tasks(2, 1), []),
    "a moved item": ("tasks", tasks(2, 1), tasks(1, 2, done=[1]), tasks(2, 1, done=[1])),
    "one new id": ("tasks", tasks(1, 2, 3), tasks(1, 2, 3, done=[3]), tasks(1, 2, 3, done=[3])),
    "two insertions": ("tags", ["w", "x", "y"], ["x", "y", "z"], ["w", "x", "y", "z"]),
    "numbers": ("point", [5, 2], [7, 8], [7, 8]),
    "a text": ("notes", "1 two three", "one two 3", "1 two 3"),
    "two new dicts": ("new", {"a": 1}, {"b": 2}, {"a": 1, "b": 2}),
    "two new types": ("new", {"a": 1}, [2], [2]),
}


@pytest.mark.parametrize(("key", "first", "later", "result"), CONCURRENT.values(), ids=CONCURRENT)
@pytest.mark.parametrize("is_stale_form", [False, True])
def test_concurrent_changes_and_stale_forms_merge_by_the_same_rules(key, first, later, result, is_stale_form):
    ana, ben = replicas()
    edit(ana, **{key: first})
    if is_stale_form:
        ben.merge(ana)
    ben.set(changed(START, **{key: later}), was=START if is_stale_form else None, text=["notes"])
    assert merged(ana, ben) == changed(START, **{key: result})


def test_a_removal_beats_no_part_of_a_dict_that_is_added_concurrently():
    ana, ben = replicas()
    edit(ana, new={"a": 1, "b": 1})
    edit(ben, new={"a": 2, "c": 2})
    edit(ben, new=...)
    assert merged(ana, ben)["new"] == {"a": 1, "b": 1}


def test_the_next_change_drops_what_an_edit_has_left_of_a_removed_dict_and_text():
    ana, ben = replicas()
    ana.set({"point": [1, 2]})
    edit(ben, db={"host": "secret"}, notes="secret", tasks=tasks(2, 1))
    merged(ana, ben)
    ana.set({"a": 1})
    ana.tidy()
    assert (sorted(ana._store), ana._texts.value) == (["$~", "$~/a"], {})
    assert b"secret" not in ana.to_bytes()


def test_a_new_text_shares_no_words_with_the_remains_of_a_removed_one_which_another_replica_drops():
    ana, ben = replicas()
    edit(ana, notes=...)
    edit(ben, notes="one two three and four")
    merged(ana, ben)
    edit(ana, notes="five and four")
    edit(ben, mark=1)
    assert merged(ana, ben)["notes"] == "five and four"


def test_an_item_without_an_id_is_recognised_by_half_of_its_leaves():
    ana, ben = replicas({"rows": [{"a": 1, "b": 1}, {"a": 2, "b": 2}]})
    edit(ana, rows=[{"a": 2, "b": 2}, {"a": 1, "b": 7}])
    edit(ben, rows=[{"a": 9, "b": 1}, {"a": 2, "b": 2}])
    assert merged(ana, ben) == {"rows": [{"a": 2, "b": 2}, {"a": 9, "b": 7}]}


@pytest.mark.parametrize("names", ["ab", "ba"])
def test_late_defaults_double_nothing_and_lose_against_edits(names):
    laptop, phone = map(Json, names)
    laptop.set(START | {"notes": ""}, text=["notes"])
    edit(laptop, tags=["x", "y", "z"], db={"host": "b", "port": 1}, notes="mine")
    wanted = laptop.value
    phone.use_time(lambda: 9e9)
    phone.set(START | {"notes": ""})
    assert merged(laptop, phone) == wanted


def test_excerpts_change_a_leaf_or_an_item_or_append_one():
    document, _ = replicas()
    document.set({"db": {"port": 2}}, was={"db": {}})
    document.set({"tasks": [{"id": 2, "done": True}]}, was={"tasks": [{"id": 2}]})
    document.set({"tags": ["z"]}, was={"tags": []})
    assert document.value == changed(START, db={"host": "a", "port": 2}, tasks=tasks(1, 2, done=[2]), tags=[*"xyz"])


def test_an_excerpt_begins_an_empty_document():
    document = Json("a")
    assert document.set({}) is document.set({"a": 1}, was={"a": 1}) is None
    document.set({"a": 1, "b": 2}, was={"a": 1})
    assert document.value == {"b": 2}


def test_two_copies_of_a_replica_add_different_items_and_edit_one_text():
    document, _ = replicas()
    copy = document.copy()
    edit(document, tags=["x", "y", "1"], notes="zero one two three")
    document.adopt([edit(copy, tags=["x", "y", "2"], notes="one two three four"), edit(copy, notes="one two three 4")])
    assert (sorted(document.value["tags"]), document.value["notes"]) == ([*"12xy"], "zero one two three 4")


@pytest.mark.parametrize(
    ("old", "new"),
    [(1, True), (1, 1.0), (0.0, -0.0), (1, Level.LOW), (1, Decimal(1)), ("2027-01-04", date(2027, 1, 4)), ({}, [])],
)
def test_a_value_that_only_changes_its_type_is_stored(old, new):
    document = Json("a")
    for value in (old, new, old):
        wanted = {"a": [0, {"b": value}, 2], "c": value}
        assert document.set(wanted) is not None
        assert repr(document.value) == repr(wanted)


def test_tuples_and_other_dicts_read_back_as_lists_and_sorted_dicts_and_share_nothing():
    document, given = Json("a"), OrderedDict(b=(1, [2]), a=None)
    document.set(given)
    assert document.set(given) is None
    given["b"][1].append(3)
    document.value["b"].clear()
    assert repr(document.value) == "{'a': None, 'b': [1, [2]]}"


def nested(depth):
    return [nested(depth - 1)] if depth else 1


def containing_itself(filler_count):
    ring = {"filler": [*range(filler_count)]}
    ring["one"] = ring["two"] = ring
    return ring


# A ring exceeds both limits. The error depends on how deep Python lets the encoder go before it has too many bytes.
# Only the size of the stack limits that depth, so even a small ring can be too large first.
A_RING = r"document\['one'\].*contains itself"
EITHER_LIMIT = f"{A_RING}|at most {DOCUMENT_BYTES_MAX} bytes"

REFUSED = {
    "an object": (lambda: {"a": [0, object()]}, TypeError, r"document\['a'\]\[1\] cannot be stored"),
    "a set": (lambda: {"tags": {"x", "y"}}, TypeError, r"document\['tags'\] cannot be stored"),
    "a key": (lambda: {"db": {1: 2}}, TypeError, r"document\['db'\] .* str keys, not 1"),
    "NaN": (lambda: {"point": [1, float("nan")]}, ValueError, r"document\['point'\]\[1\] .*NaN"),
    "a large int": (lambda: {"a": 2**64}, ValueError, r"document\['a'\] .*64 bits"),
    "a surrogate": (lambda: {"notes": "\ud800"}, ValueError, r"document\['notes'\] .*surrogate"),
    "too deep": (lambda: nested(33), ValueError, "over 32 deep"),
    "a small ring": (lambda: containing_itself(0), ValueError, EITHER_LIMIT),
    "a large ring": (lambda: containing_itself(1000), ValueError, EITHER_LIMIT),
    "too large": (lambda: [[["x" * 1000] * 1000] * 1000] * 1000, ValueError, f"at most {DOCUMENT_BYTES_MAX} bytes"),
}


@pytest.mark.parametrize(("make", "error", "message"), REFUSED.values(), ids=REFUSED)
def test_a_document_that_cannot_be_stored_is_refused_with_its_place_or_limit(make, error, message):
    document, _ = replicas()
    before = document.copy()
    with pytest.raises(error, match=message):
        document.set(make())
    with pytest.raises(error, match="was"):
        document.set({}, was=make())
    assert document == before


@pytest.mark.parametrize("text", ["notes", None, [1], iter(["notes"])])
def test_the_keys_of_texts_are_a_collection_of_strings(text):
    with pytest.raises(TypeError, match="`text` is a list of keys"):
        Json("a").set({}, text=text)


def test_the_deepest_document_fits_into_the_deepest_map():
    def update(outer, depth):
        if depth == 1:
            return outer.update("k", Json, lambda inner: inner.set({"a": nested(31), "notes": "x"}, text=["notes"]))
        return outer.update("k", ORMap, lambda inner: update(inner, depth - 1))

    outer, other = ORMap("a"), ORMap("b")
    operation = update(outer, 32)
    other.apply(type(operation).from_bytes(operation.to_bytes()))
    assert ORMap.from_bytes(other.to_bytes(), "c").value == outer.value


def test_it_is_a_value_of_lists_and_trees_whose_copies_stay_apart():
    items, tree = ORList("a"), Tree("a")
    tree.add("n")
    items.append(Json, lambda each: each.set({"a": 1}))
    tree.update("n", Json, lambda each: each.set({"a": 1}))
    copies = items.copy("b"), tree.copy("b")
    items.update(0, Json, lambda each: each.set({"a": 2}))
    tree.update("n", Json, lambda each: each.set({"a": 2}))
    assert (items[0], tree.part("n").value, copies[0][0], copies[1]["n"]) == ({"a": 2}, {"a": 2}, {"a": 1}, {"a": 1})


@pytest.mark.parametrize("duplicate", [deepcopy, lambda value: pickle.loads(pickle.dumps(value))])
def test_a_deep_copy_and_a_pickle_work_on(duplicate):
    document = Json("a")
    assert document.value == {}
    document = duplicate(document)
    assert document.value == {}
    assert document.set(START).argument == Json("a").set(START).argument


def test_changes_have_plain_paths():
    after = changed(START, db={"host": "b", "port": 1}, point=[True, 2], tags=...)
    assert changes_between(START, after, Json("a")) == (
        ((), {"tags": ["x", "y"]}, {}),
        (("db", "host"), "a", "b"),
        (("point", 0), [1], [True]),
    )


def test_saving_one_leaf_sends_little_and_takes_few_steps_for_each_item():
    def cost(count):
        document, calls = Json("laptop"), []
        data = {"items": [{"title": f"Task {number}", "id": number} for number in range(count)]}
        document.set(data)
        assert document.value == data
        data["items"][count // 2]["title"] = "Changed"
        sys.setprofile(lambda _, event, __: calls.append(event == "call"))
        try:
            operation, value = document.set(data), document.value
        finally:
            sys.setprofile(None)
        assert value == data
        assert len(operation.to_bytes()) <= 150
        return sum(calls)

    assert cost(1000) <= cost(100) + 20


# Undo. The random stories are in `tests/property/test_undo.py`.

UNDONE = {
    "an edit beside another": ("db", {"host": "b", "port": 1}, {"host": "b", "port": 2}, {"host": "a", "port": 2}),
    "an overwritten edit": ("point", [5, 2], [6, 2], [6, 2]),
    "an edit in a removed dict": ("db", {"host": "b"}, ..., ...),
    "a removal of a key that is used again": ("db", ..., {"url": "c"}, {"url": "c"}),
    "a removal of a text that is used again": ("notes", ..., "new", "new"),
    "an item beside another": ("tasks", tasks(1, 2, 3), tasks(1, 2, 3, 4), tasks(1, 2, 4)),
    "an item that was edited": ("tasks", tasks(1, 2, 3), tasks(1, 2, 3, done=[3]), tasks(1, 2, 3, done=[3])),
    "a dict that was added to": ("new", {"a": {"b": 1}}, {"a": {"b": 1, "c": 2}}, {"a": {"b": 1, "c": 2}}),
    "a text that was edited": ("new", {"notes": "a"}, {"notes": "a b"}, {"notes": "a b"}),
    "words beside others": ("notes", "1 two three", "1 two 3", "one two 3"),
}


@pytest.mark.parametrize(("key", "own", "later", "result"), UNDONE.values(), ids=UNDONE)
def test_an_undo_keeps_the_changes_of_others_and_leaves_no_half_object(key, own, later, result):
    ana, ben = replicas()
    history = UndoHistory(ana)
    with history.step():
        edit(ana, **{key: own, "mark": 1})
    ben.merge(ana)
    ana.apply(edit(ben, **{key: later}))
    for operation in history.undo():
        ben.apply(operation)
    assert ana.value == ben.value == changed(START, **{key: result})


def test_an_undone_removal_brings_a_concurrent_edit_back_although_its_writer_drops_it_as_an_orphan():
    ana, ben = replicas()
    history = UndoHistory(ana)
    with history.step():
        edit(ana, db=...)
    edit(ben, db={"host": "a", "port": 2})
    merged(ana, ben)
    edit(ben, mark=1)
    history.undo()
    assert merged(ana, ben)["db"] == {"host": "a", "port": 2}


def test_an_undone_removal_of_a_list_brings_back_a_number_that_was_changed_concurrently():
    ana, ben = replicas()
    history = UndoHistory(ana)
    with history.step():
        edit(ana, point=...)
    ana.apply(edit(ben, point=[1, 7]))
    history.undo()
    assert merged(ana, ben)["point"] == [1, 7]


def test_undoing_a_dict_that_another_writer_has_added_too_leaves_it_whole():
    ana, ben = replicas()
    history = UndoHistory(ben)
    edit(ana, new={"a": 1})
    with history.step():
        edit(ben, new={"b": 2}, mark=1)
    ben.merge(ana)
    history.undo()
    edit(ana, new=...)
    assert merged(ana, ben) == changed(START, new={"b": 2})


def test_undoing_the_first_content_keeps_the_entries_of_others():
    ana = Json("ana")
    history = UndoHistory(ana)
    with history.step():
        ana.set({"a": 1})
    ana.apply(edit(ana.copy("ben"), b=2))
    history.undo()
    assert ana.value == {"b": 2}


# Repair. The random stories are in `tests/unit/replication/test_carrying.py`.


def repaired(lost_entries, kept_entries, origin=START):
    lost, kept = replicas()
    ours, theirs = ([(each.action, each.argument)] for each in (edit(lost, **lost_entries), edit(kept, **kept_entries)))
    carrier = Carrier()
    carrier.carry(Part(kept, lost, ours, theirs, origin))
    return kept.value, carrier.reasons


def test_a_repair_carries_values_items_and_texts():
    lost = {"notes": "1 two three", "tasks": tasks(2, 3), "new": {"notes": "text"}}
    wanted = changed(START, **lost | {"notes": "1 two 3", "point": [1, 5]})
    assert repaired(lost, {"notes": "one two 3", "point": [1, 5]}) == (wanted, [])


def test_a_repair_reports_what_it_leaves_out_by_plain_paths():
    kept = {"db": ..., "tasks": [tasks(1)[0], {"id": 2, "done": None}], "notes": "one two 3"}
    lost = {"db": {"host": "b", "port": 1}, "tasks": tasks(1, 2, done=[2]), "notes": "1 two three"}
    assert repaired(lost, kept, origin=None) == (
        changed(START, **kept),
        [
            '["db"]["host"]: not changed: the kept side has removed or replaced what contains it',
            '["tasks"][1]["done"]: the kept side has a later write',
            '["notes"]: both sides changed it, and the log no longer has its earlier value',
        ],
    )
