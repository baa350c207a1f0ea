"""Short plain forms for the columns of a table in a state: most numbers are near the one before, most names repeat."""

from collections.abc import Iterable
from itertools import accumulate, pairwise
from typing import Any

from crdts.causality.wire import expect


def dump_numbers(numbers: Iterable[int]) -> tuple[int, ...]:
    """Return the differences between neighbours, beginning at 0."""
    return tuple([after - before for before, after in pairwise([0, *numbers])])


def load_numbers(plain: Any) -> list[int]:
    """Load and check what `dump_numbers` returned."""
    expect(type(plain) is tuple and {int}.issuperset(map(type, plain)), "a column of numbers")
    return list(accumulate(plain))


def dump_words(words: Iterable[Any], numbers: dict[Any, int]) -> tuple[Any, ...]:
    """Return each word itself the first time, and later its number. `numbers` has the earlier words, and grows."""
    column = []
    for word in words:
        number = numbers.get(word)
        if number is None:
            numbers[word] = len(numbers)
        column.append(word if number is None else number)
    return tuple(column)


def load_words(plain: Any, kind: type, known: list[Any]) -> list[Any]:
    """Load and check what `dump_words` returned for words of a type. `known` has the earlier words, and grows."""
    expect(type(plain) is tuple and {int, kind}.issuperset(map(type, plain)), f"a column of {kind.__name__}")
    known += [word for word in plain if type(word) is kind]
    numbers = [word for word in plain if type(word) is int]
    expect(not numbers or 0 <= min(numbers) <= max(numbers) < len(known), "the number of an earlier entry")
    return [known[word] if type(word) is int else word for word in plain]
