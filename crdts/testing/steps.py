"""The steps of a random story. Hypothesis draws the replica and the arguments of each step."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache
from typing import Any

from hypothesis import strategies as st
from hypothesis.errors import UnsatisfiedAssumption

from crdts.testing.cluster import Cluster
from crdts.testing.command import Command
from crdts.testing.member import Member

type Commands = st.SearchStrategy[Any] | Callable[[Any], st.SearchStrategy[Any]]
type Draw = Callable[[st.SearchStrategy[Any]], Any]

_REDRAWS = 20
"""How often a command is drawn again after a failed `assume`."""


class Steps:
    """Takes steps in a cluster; a step that is impossible at the moment does nothing.

    Everything is drawn so that the simplest choice comes first: replica a, the oldest operation, the newest version.

    Args:
        cluster: the cluster that takes the steps.
        commands: the strategy for one command, or a function from the replica to that strategy.
        draw: draws from a strategy.
    """

    def __init__(self, cluster: Cluster, commands: Commands, draw: Draw) -> None:
        self._cluster = cluster
        self._commands = commands
        self._draw = draw

    def issue(self) -> None:
        """Let one replica run a command."""
        member = self._member()
        strategy = self._commands if isinstance(self._commands, st.SearchStrategy) else self._commands(member.replica)
        self._cluster.issue(member, draw_command(self._draw, strategy))

    def deliver(self) -> None:
        """Deliver a new operation to one replica."""
        member = self._member()
        if ready := self._cluster.deliverable(member):
            self._cluster.deliver(member, self._one_of(ready))

    def deliver_as_bytes(self) -> None:
        """Deliver a new operation to one replica, encoded and decoded."""
        member = self._member()
        if ready := self._cluster.deliverable(member):
            self._cluster.deliver(member, self._one_of(ready), as_bytes=True)

    def deliver_again(self) -> None:
        """Deliver an operation to one replica that has it."""
        member = self._member()
        if seen := self._cluster.seen(member):
            self._cluster.deliver_again(member, self._one_of(seen))

    def deliver_early(self) -> None:
        """Deliver an operation to one replica too early, before its past."""
        member = self._member()
        if premature := self._cluster.premature(member):
            self._cluster.deliver_early(member, self._one_of(premature))

    def merge(self) -> None:
        """Merge the state of another replica into one replica."""
        member = self._member()
        self._cluster.merge(member, self._one_of([each for each in self._cluster.members if each is not member]))

    def merge_former(self) -> None:
        """Merge a former state into one replica."""
        if self._cluster.left_behind:
            self._cluster.merge(self._member(), self._one_of(self._cluster.left_behind))

    def tidy(self) -> None:
        """Let one replica forget removed things, if that is safe."""
        self._cluster.tidy(self._member())

    def stabilize(self) -> None:
        """Stabilize one replica at the highest stable version."""
        self._cluster.stabilize(self._member())

    def stabilize_late(self) -> None:
        """Stabilize one replica at an older stable version."""
        member = self._member()
        if self._cluster.issued:
            self._cluster.stabilize(member, self._one_of(self._cluster.issued).past_version)

    def read_back(self) -> None:
        """Restart one replica from its bytes."""
        self._cluster.read_back(self._member())

    def leave_behind(self) -> None:
        """Replace one replica by its copy."""
        self._cluster.leave_behind(self._member())

    def catch_up(self) -> None:
        """Deliver all missing operations to one replica."""
        self._cluster.catch_up(self._member(), self.choose)

    def catch_up_all(self) -> None:
        """Deliver all missing operations to every replica."""
        for member in self._cluster.members:
            self._cluster.catch_up(member, self.choose)

    def choose(self, count: int) -> int:
        """Draw one of `count` possibilities."""
        return int(self._draw(_below(count))) if count > 1 else 0

    def _one_of[T](self, items: Sequence[T]) -> T:
        return items[self.choose(len(items))]

    def _member(self) -> Member:
        return self._one_of(self._cluster.members)


@cache
def _below(count: int) -> st.SearchStrategy[int]:
    return st.integers(0, count - 1)


def draw_command(draw: Draw, strategy: st.SearchStrategy[Any]) -> Command:
    """Draw a command, and draw again if an `assume` of the strategy fails.

    Hypothesis would discard the whole story instead, so that only stories with very few commands would remain.
    """
    for _ in range(_REDRAWS):
        with suppress(UnsatisfiedAssumption):
            return _as_command(draw(strategy))
    return _as_command(draw(strategy))


def _as_command(drawn: Any) -> Command:
    """Return what a strategy has produced as a `Command`, or raise `TypeError`."""
    if isinstance(drawn, tuple) and len(drawn) == 2 and isinstance(drawn[0], str) and isinstance(drawn[1], tuple):
        return Command(*drawn)
    raise TypeError(f"a command must be a pair (method name, tuple of arguments), not {drawn!r}")
