"""A step in a large value pictures only the parts that it has touched."""

from decimal import Decimal

import pytest

from crdts import LWWMap, ORList, ORMap, ORSet, RichText, RWSet, Tree, UndoHistory
from crdts.undo import cells

SIZE = 300


def vote(card):
    card.assign("votes", card.get("votes", 0) + 1)


def add_node(tree, number):
    tree.add(f"card-{number}", None)
    tree.update(f"card-{number}", LWWMap, vote)


def nested(board, number):
    board.update("settings", LWWMap, lambda settings: settings.assign(number, "on"))


SHAPES = {
    "LWWMap": (LWWMap, lambda form, number: form.assign(number, "on"), lambda form: form.remove(7)),
    "RWSet": (RWSet, RWSet.add, lambda tags: tags.remove(7)),
    "ORMap": (ORMap, lambda cards, number: cards.update(number, LWWMap, vote), lambda cards: cards.remove(7)),
    "ORList": (ORList, lambda cards, _: cards.append(LWWMap, vote), lambda cards: cards.update(7, LWWMap, vote)),
    "Tree": (Tree, add_node, lambda tree: tree.update("card-7", LWWMap, vote)),
    "a large part": (ORMap, nested, lambda board: nested(board, SIZE)),
}


@pytest.mark.parametrize(("crdt_type", "add", "change"), SHAPES.values(), ids=SHAPES)
def test_a_step_and_its_undo_read_few_cells(crdt_type, add, change, monkeypatch):
    value, read, cell = crdt_type("ana"), [], cells._cell
    for number in range(SIZE):
        add(value, number)
    history, before = UndoHistory(value), value.value
    monkeypatch.setattr(cells, "_cell", lambda value, key: read.append(key) or cell(value, key))

    with history.step():
        change(value)
    after = value.value
    history.undo()

    assert value.value == before != after
    assert 0 < len(read) < 20


def test_an_undo_brings_elements_back_in_the_order_of_the_set():
    tags = ORSet("ana")
    for number in reversed(range(SIZE)):
        tags.add(number)
    history = UndoHistory(tags)
    with history.step():
        for number in (5, 200, 17):
            tags.remove(number)

    assert [operation.argument for operation in history.undo()] == [200, 17, 5]


def test_an_undo_restores_formats_at_both_ends_of_a_text_with_many_runs():
    text = RichText("ana")
    for number in range(50):
        text.insert(number * 3, "words ")
    text.mark(4, 200, "bold")
    history, before = UndoHistory(text), text.value
    with history.step():
        text.mark(0, 9, "italic")
        text.delete(195, 10)
        text.insert(100, "new")

    history.undo()

    assert text.value == before


@pytest.mark.parametrize("size", [0, SIZE], ids=["whole pictures", "partial pictures"])
def test_a_redo_restores_a_write_whose_undo_has_shown_its_twin(size):
    form, other = LWWMap("ana"), LWWMap("ben")
    form.update({f"field-{number}": "on" for number in range(size)})
    history = UndoHistory(form)
    with history.step():
        form.assign(Decimal(1), "mine", timestamp=9)
    other.assign(1, "theirs", timestamp=5)
    form.merge(other)

    history.undo()
    assert form[1] == "theirs"
    history.redo()
    assert form.get(1) == "mine"
    history.undo()
    assert form.get(1) == "theirs"
