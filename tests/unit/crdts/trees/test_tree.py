"""`Tree`: its methods, and each concurrent case. `tests/property/tree_model.py` is its specification."""

import copy
import json
import pickle
from enum import StrEnum
from random import Random

import pytest

from crdts import (
    CrdtError,
    LWWMap,
    LWWRegister,
    MalformedOperationError,
    Operation,
    ORMap,
    PNCounter,
    Text,
    Tree,
    UndoHistory,
)
from crdts.across_types.copy_changes import changes_between_copies
from crdts.across_types.value_changes import changes_between
from crdts.maps.map_entries import held_at
from crdts.tree.placements import Replay

BOARD = {"now": None, "taxes": "now", "later": None, "paint": "later", "buy paint": "paint", "garden": "later"}
REST = {"now": None, "taxes": "now"}


def title(text):
    return LWWRegister, lambda register: register.assign(text)


def tree_of(parents):
    tree = Tree("one")
    for node, parent in parents.items():
        tree.add(node, parent)
        tree.update(node, *title(node.title()))
    return tree


def parents_in(tree):
    return {node: tree.parent(node) for node in tree}


def merged(parents, earlier, later):
    """Return a tree after two concurrent changes. Operations and states must agree, also after tidying."""
    one = tree_of(parents)
    other, operations = one.copy("other"), []
    for tree, change, time in [(one, earlier, 100.0), (other, later, 200.0)]:
        tree.use_time(lambda time=time: time)
        tree.listen(operations.append)
        change(tree)
    joined = one.copy()
    joined.merge(other)
    for operation in operations:
        one.apply(Operation.from_bytes(operation.to_bytes()))
        other.apply(operation)
    assert one == other == joined
    joined.tidy()
    assert one.value == other.value == joined.value == Tree.from_bytes(joined.to_bytes(), "-").value
    return one


def test_nodes_have_a_parent_an_order_and_a_value():
    tree = tree_of(BOARD)
    tree.add("call", "now", 0)
    tree.move("paint", "now", 1)
    tree.move("call", "now", 1)
    assert tree.children("now") == ("paint", "call", "taxes")
    assert list(tree) == ["now", "paint", "buy paint", "call", "taxes", "later", "garden"] == [*reversed(tree)][::-1]
    assert (tree.parent("paint"), tree.index("taxes"), tree.descendants("paint")) == ("now", 2, ("buy paint",))
    assert (tree["paint"], tree["call"], len(tree), [] in tree) == ("Paint", None, 7, False)
    assert tree.value[1] == {"id": "paint", "parent": "now", "value": "Paint"}


@pytest.mark.parametrize(
    ("error", "call"),
    [
        (ValueError, lambda tree: tree.move("later", "buy paint")),
        (ValueError, lambda tree: tree.move("garden", "garden")),
        (ValueError, lambda tree: tree.add("paint")),
        (ValueError, lambda tree: tree.add("\ud800")),
        (TypeError, lambda tree: tree.add(7)),
        (KeyError, lambda tree: tree.add("new", "taxes")),
        (KeyError, lambda tree: tree.move("taxes", None)),
        (KeyError, lambda tree: tree.delete("nothing")),
        (KeyError, lambda tree: tree.update("taxes", *title("Taxes"))),
        (KeyError, lambda tree: tree.children("taxes")),
        (IndexError, lambda tree: tree.move("paint", "later", 2)),
        (IndexError, lambda tree: tree.add("new", None, -1)),
        (TypeError, lambda tree: tree.add("new", None, "0")),
        (TypeError, lambda tree: tree.update("now", Text, lambda text: text.insert(0, "x"))),
        (ValueError, lambda tree: tree.delete("later", most=0)),
        (TypeError, lambda tree: tree.delete("later", most=1.5)),
        (CrdtError, lambda tree: tree.part("now").assign("x")),
        (CrdtError, lambda tree: tree.update("now", LWWRegister, lambda _: tree.add("new"))),
    ],
)
def test_a_wrong_call_changes_nothing(error, call):
    tree = tree_of(BOARD)
    tree.delete("taxes")
    before = tree.copy()
    with pytest.raises(error):
        call(tree)
    assert (tree, tree.value) == (before, before.value)


def test_a_subclass_of_str_finds_a_node_and_is_not_stored():
    column = StrEnum("Column", ["now", "later"])
    tree = tree_of(BOARD)
    assert [*map(type, tree.move(column.now, column.later).argument[1:3])] == [str, str]


# Figures 1 and 2 of Kleppmann and others (2021).


