"""Several people delete and undo in one text or list. The model is a plain list in which nothing ever moves."""

from random import Random

import pytest

from crdts import Text
from tests.helpers.scale import scaled
from tests.property.undo_stories import KINDS, letters, meet, neighbouring_ranges, written

STORIES = [4, pytest.param(scaled(300), marks=pytest.mark.soak)]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_deletions_that_arrive_in_any_order_are_undone_and_redone_in_any_order(kind, stories):
    for random in map(Random, range(stories)):
        people, text = written(random, 3, kind, 8)
        for doomed in neighbouring_ranges(random, text, 5):
            random.choice(people).delete(doomed)
            random.choice(people).hear(random.choice(people))
        for kind_of_step in [*random.choices(["undo", "redo"], k=8), *["undo"] * 5]:
            for person in random.sample(people, 3):
                meet(people)
                getattr(person.history, kind_of_step)()
                assert person.shown == [letter for letter in text if letter in person.shown]
        meet(people)
        assert [person.shown for person in people] == [text] * 3


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_two_people_undo_inside_a_text_with_any_delivery(kind, stories):
    for random in map(Random, range(stories)):
        people, text = written(random, 2, kind, 6)
        ranges = dict(zip(people, neighbouring_ranges(random, text[:-1], 2), strict=True))
        for person in random.sample(people * 2, 4):
            person.delete(ranges.pop(person)) if person in ranges else person.history.undo()
            for _ in range(random.randrange(3)):
                person.insert(len(person.shown), ["."])
            if random.random() < 0.5:
                random.choice(people).hear(person)
        meet(people)
        assert people[0].shown == people[1].shown
        assert people[0].shown[: len(text)] == text


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_people_who_have_seen_the_same_undo_at_the_same_time(kind, stories):
    for random in map(Random, range(stories)):
        people, text = written(random, random.randint(2, 4), kind, 5)
        for person, doomed in zip(people, neighbouring_ranges(random, text, len(people)), strict=True):
            person.delete(doomed)
            random.choice(people).hear(person)
        meet(people)
        for person in people:
            person.history.undo()
        meet(people)
        assert [person.shown for person in people] == [text] * len(people)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_letters_and_cursors_keep_their_order_while_people_type_delete_and_undo(kind, stories):
    for random in map(Random, range(stories)):
        people, text = written(random, 3, kind, 6)
        pairs, cursors, used = set(), [], len(text)
        for _ in range(30):
            person, action = random.choice(people), random.choice(["type", "delete", "delete", "undo", "undo", "redo"])
            shown = person.shown
            pairs |= {(left, right) for index, left in enumerate(shown) for right in shown[index + 1 :]}
            index = random.randint(0, len(shown))
            if kind == (Text, False) and index:
                cursors.append((person.value.cursor(index), shown[index - 1]))
            if action == "type":
                person.insert(index, letters(used, 2))
                used += 2
            elif action == "delete":
                person.delete(random.choice([shown[index : index + 3], shown[index : index + 5 : 2]]))
            else:
                getattr(person.history, action)()
            meet(people)
            shown = person.shown
            assert len(set(shown)) == len(shown)
            assert not pairs & {(right, left) for index, left in enumerate(shown) for right in shown[index + 1 :]}
            for cursor, letter in cursors:
                place = people[0].value.index_of(cursor)
                assert not any((letter, other) in pairs for other in shown[:place])
                assert not any((other, letter) in pairs for other in shown[place:])
                assert letter not in shown or shown[place - 1] == letter


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stories", STORIES)
def test_with_any_delivery_and_tidying_every_letter_returns_between_the_letters_that_stayed(kind, stories):
    for random in map(Random, range(stories)):
        people, text = written(random, 3, kind, 8)
        for person, doomed in zip(people, neighbouring_ranges(random, text[1:-1], 3), strict=True):
            person.delete(doomed)
        meet(people)
        stayed, version = people[0].shown, people[0].value.version
        for person in people:
            random.choice([lambda _: None, person.value.tidy, person.value.stabilize])(version)
        for person in random.sample(people, 3):
            person.hear(random.choice(people))
            person.history.undo()
        meet(people)
        shown = people[0].shown
        assert [person.shown for person in people] == [shown] * 3
        assert sorted(shown) == sorted(text)
        assert [shown.index(letter) for letter in stayed] == [text.index(letter) for letter in stayed]
