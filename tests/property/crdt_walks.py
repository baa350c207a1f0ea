"""Two ways to walk through random stories of a CRDT. Both take the steps and make the checks of `crdts.testing`."""

from collections.abc import Callable
from functools import cache, partial
from typing import Any

from hypothesis import strategies as st

from crdts.testing import Cluster, Command, check_convergence
from crdts.testing.convergence import _WEIGHTS
from crdts.testing.laws import check_laws, check_settled
from crdts.testing.steps import Draw, Steps
from tests.property.choices import Choices, Plan, check_at_random
from tests.property.crdt_subjects import Commands, Subject

KINDS = [kind for kind, weight in _WEIGHTS.items() for _ in range(weight)]


class ChosenSteps(Steps):
    """The steps of the kit. They take their arguments from `choices`, and draw nothing."""

    def __init__(self, cluster: Cluster, commands: Commands, choices: Choices) -> None:
        self._cluster = cluster
        self._command = commands
        self._choices = choices

    def choose(self, count: int) -> int:
        return self._choices.below(count)

    def issue(self) -> None:
        member = self._member()
        self._cluster.issue(member, self._command(self._choices, member.replica))


def walk(subject: Subject, plan: Plan, replicas: int = 3) -> None:
    """Tell the story of a plan, as `check_convergence` tells a story that it draws step by step."""
    cluster = Cluster(
        subject.crdt_type, replicas=replicas, specification=subject.specification, refusals=subject.refusals
    )
    for choices in plan.steps:
        if (kind := choices.pick(KINDS)) != "none":
            getattr(ChosenSteps(cluster, subject.commands, choices), kind)()
    check_laws(cluster)
    check_settled(cluster, plan.rest.below)


def check_plans(
    subject: Subject,
    *,
    examples: int,
    replicas: int = 3,
    steps_max: int = 40,
    shrinks: bool = True,
    seed: int | None = None,
) -> None:
    """Check stories that are drawn as a whole. This is the fast way."""
    check = partial(walk, subject, replicas=replicas)
    check_at_random(check, 0, steps_max, examples=examples, shrinks=shrinks, seed=seed)


def check_as_a_user(subject: Subject, **arguments: Any) -> None:
    """Check stories with `check_convergence`, where Hypothesis draws and shrinks each choice separately."""
    check_convergence(
        subject.crdt_type,
        _strategies_of(subject.commands),
        specification=subject.specification,
        refusals=subject.refusals,
        **arguments,
    )


class _DrawnChoices(Choices):
    def __init__(self, draw: Draw) -> None:
        self._draw = draw

    def below(self, count: int) -> int:
        return self._draw(_below(count))


@cache
def _below(count: int) -> st.SearchStrategy[int]:
    return st.integers(0, count - 1)


def _strategies_of(commands: Commands) -> Callable[[Any], st.SearchStrategy[Command]]:
    """All replicas share one strategy, because Hypothesis needs longer to build a strategy than to draw from it."""
    current = None
    strategy = st.composite(lambda draw: commands(_DrawnChoices(draw), current))()

    def for_replica(replica: Any) -> st.SearchStrategy[Command]:
        nonlocal current
        current = replica
        return strategy

    return for_replica
