"""When all deletions are undone, the text is the original, unless undos are concurrent or lack traces."""

from itertools import combinations
from random import Random

import pytest

from tests.helpers.scale import scaled
from tests.property.undo_stories import (
    KINDS,
    Person,
    concurrent_returns,
    concurrent_story,
    deletions,
    forget_traces,
    letters,
    meet,
    written,
)

STORIES = [4, pytest.param(scaled(300), marks=pytest.mark.soak)]


def swapped_in(person: Person, text: list[str]) -> set[tuple[str, str]]:
    return set(combinations(person.shown, 2)) - set(combinations(text, 2))


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_undos_one_after_the_other_are_exact_and_quiet_after_tidying(kind, stories, caplog):
    for random in map(Random, range(stories)):
        people, text, ranges = deletions(random, kind)
        for doomed in ranges:
            random.choice(people).delete(doomed)
            random.choice(people).hear(random.choice(people))
        for person in random.sample(people * 5, 5 * len(people)):
            forget_traces(random, people) if random.random() < 0.5 else meet(people)
            person.history.undo()
        meet(people)
        assert [person.shown for person in people] == [text] * len(people)
        assert not caplog.records


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_with_all_traces_the_first_swap_is_between_concurrent_undos(kind, stories):
    wrong: list[bool] = []

    def compare(people, text):
        if not any(wrong) and all(None not in person.shown for person in people):  # an item returns empty at first
            swapped = {pair for person in people for pair in swapped_in(person, text)}
            wrong.append(bool(swapped))
            assert not swapped or swapped <= concurrent_returns(people)

    for random in map(Random, range(stories)):
        wrong.clear()
        concurrent_story(random, kind, tidies=False, after_step=compare)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_one_person_gets_each_earlier_text_back_without_a_warning_whatever_is_tidied(kind, stories, caplog):
    for random in map(Random, range(stories)):
        [person], text = written(random, 1, kind, 6)
        done, undone = [text], []
        for used in range(20, 80, 2):
            action, index = random.choice(["type", "delete", "undo", "undo", "redo"]), random.randint(0, len(done[-1]))
            source, target = (done, undone) if action == "undo" else (undone, done)
            if action in ("undo", "redo"):
                getattr(person.history, action)()
                target += [source.pop()] if len(source) > (action == "undo") else []
            elif action == "type":
                with person.history.step():
                    person.insert(index, letters(used, 2))
                done, undone = [*done, person.shown], []
            elif doomed := done[-1][index : index + 5 : random.randint(1, 2)]:
                person.delete(doomed)
                done, undone = [*done, person.shown], []
            forget_traces(random, [person])
            assert person.shown == done[-1]
        assert not caplog.records


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_with_any_delivery_and_tidying_the_text_is_the_original_but_for_the_stated_limits(kind, stories):
    for random in map(Random, range(stories)):
        people, text, may_guess = concurrent_story(random, kind, tidies=True)
        shown = people[0].shown
        assert [person.shown for person in people] == [shown] * len(people)
        assert sorted(shown) == sorted(text)
        assert shown == text or may_guess or concurrent_returns(people)
