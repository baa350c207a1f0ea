"""The test kit accepts the strategies that Hypothesis accepts, and still finds faults with them."""

import pytest
from hypothesis import assume
from hypothesis import strategies as st
from hypothesis.errors import Unsatisfiable

from crdts import ORSet
from crdts.testing import Discrepancy, check_convergence, convergence
from crdts.testing.examples import run_examples

USERS = st.sampled_from("abc")


@st.composite
def follows(draw):
    follower, followed = draw(USERS), draw(USERS)
    assume(follower != followed)
    return f"{follower} follows {followed}"


ELEMENTS = {
    "assume": follows(),
    "filter": st.integers(0, 99).map(str).filter(lambda text: text[-1] in "123"),
    "512 bytes": st.binary(min_size=512, max_size=512),
    "unique ids with assume": st.tuples(st.uuids().map(str), follows()),
}


def commands_with(elements):
    return st.tuples(st.sampled_from(["add", "discard"]), st.tuples(elements))


every_strategy = pytest.mark.parametrize(
    "commands",
    [
        *(pytest.param(commands_with(each), id=name) for name, each in ELEMENTS.items()),
        *(
            pytest.param(lambda _, each=each: commands_with(each), id=f"{name}, by replica")
            for name, each in ELEMENTS.items()
        ),
        pytest.param(commands_with(st.binary(min_size=5000, max_size=5000)), id="5000 bytes"),
    ],
)


@every_strategy
def test_a_correct_type_passes(commands):
    check_convergence(ORSet, commands, max_examples=3, seed=1)


@every_strategy
def test_a_fault_that_needs_two_commands_is_found(commands):
    def only_one_call(history):
        return lambda value: len(history.of("add")) + len(history.of("discard")) < 2

    with pytest.raises(Discrepancy):
        check_convergence(ORSet, commands, specification=only_one_call, max_examples=6, seed=1)


def below_ten_additions(history):
    return lambda value: len(history.of("add")) < 10


@st.composite
def seldom_valid(draw):
    assume(draw(st.integers(0, 3)) == 1)
    return "add", ("x",)


def test_assumptions_do_not_keep_walks_short(monkeypatch):
    monkeypatch.setattr(convergence, "search", lambda *_: None)
    monkeypatch.setattr(convergence, "run_examples", lambda *arguments: run_examples(*arguments[:4]))  # no shrinking
    with pytest.raises(Discrepancy):
        check_convergence(ORSet, seldom_valid(), specification=below_ten_additions, seed=1)


@pytest.mark.parametrize("by_replica", [False, True])
def test_a_strategy_that_gives_no_command_fails_the_check(by_replica):
    never = st.composite(lambda draw: assume(draw(st.integers(0, 5)) > 5))()
    with pytest.raises(Unsatisfiable):
        check_convergence(ORSet, (lambda _: never) if by_replica else never, max_examples=2, seed=1)
