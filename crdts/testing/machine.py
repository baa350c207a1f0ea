"""The random walk of `check_convergence` as a Hypothesis state machine, to which you can add rules."""

from typing import Any

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, rule

from crdts.testing.cluster import Cluster
from crdts.testing.convergence import REFUSALS, Specification
from crdts.testing.laws import check_laws, check_settled
from crdts.testing.steps import Commands, Steps


class ConvergenceMachine(RuleBasedStateMachine):
    """Runs random commands, deliveries, merges and restarts on a few replicas of one type.

    Subclass it with `crdt_type` and `commands` (or call `convergence_machine`), and give its `TestCase` to pytest.
    Your own rules and invariants find the replicas in `self.cluster.members`. A failure raises `Discrepancy` with
    the story. The class attributes are the arguments of `check_convergence`.
    """

    crdt_type: type[Any]
    commands: Commands
    specification: Specification | None = None
    replicas: int = 3
    refusals: tuple[type[Exception], ...] = REFUSALS

    def __init__(self) -> None:
        super().__init__()
        configured = type(self)
        self.cluster = Cluster(
            configured.crdt_type,
            replicas=configured.replicas,
            specification=configured.specification,
            refusals=configured.refusals,
        )

    def teardown(self) -> None:
        """Check the laws of merging, deliver the remaining operations, and check that all replicas are equal."""
        if not self.cluster.story.ended:
            check_laws(self.cluster)
            check_settled(self.cluster, lambda count: count - 1)

    def _steps(self, data: st.DataObject) -> Steps:
        return Steps(self.cluster, type(self).commands, data.draw)

    @rule(data=st.data())
    def issue(self, data: st.DataObject) -> None:
        """Let one replica run a command."""
        self._steps(data).issue()

    @rule(data=st.data())
    def deliver(self, data: st.DataObject) -> None:
        """Deliver a new operation to one replica."""
        self._steps(data).deliver()

    @rule(data=st.data())
    def deliver_as_bytes(self, data: st.DataObject) -> None:
        """Deliver a new operation to one replica, encoded and decoded."""
        self._steps(data).deliver_as_bytes()

    @rule(data=st.data())
    def deliver_again(self, data: st.DataObject) -> None:
        """Deliver an operation to one replica that has it."""
        self._steps(data).deliver_again()

    @rule(data=st.data())
    def deliver_early(self, data: st.DataObject) -> None:
        """Deliver an operation to one replica too early, before its past."""
        self._steps(data).deliver_early()

    @rule(data=st.data())
    def merge(self, data: st.DataObject) -> None:
        """Merge the state of another replica into one replica."""
        self._steps(data).merge()

    @rule(data=st.data())
    def merge_former(self, data: st.DataObject) -> None:
        """Merge a former state into one replica."""
        self._steps(data).merge_former()

    @rule(data=st.data())
    def tidy(self, data: st.DataObject) -> None:
        """Let one replica forget removed things, if that is safe."""
        self._steps(data).tidy()

    @rule(data=st.data())
    def stabilize(self, data: st.DataObject) -> None:
        """Stabilize one replica at the highest stable version."""
        self._steps(data).stabilize()

    @rule(data=st.data())
    def stabilize_late(self, data: st.DataObject) -> None:
        """Stabilize one replica at an older stable version."""
        self._steps(data).stabilize_late()

    @rule(data=st.data())
    def read_back(self, data: st.DataObject) -> None:
        """Restart one replica from its bytes."""
        self._steps(data).read_back()

    @rule(data=st.data())
    def leave_behind(self, data: st.DataObject) -> None:
        """Replace one replica by its copy."""
        self._steps(data).leave_behind()

    @rule(data=st.data())
    def catch_up(self, data: st.DataObject) -> None:
        """Deliver all missing operations to one replica."""
        self._steps(data).catch_up()

    @rule(data=st.data())
    def catch_up_all(self, data: st.DataObject) -> None:
        """Deliver all missing operations to every replica."""
        self._steps(data).catch_up_all()


def convergence_machine(
    crdt_type: type[Any],
    commands: Commands,
    *,
    specification: Specification | None = None,
    replicas: int = 3,
    refusals: tuple[type[Exception], ...] = REFUSALS,
) -> type[ConvergenceMachine]:
    """Make a state machine for a type; its `TestCase` is a test.

    The arguments are those of `check_convergence`::

        TestBasket = convergence_machine(Basket, commands).TestCase
    """
    attributes = {
        "crdt_type": crdt_type,
        "commands": staticmethod(commands) if callable(commands) else commands,
        "specification": None if specification is None else staticmethod(specification),
        "replicas": replicas,
        "refusals": refusals,
    }
    return type(f"{crdt_type.__name__}Convergence", (ConvergenceMachine,), attributes)