def test_a_node_that_two_replicas_move_is_where_the_later_one_put_it():
    tree = merged(dict.fromkeys("abc"), lambda tree: tree.move("a", "b"), lambda tree: tree.move("a", "c"))
    assert parents_in(tree) == {"b": None, "c": None, "a": "c"}


def test_the_later_of_two_moves_that_close_a_cycle_is_skipped():
    parents = {"a": None, "b": None, "c": "a"}
    tree = merged(parents, lambda tree: tree.move("b", "a"), lambda tree: tree.move("a", "b"))
    assert parents_in(tree) == {"a": None, "b": "a", "c": "a"}


def test_an_old_move_that_arrives_late_can_let_a_skipped_move_happen():
    trees = [tree_of({"a": None, "b": None, "c": "b"}).copy(name) for name in "xyz"]
    for tree, time in zip(trees, (100.0, 200.0, 300.0), strict=True):
        tree.use_time(lambda time=time: time)
    rescue, first, second = trees[0].move("c", None), trees[1].move("b", "a"), trees[2].move("a", "c")
    trees[1].apply(second)
    assert parents_in(trees[1]) == {"a": None, "b": "a", "c": "b"}
    trees[1].apply(rescue)
    trees[0].apply(first)
    trees[0].apply(second)
    assert parents_in(trees[1]) == parents_in(trees[0]) == {"c": None, "a": "c", "b": "a"}


def test_a_move_wins_against_one_that_it_has_seen_whatever_the_clocks_say():
    tree = merged(dict.fromkeys("abc"), lambda tree: None, lambda tree: tree.move("a", "b"))
    tree.move("a", "c")
    assert tree.parent("a") == "c"


def test_a_move_and_a_change_of_the_value_both_stay():
    tree = merged(BOARD, lambda tree: tree.update("paint", *title("Red")), lambda tree: tree.move("paint", "now"))
    assert (tree.parent("paint"), tree["paint"]) == ("now", "Red")


def test_two_additions_of_one_name_are_one_node_with_both_values():
    def add(field):
        return lambda tree: (tree.add("new", field), tree.update("new", LWWMap, lambda card: card.assign(field, 1)))

    tree = merged(BOARD, add("now"), add("later"))
    assert (tree.parent("new"), tree["new"], len(tree)) == ("later", {"now": 1, "later": 1}, 7)


BESIDE_A_DELETION = {
    "an addition": (lambda tree: tree.add("roof", "later"), REST | {"later": None, "roof": "later"}),
    "a move into it": (lambda tree: tree.move("taxes", "later"), {"now": None, "later": None, "taxes": "later"}),
    "a move out of it": (lambda tree: tree.move("paint", "now"), REST | {"paint": "now", "buy paint": "paint"}),
    "a deep addition": (
        lambda tree: tree.add("seeds", "garden"),
        REST | {"later": None, "garden": "later", "seeds": "garden"},
    ),
    "a new value": (lambda tree: tree.update("paint", *title("Red")), REST),
    "a move of it": (lambda tree: tree.move("later", None, 0), BOARD),
    "another deletion": (lambda tree: tree.delete("paint"), REST),
}


@pytest.mark.parametrize(("change", "wanted"), BESIDE_A_DELETION.values(), ids=BESIDE_A_DELETION)
def test_a_deletion_takes_only_what_its_writer_saw(change, wanted):
    for changes in ([change, lambda tree: tree.delete("later")], [lambda tree: tree.delete("later"), change]):
        tree = merged(BOARD, *changes)
        assert parents_in(tree) == wanted
        assert "later" not in tree or tree["later"] == "Later"


@pytest.mark.parametrize("is_moved", [False, True])
def test_a_deleted_parent_leaves_with_its_last_child_unless_it_was_moved(is_moved):
    tree = merged(BOARD, lambda tree: tree.delete("later"), lambda tree: tree.add("roof", "later"))
    if is_moved:
        tree.move("later", None)
    tree.move("roof", "now")
    assert parents_in(tree) == REST | {"roof": "now"} | ({"later": None} if is_moved else {})


def test_an_addition_beside_a_clear_shows_its_parent_at_the_top_without_a_value():
    tree = merged(BOARD, lambda tree: tree.clear(), lambda tree: tree.add("brush", "paint"))
    assert [tuple(row.values()) for row in tree.value] == [("paint", None, None), ("brush", "paint", None)]


def test_a_name_that_is_used_again_has_neither_its_old_value_nor_its_old_children():
    tree = tree_of(BOARD)
    tree.delete("later")
    tree.add("later", "now")
    assert (tree["later"], tree.children("later"), "paint" in tree) == (None, (), False)


