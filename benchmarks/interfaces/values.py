"""The data of the tables: orders, and keys of several shapes whose values can be checked."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import batched, count
from typing import Any, NamedTuple

from benchmarks.interfaces.measuring import expect
from crdts import LWWMap, ORList, ORMap, RichText, Text, Tree


@dataclass
class Order:
    customer: str
    status: str
    cents: int


def new_order(number):
    return Order(f"customer-{number % 50}", "new", number)


class Shape(NamedTuple):
    """A kind of value. `add` gets the number of a new element; `change` gets an element's number and a new content."""

    type: Any
    add: Callable[[Any, int], object]
    change: Callable[[Any, int, int], object]


def add_setting(settings, number):
    settings.assign(f"setting-{number}", number)


def change_setting(settings, number, content):
    settings.assign(f"setting-{number}", -content)


def fill_card(number, card):
    card.update(title=f"card {number}", votes=0)


def vote(content, card):
    card.assign("votes", content)


def add_named_card(cards, number):
    cards.update(f"card-{number}", LWWMap, partial(fill_card, number))


def change_named_card(cards, number, content):
    cards.update(f"card-{number}", LWWMap, partial(vote, content))


def add_listed_card(cards, number):
    cards.append(LWWMap, partial(fill_card, number))


def change_listed_card(cards, number, content):
    cards.update(number, LWWMap, partial(vote, content))


def add_node(tree, number):
    tree.add(f"card-{number}", f"card-{number // 10}" if number else None)
    add_named_card(tree, number)


def add_sentence(text, number):
    text.insert(len(text), f"Sentence {number:5}, with some words. ")
    if number % 10 == 0:
        text.mark(len(text) - 12, len(text) - 2, "bold")


def type_word(text, number, content):
    text.insert(number * 33 + 4, f"<{content}>")


def add_to_body(note, number):
    note.update("body", Text, lambda text: text.insert(number * 7919 % 2999 % (number + 1) * 6, "words "))


def type_in_body(note, number, content):
    note.update("body", Text, lambda text: text.insert(number * 6, f"<{content}>"))


NOTE = Shape(ORMap, add_to_body, type_in_body)
SETTINGS = Shape(LWWMap, add_setting, change_setting)
NAMED_CARDS = Shape(ORMap, add_named_card, change_named_card)
LISTED_CARDS = Shape(ORList, add_listed_card, change_listed_card)
OUTLINE = Shape(Tree, add_node, change_named_card)
ARTICLE = Shape(RichText, add_sentence, type_word)


def add_all(shape, numbers, value):
    for number in numbers:
        shape.add(value, number)


def changed(shape, number, content, value):
    shape.change(value, number, content)


class Key:
    """A key, and a value outside any node that gets the same changes."""

    def __init__(self, name, shape, size):
        self.name, self.shape, self.type, self.size = name, shape, shape.type, size
        self.model, self._contents = shape.type("model"), count(1)
        self.model.listen(lambda operation: None)

    async def fill(self, update):
        for numbers in batched(range(self.size), 200, strict=False):
            await update(self.name, self.type, partial(add_all, self.shape, numbers))
            add_all(self.shape, numbers, self.model)
        return self

    def change(self, *, stays=True, number=None):
        """Return a function that changes one element, not the first one unless that is asked for."""
        content = next(self._contents)
        function = partial(
            changed, self.shape, 1 + content * 397 % (self.size - 1) if number is None else number, content
        )
        if stays:
            function(self.model)
        return function

    def check(self, value, what):
        expect(value.value, self.model.value, what)
