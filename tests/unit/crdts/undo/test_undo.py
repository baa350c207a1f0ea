"""Undo and redo beside the changes of others, and cursors. `tests/property/test_undo.py` has the random stories."""

import json
from datetime import date
from pathlib import Path

import pytest

from crdts import RGA, CrdtError, Cursor, GSet, LWWMap, ORList, ORMap, ORSet, PNCounter, Text, UndoHistory


def pair(crdt_type, fill=lambda value: None):
    ana = crdt_type("ana")
    fill(ana)
    return ana, ana.copy("ben"), UndoHistory(ana)


def test_undo_in_a_text_keeps_what_another_replica_typed_into_the_step():
    ana, ben, history = pair(Text)
    with history.step() as sent:
        ana.insert(0, "hello world")
    ben.apply(*sent)
    ana.apply(ben.insert(5, "!"))
    for take_back, expected in ((history.undo, "!"), (history.redo, "hello! world")):
        for operation in take_back():
            ben.apply(operation)
        assert ana.value == ben.value == expected


def test_deleted_text_returns_around_a_concurrent_insertion():
    ana, ben, history = pair(Text, lambda text: text.insert(0, "abcd"))
    with history.step():
        ana.delete(1, 2)
    ana.apply(ben.insert(2, "X"))
    history.undo()
    assert ana.value == "abXcd"


@pytest.mark.parametrize(("deleted", "expected"), [([], "XYabcd"), ([2], "XYbcd"), ([3, 2], "XbYe")])
def test_after_tidying_text_returns_beside_a_neighbour_or_at_its_old_index(deleted, expected):
    ana, _, history = pair(Text, lambda text: text.insert(0, "abcd" if len(deleted) < 2 else "abce"))
    with history.step():
        ana.delete(1)
    ana.insert(0, "XY")
    for index in deleted:
        ana.delete(index)
    ana.tidy()
    ana.stabilize(ana.version)  # it forgets the traces that `tidy` keeps as parents
    history.undo()
    assert ana.value == expected


def test_a_field_that_another_replica_has_written_stays_and_the_step_is_skipped():
    ana, ben, history = pair(LWWMap)
    for key in ("due", "title"):
        with history.step():
            ana.assign(key, date(2026, 3, 2))
    ben.merge(ana)
    ana.apply(ben.assign("title", date(2026, 3, 2)))
    history.undo()
    assert list(ana) == ["title"]
    assert (history.can_undo, history.undo()) == (False, [])


def test_undoing_a_write_that_won_shows_the_concurrent_one():
    ana, ben, history = pair(LWWMap, lambda form: form.assign("title", "old"))
    with history.step():
        ana.assign("title", "ana", timestamp=9)
    ana.apply(ben.assign("title", "ben"))
    history.undo()
    assert ana["title"] == "ben"


def test_an_element_that_another_replica_has_added_too_stays():
    ana, ben, history = pair(ORSet)
    with history.step():
        ana.update(["milk", "eggs"])
    ana.apply(ben.add("milk"))
    with history.step():
        ana.remove("milk")
    history.undo()
    history.undo()
    assert ana.value == {"milk"}


def test_a_counter_in_a_map_keeps_the_amounts_of_others_and_is_not_undone_twice():
    ana, ben, history = pair(ORMap)
    with history.step():
        for key in ("milk", "eggs"):
            ana.update(key, PNCounter, lambda count: count.increment(5))
    ben.merge(ana)
    ben.remove("eggs")
    for key in ("milk", "eggs"):
        ben.update(key, PNCounter, PNCounter.increment)
    ana.merge(ben)
    history.undo()
    assert ana.value == {"milk": 1, "eggs": 1}


def test_an_item_that_another_replica_has_moved_is_not_moved_back_but_can_be_deleted():
    ana, ben, history = pair(RGA, lambda items: items.extend("ab"))
    for change in (lambda: ana.append("c"), lambda: ana.move(2, 1)):
        with history.step():
            change()
    ben.merge(ana)
    ana.apply(ben.move(1, 0))
    history.undo()
    assert ana.value == ["a", "b"]


def test_redo_brings_an_item_back_with_the_changes_of_others():
    ana, ben, history = pair(ORList)
    with history.step():
        ana.append(LWWMap, lambda task: task.assign("title", "tent"))
    ben.merge(ana)
    ana.apply(ben.update(0, LWWMap, lambda task: task.assign("done", True)))
    history.undo()
    assert ana.value == []
    history.redo()
    assert ana.value == [{"done": True, "title": "tent"}]


def test_a_history_keeps_the_latest_steps_and_tells_the_listener():
    text, heard = Text("a"), []
    text.listen(heard.append)
    history = UndoHistory(text, most=2)
    for letter in "abc":
        with history.step():
            text.insert(len(text), letter)
    while history.undo():
        assert history.can_redo
    assert (text.value, len(heard)) == ("a", 5)


def test_what_cannot_be_undone_is_refused():
    with pytest.raises(TypeError, match="GSet has no undo"):
        UndoHistory(GSet("a"))
    with pytest.raises(ValueError, match="at least 1, not 0"):
        UndoHistory(Text("a"), most=0)
    ana, ben, history = pair(ORMap)
    with history.step():
        ana.update("tags", GSet, lambda tags: tags.add("x"))
        ana.update("note", Text, lambda note: note.set("x"))
        with pytest.raises(CrdtError, match="within a step"):
            history.undo()
    with pytest.raises(CrdtError, match="changed a GSet"):
        history.undo()
    assert ana.value == {"tags": {"x"}, "note": "x"}
    history.clear()
    with pytest.raises(CrdtError, match="must not apply"), history.step():
        ana.apply(ben.update("n", PNCounter, PNCounter.increment))
    assert not history.can_undo
    ana.reload(ben)
    with pytest.raises(CrdtError, match="reloaded"):
        history.undo()