@pytest.mark.parametrize("most", [1, 2, 3, 99])
def test_a_subtree_is_deleted_and_forgotten_in_parts(most):
    tree = tree_of(BOARD)
    while "later" in tree:
        wanted = list(tree)[: max(len(tree) - most, 2)]
        tree.delete("later", most)
        assert list(tree) == wanted
    while tree.tidy(most=most):
        assert list(tree) == list(REST)
    assert not any(node.encode() in tree.to_bytes().lower() for node in BOARD.keys() - REST)


@pytest.mark.parametrize("most", [1, 2, 3])
def test_one_deletion_is_forgotten_in_parts(most):
    tree = tree_of(BOARD)
    tree.move("later", "now")  # now it is newer than its children
    tree.delete("later")
    while tree.tidy(most=most):
        assert list(tree) == list(REST)
    assert not any(node.encode() in tree.to_bytes().lower() for node in BOARD.keys() - REST)


def test_old_moves_are_forgotten():
    tree = tree_of(BOARD)
    size = len(tree.to_bytes())
    for _ in range(50):
        tree.move(tree.children("later")[0], "later")
    tree.tidy()
    assert len(tree.to_bytes()) < size + 15


@pytest.mark.slow
def test_a_very_deep_tree_is_read_stored_pickled_and_deleted():
    tree = Tree("one")
    for number in range(2_000):
        tree.add(str(number), str(number - 1) if number else None)
    assert json.loads(json.dumps(Tree.from_bytes(tree.to_bytes(), "-").value)) == tree.value
    assert pickle.loads(pickle.dumps(tree)).value == copy.deepcopy(tree).value == tree.value
    tree.delete("1")
    assert list(tree) == ["0"]


def test_a_tree_at_the_deepest_level_of_maps_reads_back():
    def nest(value, depth):
        return value.update("k", ORMap, lambda inner: nest(inner, depth - 1)) if depth else change(value)

    def change(value):
        value.update("k", Tree, lambda tree: tree.add("a"))
        with pytest.raises(ValueError, match="nested"):
            value.update("k", Tree, lambda tree: tree.update("a", *title("A")))

    outermost = ORMap("one")
    nest(outermost, 31)
    assert ORMap.from_bytes(outermost.to_bytes(), "-") == outermost


def test_many_old_moves_cause_one_replay(monkeypatch):
    office = tree_of(BOARD)
    device = office.copy("device")
    office.use_time(lambda: 100.0)
    moves = [[tree.move("garden", ["now", "later"][n % 2]) for n in range(50)] for tree in (device, office)]
    replayed, append = [], Replay.append
    monkeypatch.setattr(Replay, "append", lambda replay, each: (replayed.append(each), append(replay, each)))
    for operation in moves[0]:
        office.apply(operation)
    assert (office.parent("garden"), len(replayed)) == ("later", 100)


def test_reading_a_tree_that_copies_of_a_map_share_leaves_the_shape_that_another_thread_may_have():
    boards = ORMap("one")
    boards.apply(ORMap("other").update("board", Tree, lambda tree: tree.add("now")))
    shape = held_at(boards, "board")._shape
    assert boards.copy()["board"] == boards["board"] == [{"id": "now", "parent": None, "value": None}]
    assert (shape.is_current, len(shape.outline)) == (False, 0)


def test_a_part_follows_its_node_and_has_cursors():
    tree = tree_of(BOARD)
    tree.add("note", "later")
    tree.update("note", Text, lambda text: text.insert(0, "milk"))
    text = tree.part("note")
    cursor, _ = text.cursor(2), tree.copy()
    tree.update("note", Text, lambda text: text.insert(0, "oat "))
    assert (str(text), text.index_of(cursor)) == ("oat milk", 6)
    tree.delete("later")
    with pytest.raises(CrdtError, match="no longer"):
        str(text)


def test_changes_name_the_children_and_values_that_differ():
    before = tree_of(BOARD)
    after = before.copy()
    after.move("garden", "now", 0)
    after.delete("paint")
    after.update("taxes", *title("VAT"))
    assert changes_between_copies(before, after) == changes_between(before.value, after.value, after)
    assert changes_between_copies(before, after) == (
        (("children", "later", 0), ["paint", "garden"], []),
        (("children", "now", 0), [], ["garden"]),
        (("children", "paint", 0), ["buy paint"], []),
        (("values",), {"buy paint": "Buy Paint", "paint": "Paint"}, {}),
        (("values", "taxes"), "Taxes", "VAT"),
    )
    assert parents_in(before) == BOARD


