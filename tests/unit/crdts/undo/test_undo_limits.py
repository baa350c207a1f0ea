"""What an undo cannot ensure, and what a step cannot store."""

import pytest

from crdts import RGA, LWWMap, LWWRegister, ORList, ORMap, Text, UndoHistory


def both_delete_at_the_end():
    ana = Text("ana")
    ana.insert(0, "pay Ana not Ben")
    ben = ana.copy("ben")
    anas, bens = UndoHistory(ana), UndoHistory(ben)
    with anas.step():
        ben.apply(ana.delete(8, 4))
    with bens.step():
        ana.apply(ben.delete(8, 3))
    return ana, ben, anas, bens


@pytest.mark.parametrize("is_merged", [False, True])
@pytest.mark.parametrize("unseen", [0, 3])
def test_concurrent_undos_at_the_end_swap_only_after_unseen_changes(is_merged, unseen, caplog):
    ana, ben, anas, bens = both_delete_at_the_end()
    operations = [ben.insert(0, ">") for _ in range(unseen)] + bens.undo()
    anas.undo()
    if is_merged:
        ana.merge(ben)
    for operation in operations:
        ana.apply(operation)
    assert ana.value == (">>>pay Ana Bennot " if unseen else "pay Ana not Ben")
    assert not caplog.messages


@pytest.mark.parametrize("is_merged", [False, True])
def test_the_correction_of_a_doubled_word_can_be_undone(is_merged, caplog):
    ana = Text("ana")
    ana.insert(0, "a word.")
    ben = ana.copy("ben")
    anas, bens, sent = UndoHistory(ana), UndoHistory(ben), []
    ben.listen(sent.append)
    for text, history in ((ana, anas), (ben, bens)):
        with history.step():
            text.delete(2, 4)
        history.undo()
    if is_merged:
        ana.merge(ben)
    for operation in sent:
        ana.apply(operation)
    with anas.step():
        ana.delete(2, 4)
    for take_back, expected in [(anas.undo, "a wordword."), (anas.redo, "a word.")] * 2:
        take_back()
        assert ana.value == expected
    assert not caplog.messages


def test_an_undo_loses_nothing_beside_returned_text_that_was_tidied(caplog):
    note = Text("ana")
    note.insert(0, "abc")
    first, second = UndoHistory(note), UndoHistory(note)
    for history in (first, second):
        with history.step():
            note.delete(1)
        note.stabilize(note.version)
    first.undo()
    second.undo()
    assert sorted(note.value) == list("abc")
    assert not caplog.messages


def test_an_undo_works_if_all_that_its_step_remembers_is_gone(caplog):
    note = Text("ana")
    for _ in range(100):
        note.insert(0, "x")
    history = UndoHistory(note)
    with history.step():
        note.delete(50)
    note.delete(5, 90)
    note.stabilize(note.version)
    history.undo()
    assert len(note) == 10
    assert not caplog.messages


@pytest.mark.parametrize("tidied_before", range(3))
def test_one_person_moves_an_item_back_and_forth_after_tidying_without_a_warning(tidied_before, caplog):
    items = RGA("ana")
    items.extend("ab")
    history = UndoHistory(items)
    with history.step():
        items.move(0, 1)
        items.delete(0)
        items.insert(0, "c")
    for number, (call, expected) in enumerate([(history.undo, "ab"), (history.redo, "ca")] * 2):
        if number >= tidied_before:
            items.stabilize(items.version)
        call()
        assert items.value == list(expected)
    assert not caplog.records


@pytest.mark.parametrize("index", [0, 1])
def test_items_that_return_to_a_cleared_list_know_their_order(index, caplog):
    tasks = ORList("ana")
    history = UndoHistory(tasks)
    for title in "ab":
        tasks.insert(0, Text, lambda text, title=title: text.set(title))
    for change in (tasks.clear, lambda: tasks.delete(index)):
        with history.step():
            change()
        history.undo()
        assert tasks.value == ["b", "a"]
    assert not caplog.records


def test_the_first_item_that_returns_to_a_tidied_list_is_recognised(caplog):
    tasks = ORList("ana")
    history = UndoHistory(tasks)
    for title in "ab":
        tasks.insert(0, Text, lambda text, title=title: text.set(title))
    with history.step():
        tasks.delete(0)
        tasks.insert(0, Text, lambda text: text.set("c"))
    with history.step():
        tasks.clear()
    tasks.tidy(tasks.version)
    history.undo()
    history.undo()
    assert tasks.value == ["b", "a"]
    assert not caplog.records


def form_with_history():
    form = LWWMap("ana")
    form.update(tags=["b", "a"])
    return form, UndoHistory(form)


def test_a_step_refuses_a_change_to_a_copy_and_records_the_others():
    form, history = form_with_history()

    def change():
        form.assign("title", "Trip")
        form["tags"].append("c")

    with pytest.raises(TypeError, match=r"a copy of value\['tags'\] was changed"), history.step() as operations:
        change()
    assert len(operations) == 1
    history.undo()
    assert form.value == {"tags": ["b", "a"]}


def test_a_step_reports_a_change_to_a_copy_from_deep_inside_a_map():
    forms = ORMap("ana")
    forms.update("trip", LWWMap, lambda form: form.assign("tags", []))
    with pytest.warns(RuntimeWarning, match="was changed, and the change is not stored"), UndoHistory(forms).step():
        forms["trip"]["tags"].append("c")


def test_a_step_only_warns_of_a_copy_that_the_program_keeps():
    form, history = form_with_history()
    with pytest.warns(RuntimeWarning, match="the change is not stored"), history.step():
        (tags := form["tags"]).sort()
    assert tags == ["a", "b"]


def test_a_copy_can_be_assigned_back_in_a_step_and_changed_outside():
    form, history = form_with_history()
    with history.step():
        tags = form["tags"]
        tags.append("c")
        form.assign("tags", tags)
    tags.clear()
    form["tags"].clear()
    with history.step():
        form.assign("title", "Trip")
    assert form.value == {"tags": ["b", "a", "c"], "title": "Trip"}


def test_an_undo_keeps_text_that_was_typed_where_its_trace_is_dropped(caplog):
    ana, ben = Text("ana"), Text("ben")
    ben.apply(ana.insert(0, "Hello world"))
    history = UndoHistory(ana)
    with history.step():
        ben.apply(ana.delete(6, 5))
    ana.apply(ben.insert(6, "big "))
    ana.stabilize(ana.version)
    history.undo()
    assert ana.value in ("Hello big world", "Hello worldbig ")
    assert not caplog.messages


def test_items_return_to_a_list_that_tidying_has_emptied(caplog):
    items = ORList("ana")
    history = UndoHistory(items)
    for index, name in enumerate("ab"):
        with history.step():
            items.insert(index, LWWRegister, lambda item, name=name: item.assign(name))
    history.undo()
    history.undo()
    items.clear()
    items.tidy()
    history.redo()
    history.redo()
    assert list(items.value) == ["a", "b"]
    assert not caplog.records
