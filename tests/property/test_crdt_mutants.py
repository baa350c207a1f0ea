"""`check_convergence` finds a planted bug in each type, and reports it in a few lines."""

from dataclasses import replace

import pytest

from crdts.testing import Discrepancy
from tests.property.crdt_mutants import (
    MUTANTS,
    DoublingRGA,
    FirstComeJson,
    FirstComeRGA,
    FirstComeRichText,
    ForgetfulGSet,
    GreedyEWFlag,
    GreedyORMap,
    GreedyORSet,
    GreedyTree,
    HastyMVRegister,
    HastyRGA,
    HastyRWSet,
    HauntedORList,
    HauntedORMap,
    ShortText,
    UntimedLWWRegister,
)
from tests.property.crdt_subjects import SUBJECTS
from tests.property.crdt_walks import check_as_a_user, check_plans

STORY_LINES_MAX = 30
"""How long the story of a bug may be: a faulty merge needs the deliveries to three replicas.

How far a failure shrinks differs between releases of Hypothesis.
"""

LONG_HUNTS = {
    ForgetfulGSet,
    GreedyORSet,
    GreedyORMap,
    FirstComeRGA,
    DoublingRGA,
    HauntedORList,
    UntimedLWWRegister,
    HastyRWSet,
    HastyRGA,
    HastyMVRegister,
    ShortText,
    HauntedORMap,
    GreedyTree,
    FirstComeRichText,
    FirstComeJson,
}
"""Those that take seconds."""


def _hunted(mutant):
    marks = [pytest.mark.soak, pytest.mark.release_check(sample=2)] if mutant in LONG_HUNTS else []
    return pytest.param(mutant, id=mutant.__name__, marks=marks)


def subject_of(mutant):
    subject = SUBJECTS["RGA whose elements move" if mutant is DoublingRGA else mutant.__base__.__name__]
    return replace(subject, crdt_type=mutant)


@pytest.mark.parametrize("mutant", [_hunted(mutant) for mutant in MUTANTS])
def test_a_planted_bug_is_found_and_reported_in_a_few_lines(mutant):
    with pytest.raises(Discrepancy) as failure:
        check_as_a_user(subject_of(mutant), max_examples=3000, seed=1)
    assert len(str(failure.value).splitlines()) <= STORY_LINES_MAX, str(failure.value)


@pytest.mark.soak
@pytest.mark.parametrize("mutant", MUTANTS)
@pytest.mark.release_check(sample=3)
def test_stories_that_are_drawn_as_a_whole_find_a_planted_bug_too(mutant):
    with pytest.raises(Discrepancy):
        check_plans(subject_of(mutant), examples=3000, shrinks=False, seed=1)


def test_a_story_that_was_drawn_as_a_whole_shrinks_too():
    with pytest.raises(Discrepancy) as failure:
        check_plans(subject_of(GreedyEWFlag), examples=3000, seed=1)
    assert len(str(failure.value).splitlines()) <= 8, str(failure.value)
