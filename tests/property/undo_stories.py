"""People who edit one text or list together, and random stories in which they undo."""

from collections import Counter
from itertools import permutations
from random import Random
from typing import Any

from crdts import RGA, LWWRegister, ORList, ORMap, Text, UndoHistory

KINDS = [(crdt_type, is_nested) for crdt_type in (Text, RGA, ORList) for is_nested in (False, True)]


def letters(first: int, count: int) -> list[str]:
    return [chr(0x4E00 + number) for number in range(first, first + count)]


class Person:
    def __init__(self, name: str, crdt_type: type[Any], is_nested: bool) -> None:
        self.type, self.is_nested = crdt_type, is_nested
        self.value = (ORMap if is_nested else crdt_type)(name)
        self.history = UndoHistory(self.value)
        self.log: list[Any] = []
        self.value.listen(self.log.append)
        self.returns: list[tuple[str, Any]] = []

    def take_back(self, action: str) -> None:
        """Undo or redo, and note each letter that returns with the version after that."""
        before = self.shown
        getattr(self.history, action)()
        self.returns += [(letter, self.value.version) for letter in Counter(self.shown) - Counter(before)]

    @property
    def shown(self) -> list[str]:
        return list(self.value.value.get("k", ()) if self.is_nested else self.value.value)

    def edit(self, change) -> None:
        self.value.update("k", self.type, change) if self.is_nested else change(self.value)

    def insert(self, index: int, new: list[str]) -> None:
        def change(value):
            if self.type is Text:
                value.insert(index, "".join(new))
                return
            for place, letter in enumerate(new, index):
                fill = (LWWRegister, lambda item, letter=letter: item.assign(letter))
                value.insert(place, *(fill if self.type is ORList else [letter]))

        self.edit(change)

    def delete(self, doomed: list[str]) -> None:
        with self.history.step():
            for letter in doomed:
                self.edit(lambda value, index=self.shown.index(letter): value.delete(index))  # noqa: B008 - bound now

    def hear(self, other: Person, after_each=lambda: None) -> None:
        for operation in other.log:
            if operation.counter > self.value.version[operation.replica_id]:
                self.value.apply(operation)
                self.log.append(operation)
                after_each()


def concurrent_returns(people: list[Person]) -> set[tuple[str, str]]:
    """Return the pairs of letters that two undos have brought back without knowing of each other."""
    pairs = permutations([each for person in people for each in person.returns], 2)
    return {(a, b) for (a, first), (b, second) in pairs if not (first.descends(second) or second.descends(first))}


def meet(people: list[Person]) -> None:
    for person in people:
        people[0].hear(person)
    for person in people:
        person.hear(people[0])


def written(random: Random, count: int, kind: Any, length: int) -> tuple[list[Person], list[str]]:
    """Return people who have written a text together, in words and single letters at any place, and the text."""
    people = [Person(name, *kind) for name in random.sample(["ana", "ben", "cai", "dov"], count)]
    text: list[str] = []
    while len(text) < length:
        index, new = random.choice([len(text), random.randint(0, len(text))]), letters(len(text), random.randint(1, 4))
        random.choice(people).insert(index, new)
        text[index:index] = new
        meet(people)
    return people, text


def neighbouring_ranges(random: Random, text: list[str], count: int) -> list[list[str]]:
    cuts = sorted(random.sample(range(len(text) + 1), count + 1))
    return random.sample([text[cuts[number] : cuts[number + 1]] for number in range(count)], count)


def deletions(random: Random, kind) -> tuple[list[Person], list[str], list[list[str]]]:
    """Return people, their text, and what to delete: neighbouring ranges, or letters that are mixed with each other."""
    people, text = written(random, random.randint(2, 4), kind, 7)
    count = random.randint(2, 5)
    if random.random() < 0.7:
        return people, text, neighbouring_ranges(random, text, count)
    owners = [random.randrange(count + 1) for _ in text]
    return people, text, [[each for each, owner in zip(text, owners, strict=True) if owner == n] for n in range(count)]


def forget_traces(random: Random, people: list[Person]) -> None:
    """Let some people forget traces at a stable version. A `tidy` is not delivered yet."""
    meet(people)
    version = people[0].value.version
    for person in people:
        random.choice([lambda _: None, person.value.tidy, person.value.stabilize])(version)


def concurrent_story(random: Random, kind, *, tidies: bool, after_step=lambda people, text: None):
    """Let people delete, undo and redo with any knowledge of each other, and then undo everything."""
    people, text, ranges = deletions(random, kind)
    actions = ["delete"] * len(ranges) + random.choices(["undo", "undo", "redo", "hear", "hear", "tidy"], k=12)
    random.shuffle(actions)
    turns = [(random.choice(people), action) for action in actions]
    turns += random.sample(
        [(person, action) for person in people for action in ["undo"] * 5 + ["hear"]], 6 * len(people)
    )
    has_forgotten = may_guess = False
    for person, action in [*turns, *[(person, "hear all") for person in people]]:
        may_guess |= has_forgotten and action in ("delete", "redo")  # this step cannot know the forgotten letters
        if action == "delete":
            person.delete(ranges.pop())
        elif action.startswith("hear"):
            for other in people if action == "hear all" else [random.choice(people)]:
                person.hear(other, lambda: after_step(people, text))
        elif action != "tidy":
            person.take_back(action)
        elif tidies:
            forget_traces(random, people)
            has_forgotten |= person.shown != text
        after_step(people, text)
    return people, text, may_guess


def edit(random: Random, person: Person, new: list[str]) -> None:
    """Make one step that changes what is shown."""
    shown = person.shown
    action = random.choice(["insert", "replace", "delete", "delete", "clear", "move", "move"]) if shown else "insert"
    index = random.randrange(len(shown) or 1)
    with person.history.step():
        if action == "clear":
            person.value.clear()
        elif action == "move" and person.type is not Text and len(shown) > 1:
            person.edit(lambda value: value.move(*random.sample(range(len(shown)), 2)))
        elif action != "insert":
            for _ in shown[index : index + random.randint(1, 3)]:
                person.edit(lambda value: value.delete(index))
        if action in ("insert", "replace"):
            person.insert(index, new)


def story_with_any_delivery(random: Random, kind) -> list[Person]:
    people, _ = written(random, 3, kind, 3)
    for number in range(24):
        person = random.choice(people)
        action = random.choices(["edit", "undo", "redo", "hear", "tidy"], [6, 6, 1, 4, 1])[0]
        if action == "edit":
            edit(random, person, letters(20 + 2 * number, 2))
        elif action == "hear":
            person.hear(random.choice(people))
        elif action == "tidy":
            forget_traces(random, people)
        else:
            person.take_back(action)
    meet(people)
    return people
