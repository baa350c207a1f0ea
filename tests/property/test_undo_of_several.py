"""Several people change the same letters and fields, and undo. The models are plain lists and sets."""

from random import Random

import pytest

from crdts import RGA, DWFlag, LWWMap, ORList, RWSet, UndoHistory
from tests.helpers.scale import scaled
from tests.property.undo_stories import (
    KINDS,
    concurrent_returns,
    edit,
    forget_traces,
    letters,
    meet,
    story_with_any_delivery,
    written,
)

STORIES = [8, pytest.param(scaled(200), marks=pytest.mark.soak)]


@pytest.mark.parametrize("tidies", [False, True])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_people_who_undo_the_latest_step_of_all_get_each_earlier_value(kind, tidies, stories):
    for random in map(Random, range(stories)):
        people, _ = written(random, 3, kind, 3)
        done, undone = [], []
        for number, action in enumerate([*random.choices(["edit", "undo", "redo"], [3, 2, 1], k=14), *["undo"] * 9]):
            source, target = (done, undone) if action == "undo" else (undone, done)
            person, before = random.choice(people), people[0].shown
            if action == "edit":
                edit(random, person, letters(20 + 2 * number, 2))
                done, undone = [*done, (person, before)], []
            elif source:
                person, expected = source.pop()
                target.append((person, before))
                getattr(person.history, action)()
                assert person.shown == expected
            if tidies:
                forget_traces(random, people)
            meet(people)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_overlapping_deletions_that_are_undone_in_turn_return_once(kind, stories, caplog):
    for random in map(Random, range(stories)):
        people, text = written(random, 3, kind, 6)
        doomed = [random.sample(text, random.randint(1, 5)) for _ in people]
        for person, some in zip(people, doomed, strict=True):
            person.delete(some)
        missing = {letter for some in doomed for letter in some}
        for person, some in zip(people, doomed, strict=True):
            forget_traces(random, people) if random.random() < 0.3 else meet(people)
            person.history.undo()
            missing -= {*some}
            assert person.shown == [letter for letter in text if letter not in missing]
        assert not caplog.records


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_with_any_delivery_only_concurrent_undos_double_a_letter(kind, stories):
    for random in map(Random, range(stories)):
        people = story_with_any_delivery(random, kind)
        shown, value = people[0].shown, people[0].value
        assert [person.shown for person in people] == [shown] * 3
        loaded = type(value).from_bytes(value.to_bytes(), "reader")
        loaded.merge(people[1].value)
        assert loaded.value == value.value
        doubled = {(letter, letter) for letter in shown if shown.count(letter) > 1}
        assert doubled <= (set() if kind[0] is RGA else concurrent_returns(people))


CELLS = {
    LWWMap: (lambda form: form.assign("x", 1), lambda form: form.remove("x")),
    RWSet: (lambda tags: tags.add("x"), lambda tags: tags.remove("x")),
    DWFlag: (DWFlag.enable, DWFlag.disable),
}


@pytest.mark.parametrize("crdt_type", CELLS)
@pytest.mark.parametrize("stories", STORIES)
def test_an_undo_changes_a_cell_only_until_it_meets_the_change_of_another_person(crdt_type, stories):
    for random in map(Random, range(stories * 5)):
        value = ORList("node")
        value.append(crdt_type, CELLS[crdt_type][0])
        history, earlier = UndoHistory(value), []
        for action in random.choices(["own", "other", "undo"], [3, 1, 3], k=16):
            before, change = value.value, random.choice(CELLS[crdt_type])
            if action == "undo":
                history.undo()
                assert value.value == (earlier.pop() if earlier else before)
            elif action == "other":
                value.update(0, crdt_type, change)
                earlier = []
            else:
                with history.step():
                    value.update(0, crdt_type, change)
                earlier += [before] if before[0] or value[0] else []