def test_comparing_copies_reads_only_the_changed_values(monkeypatch):
    before = tree_of({str(number): None for number in range(100)})
    after = before.copy()
    after.update("7", *title("Seven"))
    read, value = set(), LWWRegister.value
    monkeypatch.setattr(LWWRegister, "value", property(lambda part: (read.add(id(part)), value.fget(part))[1]))
    assert (changes_between_copies(before, after), len(read)) == (((("values", "7"), "7", "Seven"),), 2)


@pytest.mark.parametrize(
    ("action", "argument"),
    [
        ("add", (1, "a", None)),
        ("add", (0, "a", None, b"\x80ab\x80")),
        ("add", (1, None, None, b"\x80ab\x80")),
        ("add", (1, "a", 7, b"\x80ab\x80")),
        ("move", (1, "a", None, b"")),
        ("move", (1, "a", None, b"\x80ab\x81")),
        ("move", (1, "a", None, b"\x80ab\x80\x00abcd")),
        ("move", (1, "a", None, b"\x80ab\x80", 7)),
        ("delete", ("a", "b")),
        ("change", (("update", (7, "GCounter", ())),)),
        ("change", (("clear", None),)),
        ("tidy", ((("a", (1,), ()),), (), ())),
    ],
)
def test_a_malformed_operation_is_refused(action, argument):
    tree, operation = Tree("one"), Tree("other").add("a")
    operation.action, operation.argument = action, argument
    with pytest.raises(MalformedOperationError):
        tree.apply(operation)
    assert tree == Tree("one")


@pytest.mark.slow
def test_damaged_bytes_are_refused_or_give_a_tree_that_works():
    tree = merged(BOARD, lambda tree: tree.delete("later"), lambda tree: tree.add("roof", "later"))
    random, stored, accepted = Random(1), tree.to_bytes(), 0
    for _ in range(1_500):
        damaged = bytearray(stored)
        damaged[random.randrange(len(stored))] = random.choice([0, 1, 2, 3, 0xC0, 0xFF, random.randrange(256)])
        try:
            read = Tree.from_bytes(bytes(damaged), "copy")
        except MalformedOperationError:
            continue
        accepted += 1
        for node in list(read):
            read.add(f"before {node}", read.parent(node), read.index(node))
        read.tidy()
        assert Tree.from_bytes(read.to_bytes(), "again").value == read.value
    assert 0 < accepted < 1_500


def test_an_undo_brings_a_subtree_back_that_another_replica_has_forgotten():
    tree = tree_of(BOARD)
    history, whole = UndoHistory(tree), tree.value
    with history.step():
        tree.delete("later")
    other = tree.copy("other")
    other.tidy()
    history.undo()
    tree.merge(other)
    assert tree.value == whole


def test_two_undos_of_one_deletion_give_one_subtree():
    trees = [tree_of(BOARD).copy(name) for name in "xy"]
    for tree in trees:
        history = UndoHistory(tree)
        with history.step():
            tree.delete("later")
        history.undo()
    trees[0].merge(trees[1])
    assert trees[0].value == tree_of(BOARD).value


def test_undoing_a_new_node_takes_back_only_its_own_content():
    tree = Tree("ana")
    history = UndoHistory(tree)
    with history.step():
        tree.add("shared")
        tree.update("shared", Text, lambda text: text.insert(0, "own "))
        tree.add("empty")
        tree.add("own")
        tree.update("own", PNCounter, PNCounter.increment)
        tree.add("emptied")
    other = tree.copy("ben")
    other.update("shared", Text, lambda text: text.insert(4, "words of Ben"))
    other.update("empty", LWWMap, lambda fields: fields.assign("done", False))
    other.update("emptied", Text, lambda text: text.insert(0, "x"))
    other.update("emptied", Text, lambda text: text.delete(0))
    tree.merge(other)

    history.undo()
    assert {node: tree[node] for node in tree} == {"shared": "words of Ben", "empty": {"done": False}}
    history.redo()
    assert (tree["shared"], tree["own"]) == ("own words of Ben", 1)


def test_an_undo_leaves_what_others_have_moved_since():
    tree = tree_of(BOARD)
    history = UndoHistory(tree)
    with history.step():
        tree.add("done")
        tree.move("paint", "now")
        tree.move("garden", "now")
    other = tree.copy("other")
    tree.apply(other.move("paint", "done"))
    history.undo()
    assert (tree.parent("paint"), tree.parent("garden")) == ("done", "later")
