"""Lists and dicts that are one value, because a writer has named their keys in `atomic`."""

import pytest

from crdts import Json, UndoHistory
from crdts.across_types.value_changes import changes_between
from replication.commands.repair.carrying import Carrier, Part
from tests.unit.crdts.documents.writers import by_form, concurrently, merged, two_replicas

ATOMIC = ["window"]


def window(value):
    return {"open": True} | ({} if value is ... else {"window": value})


WRITES = {
    "both add it": (..., [800, 600], [800, 600]),
    "numbers": ([1, 2], [5, 2], [1, 7]),
    "strings": (["a"], ["a", "b"], ["a", "c"]),
    "a dict": ({"a": 1, "b": 1}, {"a": 2, "b": 1}, {"a": 1, "b": [2]}),
    "an empty list": ([1], [1, 2], []),
    "only a type": ([1], [2], [True]),
    "a removal": ([1, 2], ..., [1, 3]),
}


@pytest.mark.parametrize("save", [concurrently, by_form])
@pytest.mark.parametrize("values", WRITES.values(), ids=WRITES)
def test_the_later_write_wins_as_a_whole(save, values):
    assert repr(save(*map(window, values), atomic=ATOMIC)) == repr(window(values[-1]))


def check_is_atomic(ana, ben):
    merged(ana, ben)
    ana.set(window(["a"]))
    ben.set(window(["b"]))
    assert merged(ana, ben) in (window(["a"]), window(["b"]))


@pytest.mark.parametrize("between", [[3], {}, None])
def test_it_stays_atomic_for_writers_that_omit_the_argument(between):
    ana, _ = two_replicas(window([1, 2]), atomic=ATOMIC)
    ana.set(window(between))
    check_is_atomic(ana, Json.from_bytes(ana.to_bytes(), "ben"))


def test_it_stays_atomic_if_a_list_that_was_added_without_the_argument_wins():
    ana, ben = two_replicas(window(...))
    ana.set(window([1, 2]), atomic=ATOMIC)
    ben.set(window([3, 4]))
    assert merged(ana, ben) == window([3, 4])
    check_is_atomic(ana, ben)


def test_it_stays_atomic_in_an_item_that_counts_as_new():
    ana, ben = two_replicas([{"window": [1, 2]}], atomic=ATOMIC)
    ben.apply(ana.set([{"id": 1, "window": [3, 4]}]))
    ana.set([{"id": 1, "window": [5, 4]}])
    ben.set([{"id": 1, "window": [3, 6]}])
    assert merged(ana, ben) == [{"id": 1, "window": [3, 6]}]


def test_a_removed_key_can_merge_again():
    ana, ben = two_replicas(window([1]), atomic=ATOMIC)
    ben.apply(ana.set(window(...)))
    ana.set(window(["a"]))
    ben.set(window(["b"]))
    assert sorted(merged(ana, ben)["window"]) == ["a", "b"]


def test_it_is_one_leaf_of_an_item_without_an_id():
    ana, ben = two_replicas([window([1, 2])], atomic=ATOMIC)
    ana.set([window([3, 4])])
    ben.set([window([5, 6])])
    assert merged(ana, ben) == [window([5, 6])]


def test_a_stored_list_becomes_atomic_with_its_next_change_which_beats_an_edit_inside():
    ana, ben = two_replicas(window([1, 2]))
    assert ana.set(ana.value, atomic=ATOMIC) is None  # a save without a change must beat no edit
    ana.set(window([3, 4]), atomic=ATOMIC)
    ben.set(window([1, 2, 9]))
    assert merged(ana, ben) == window([3, 4])
    check_is_atomic(ana, ben)
    assert sorted(ana._store) == ["$~", "$~/open", "$~/window"]


@pytest.mark.parametrize(("at_first", "later"), [([], ATOMIC), (ATOMIC, []), (ATOMIC, ATOMIC)])
@pytest.mark.parametrize(("default", "edited"), [([1, 2], [7, 2]), ({"x": 1}, {"x": 7})])
def test_an_edit_beats_the_defaults_of_a_new_device(default, edited, at_first, later):
    used, new = Json("a"), Json("z")  # the higher id wins between equal times
    used.set(window(default), atomic=at_first)
    used.set(window(edited))
    new.set(window(default), atomic=later)
    assert merged(used, new) == window(edited)
    check_is_atomic(used, new)


def test_a_form_that_has_not_changed_it_leaves_it():
    later = window([1, 2]) | {"open": False}
    assert by_form(window([1, 2]), window([3, 4]), later, atomic=ATOMIC) == {"open": False, "window": [3, 4]}


@pytest.mark.parametrize("at_first", [ATOMIC, []])
def test_undo_shows_the_concurrent_edit_and_redo_the_whole_value(at_first):
    ana, ben = two_replicas(window([1, 2]), atomic=at_first)
    history = UndoHistory(ben)
    ana.set(window([1, 7]))
    with history.step():
        ben.set(window([3, 4]), atomic=ATOMIC)
    merged(ana, ben)
    history.undo()
    assert merged(ana, ben) == window([1, 7])
    history.redo()
    assert merged(ana, ben) == window([3, 4])
    check_is_atomic(ana, ben)


@pytest.mark.parametrize(("old", "new"), [([1, 2], [1, 3]), ({"a": 1, "b": 1}, {"a": 1, "b": True})])
def test_a_change_is_reported_as_a_whole(old, new):
    document, _ = two_replicas({"a/b": window(new)}, atomic=ATOMIC)
    assert changes_between({"a/b": window(old)}, document.value, document) == ((("a/b", "window"), old, new),)
    assert changes_between(document.value, document.value, document) == ()


@pytest.mark.parametrize("at_first", [ATOMIC, []])
def test_a_repair_carries_the_whole_value(at_first):
    kept, lost = two_replicas(window([1, 2]), atomic=at_first)
    operations = lost.set(window([1, 7]), atomic=ATOMIC), kept.set(window([5, 2]))
    Carrier().carry(Part(kept, lost, *([(each.action, each.argument)] for each in operations)))
    assert kept.value == window([1, 7])
    check_is_atomic(kept, kept.copy("other"))


@pytest.mark.parametrize("atomic", ["window", None, [1], True])
def test_the_keys_are_a_collection_of_strings(atomic):
    with pytest.raises(TypeError, match="`atomic` is a list of keys"):
        Json("a").set({}, atomic=atomic)