def test_a_cursor_keeps_its_place_on_every_replica():
    ana, ben, _ = pair(Text, lambda text: text.insert(0, "hello world"))
    cursor = json.loads(json.dumps(ana.cursor(5)))
    ben.insert(5, ",")
    ben.insert(0, "oh ")
    assert ben.index_of(cursor) == len("oh hello")
    ben.delete(6, 2)
    assert ben.index_of(cursor) == len("oh hel")
    ben.tidy()
    assert ben.index_of(cursor) == len("oh hel,")
    ben.delete(7)
    ben.stabilize(ben.version)
    assert ben.index_of(cursor) is None


@pytest.mark.parametrize("is_tidied", [False, True])
def test_cursors_follow_an_undo_on_every_replica_and_in_a_saved_text(is_tidied):
    ana, ben, history = pair(Text, lambda text: text.insert(0, "send the invoice today"))
    cursors = [ben.cursor(index) for index in range(len(ben) + 1)]
    with history.step():
        ana.delete(9, 7)
    for take_back in (history.undo, history.redo, history.undo):
        if is_tidied:
            ana.stabilize(ana.version)
        take_back()
    ben.merge(ana)
    for text in (ana, ben, Text.from_bytes(ana.to_bytes(), "cai")):
        assert [text.index_of(cursor) for cursor in cursors] == list(range(len(cursors)))


def test_cursors_follow_an_undo_in_a_stored_text():
    sample = json.loads((Path(__file__).parents[3] / "data" / "stored" / "returned-text-1.json").read_text())
    text = Text.from_bytes(bytes.fromhex(sample["text"]), "ben")
    assert text.value == "send the invoice today"
    assert [text.index_of(cursor) for cursor in sample["cursors"]] == [9, 10, 11, 12, 16]


def test_a_cursor_does_not_follow_text_that_is_typed_again():
    ana, _, _ = pair(Text, lambda text: text.insert(0, "a word"))
    cursor = ana.cursor(6)
    ana.delete(2, 4)
    ana.insert(0, "word")
    assert ana.index_of(cursor) == len("worda ")


def test_text_that_two_people_have_deleted_and_undone_is_there_once():
    ana, ben, history = pair(Text, lambda text: text.insert(0, "a word."))
    bens = UndoHistory(ben)
    for text, own in ((ana, history), (ben, bens)):
        with own.step():
            text.delete(2, 4)
    bens.undo()
    ana.merge(ben)
    history.undo()
    assert ana.value == "a word."


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("change", [lambda items: items.delete(0), RGA.clear])
def test_undoing_a_deletion_does_not_double_an_item_that_another_replica_has_moved(change, is_late):
    ana, ben, history = pair(RGA, lambda items: items.extend("abc"))
    with history.step():
        change(ana)
    ben.move(0, 2)
    if not is_late:
        ana.merge(ben)
    history.undo()
    ana.merge(ben)
    assert sorted(ana) == list("abc")


def test_a_removal_is_undone_after_tidying_and_later_steps_on_its_field():
    form, _, history = pair(LWWMap, lambda form: form.assign("days", 3))
    with history.step():
        form.remove("days")
    for days in (4, 5):
        form.tidy(form.version)
        with history.step():
            form.assign("days", days)
        history.undo()
    history.undo()
    assert form.value == {"days": 3}


def test_an_edit_is_undone_in_an_item_that_another_person_has_moved_deleted_and_brought_back():
    tasks, _, anas = pair(ORList)
    for title in ("pay 100", "call"):
        tasks.append(Text, lambda text, title=title: text.set(title))
    with anas.step():
        tasks.update(0, Text, lambda text: text.set("pay 250"))
    tasks.move(0, 1)
    bens = UndoHistory(tasks)
    with bens.step():
        tasks.delete(1)
    bens.undo()
    anas.undo()
    assert tasks.value == ["call", "pay 100"]


@pytest.mark.parametrize("first", [0, 1])
@pytest.mark.parametrize("mover", [0, 1])
def test_an_item_moves_back_beside_an_item_that_another_person_brings_back(first, mover):
    ana, ben, history = pair(RGA, lambda items: items.extend("abcd"))
    people = [(ana, history), (ben, UndoHistory(ben))]
    for number, (items, own) in enumerate(people):
        with own.step():
            items.move(len(items) - 1, 0) if number == mover else items.delete(len(items) - 1)
        people[1 - number][0].merge(items)
    for number in (first, 1 - first):
        people[number][1].undo()
        people[1 - number][0].merge(people[number][0])
    assert ana.value == ben.value == list("abcd")


@pytest.mark.parametrize("wrong", [5, [None], "ab", [1, 2], Cursor(("a", -1, 0), None), Cursor(None, ("a", 1))])
def test_an_invalid_cursor_is_refused(wrong):
    with pytest.raises(TypeError, match="expected a Cursor"):
        Text("a").index_of(wrong)


def test_steps_stay_apart_when_stabilize_gives_their_additions_one_dot():
    tags, _, history = pair(ORSet)
    for change in (tags.add, tags.remove, tags.add, tags.remove):
        with history.step():
            change("x")
        tags.stabilize(tags.version)
    shown = [bool(take_back()) and len(tags) for take_back in [history.undo] * 4 + [history.redo] * 4]
    assert shown == [1, 0, 1, 0, 1, 0, 1, 0]


def test_amounts_that_sum_up_to_nothing_can_be_undone():
    cart, _, history = pair(ORMap)
    for change in (PNCounter.increment, PNCounter.decrement):
        with history.step():
            cart.update("milk", PNCounter, change)
    cart.stabilize(cart.version)
    history.undo()
    assert cart["milk"] == 1
