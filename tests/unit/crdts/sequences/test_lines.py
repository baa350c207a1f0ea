"""`Text.set` compares lines, then words, so concurrent changes to other lines stay intact."""

from itertools import product
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdts import Text
from crdts.sequences.runs import difference, lines
from crdts.sequences.runs.difference import Edit
from crdts.sequences.runs.lines import edits_by_lines
from tests.unit.crdts.sequences.documents import changed

texts = st.text("ab \n", max_size=20)


def merged(old: str, one: str, other: str) -> str:
    """Return the text after two replicas have saved theirs. It must not depend on which one has the higher id."""
    results = set()
    for ids in ("ab", "ba"):
        base = Text("base")
        base.set(old)
        first, second = map(base.copy, ids)
        sent = first.set(one)
        for operation in second.set(other):
            first.apply(operation)
        for operation in sent:
            second.apply(operation)
        results |= {first.value, second.value}
    [result] = results
    return result


@pytest.mark.slow
@given(texts, texts)
def test_the_edits_give_the_new_text(old, new):
    assert changed(old, edits_by_lines(old, new)) == new


@pytest.mark.parametrize(
    ("old", "one", "other", "both"),
    [
        ("Anna\nAnton\nBen\n", "Anton\nBen\n", "Anna\nBen\n", "Ben\n"),
        ("- a\n- bread\n- m\n", "- a\n- beer\n- bread\n- m\n", "- a\n- m\n", "- a\n- beer\n- m\n"),
        ("a x\nb y\n", "a y\n", "a x\nnew\nb y\n", "a y\nnew\n"),
        ("the red car", "the green car", "the red cart", "the green cart"),
        ("one two three four\n", "one two\nthree four\n", "one two three five\n", "one two\nthree five\n"),
        ("a\nb", "A\nb", "a\nb\nc", "A\nb\nc"),
        ("今天下雨", "明天下雨", "今天下雪", "明天下雪"),
        ("- milk\n", "- tea\n- milk 2\n", "- oat milk\n", "- tea\n- oat milk 2\n"),
        ("milk\n", "oat milk\ntea\n", "milk 2\n", "oat milk 2\ntea\n"),
        ("a,b,c\nd,e,f\n", "d,e,g\n", "a,b,c\nh,e,f\n", "h,e,g\n"),
        ("今天下雨\n你好吗\n", "你好呢\n", "今天下雨\n他好吗\n", "他好呢\n"),
        ("1,2,3", "4,2,3", "1,2,5", "4,2,5"),
    ],
)
def test_two_saved_texts_merge(old, one, other, both):
    assert merged(old, one, other) == both


@pytest.mark.slow
def test_any_changes_to_different_lines_both_apply():
    old = ["milk 1 l\n", "mild 2 l\n", "mint 3 g\n"]
    changes = [
        lambda line: "",
        lambda line: "oat " + line,
        lambda line: "new" + line[4:],
        lambda line: line[:-1] + " more\n",
        lambda line: "mile 1 l\n" + line,
    ]
    for (first, second), one, other in product(
        [(0, 1), (1, 2), (0, 2)], [*changes, lambda line: line + "x\n"], changes[:4]
    ):
        mine, theirs, both = old.copy(), old.copy(), old.copy()
        mine[first] = both[first] = one(old[first])
        theirs[second] = both[second] = other(old[second])
        assert merged("".join(old), "".join(mine), "".join(theirs)) == "".join(both)


def test_unchanged_lines_stay_among_very_many_changed_ones():
    old = [f"line {number}\n" for number in range(1_500)]
    new = [line for number, line in enumerate(old) if number % 3]
    edits = edits_by_lines("".join(old), "".join(new))
    assert ["".join(old)[edit.start : edit.stop] for edit in edits] == old[::3]
    assert not any(edit.text for edit in edits)


def test_the_work_on_words_is_bounded(monkeypatch):
    steps = []
    is_insertion = difference._is_insertion
    monkeypatch.setattr(difference, "_is_insertion", lambda *given: steps.append(1) or is_insertion(*given))
    monkeypatch.setattr(lines, "WORK_MAX", 100)
    random = Random(1)
    old, new = ("".join(" ".join(random.choices("abcdefgh", k=20)) + "\n" for _ in range(n)) for n in (400, 700))
    assert changed(old, edits_by_lines(old, new)) == new
    assert len(steps) < 100**2


def test_a_changed_word_is_replaced_as_a_whole():
    assert edits_by_lines("a cat sat", "a cart sat") == [Edit(2, 5, "cart")]


@pytest.mark.parametrize(
    ("old", "new"),
    [("1.50", "1.75"), ("2026-03-02", "2026-04-02"), ("नमस्ते", "नमस्ता"), ("cafe\u0301", "cafe\u0300"), ("🇩🇪", "🇩🇰")],
)
def test_marks_and_the_separators_of_a_number_belong_to_their_word(old, new):
    assert edits_by_lines(f"({old}).", f"({new}).") == [Edit(1, 1 + len(old), new)]
