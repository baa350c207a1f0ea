"""The computed changes between two texts are minimal, and are found quickly however much differs."""

from itertools import pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdts.sequences.runs.difference import Edit, edits_between
from tests.unit.crdts.sequences.documents import changed

texts = st.text("abc", max_size=12)


def size(edits: list[Edit]) -> int:
    return sum(edit.stop - edit.start + len(edit.text) for edit in edits)


def smallest_size(old: str, new: str) -> int:
    """Return the minimum number of characters to delete and insert, from the longest common subsequence."""
    row = [0] * (len(new) + 1)
    for one in old:
        before, row = row, [0]
        for index, other in enumerate(new):
            row.append(before[index] + 1 if one == other else max(before[index + 1], row[index]))
    return len(old) + len(new) - 2 * row[-1]


@pytest.mark.slow
@given(texts, texts)
def test_the_changes_are_the_smallest(old, new):
    edits = edits_between(old, new)
    assert changed(old, edits) == new
    assert size(edits) == smallest_size(old, new)
    assert all(one.stop < other.start for one, other in pairwise(edits))


def test_a_long_text_with_many_changes_keeps_what_is_equal():
    random = Random(1)
    old = "".join(random.choices("abcdefgh \n", k=30_000))
    pieces = list(old)
    for place in random.sample(range(len(old)), 600):
        pieces[place] = random.choice(["", "X", "YZ"])
    new = "".join(pieces)
    edits = edits_between(old, new)
    assert changed(old, edits) == new
    assert size(edits) < 2000


def test_texts_that_have_nothing_in_common_are_replaced():
    old, new = "a" * 1000, "b" * 1000
    assert edits_between(old, new) == [Edit(0, 1000, new)]
    assert changed("ab" * 500, edits_between("ab" * 500, "ba" * 900)) == "ba" * 900
