"""The state of a `Tree`: its placements, and what deletions have struck of them.

A *placement* gives a node a parent and a position; adding and moving make one. The tree is what results if all
placements happen in the order of their stamps, and each one that would close a cycle is skipped (Kleppmann, Mulligan,
Gomes and Beresford, "A highly-available move operation for replicated trees", 2021). So it depends only on the set of
placements. A join, a reset and a `tidy` change only this set, and replicas agree whenever these happen.

A deletion moves nothing. It *strikes* the placements that it has seen of the nodes that it names; see `outline.py`.
The paper moves a deleted node to a trash instead, and with it all that others have put below it meanwhile.
"""
# ruff: noqa: SLF001 - `copy` fills another object of its class

from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Self

import msgspec

from crdts.causality.stamps import Stamp
from crdts.tree.positions import Rank

type Saw = Callable[[str, int], bool]

type Strike = tuple[bool, str, int]
"""Whether the node itself was deleted, not an ancestor; and the dot of the deletion. The highest one is kept."""


class Placement(msgspec.Struct, frozen=True, gc=False):
    """A place that an operation gave a node. The parent is None at the top; the rank follows from the position."""

    stamp: Stamp
    node: str
    parent: str | None
    position: bytes
    rank: Rank


class Replay:
    """Placements that have happened in the order of their stamps. One that comes late takes back the newer ones.

    Attributes:
        log: The placements in order.
        outdated: For each of them, the one that it made useless: the node's former one, itself if it was skipped, or
            None.
        current: For each node, the placement that it has now.
    """

    __slots__ = ("_parents", "current", "log", "outdated")

    def __init__(self) -> None:
        self.log: list[Placement] = []
        self.outdated: list[Placement | None] = []
        self.current: dict[str, Placement] = {}
        self._parents: set[str | None] = set()  # a node that was never a parent cannot close a cycle

    def copy(self) -> Self:
        """Return an independent copy."""
        twin = type(self)()
        twin.log, twin.outdated = self.log.copy(), self.outdated.copy()
        twin.current, twin._parents = self.current.copy(), self._parents.copy()
        return twin

    def closes_cycle(self, node: str, parent: str | None) -> bool:
        """Return whether a parent is the node itself, or below it."""
        if node in self._parents:
            current = self.current
            while parent != node and parent in current:
                parent = current[parent].parent
        return parent == node

    def append(self, placement: Placement) -> None:
        """Let a placement happen that is newer than all others, and closes no cycle."""
        self.log.append(placement)
        self.outdated.append(self.current.get(placement.node))
        self.current[placement.node] = placement
        self._parents.add(placement.parent)

    def insert(self, placements: Iterable[Placement]) -> list[str]:
        """Let placements of any age happen, and return the nodes that may have another one now."""
        waiting = sorted(placements, key=_stamp_of)
        if waiting and self.log:
            waiting += self._take_back_after(waiting[0].stamp)
            waiting.sort(key=_stamp_of)
        for placement in waiting:
            if self.closes_cycle(placement.node, placement.parent):
                self.log.append(placement)
                self.outdated.append(placement)
            else:
                self.append(placement)
        return [placement.node for placement in waiting]

    def _take_back_after(self, stamp: Stamp) -> list[Placement]:
        log, current, newer = self.log, self.current, []
        while log and log[-1].stamp > stamp:
            placement, former = log.pop(), self.outdated.pop()
            newer.append(placement)
            if former is None:
                del current[placement.node]
            elif former is not placement:
                current[placement.node] = former
        return newer


_stamp_of = attrgetter("stamp")
