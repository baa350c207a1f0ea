"""`Shape`: all of a `Tree` but its values. It has the placements and strikes, and derives the outline from them.

A placement that arrives late waits until the tree is read. So a device that returns with a thousand moves causes one
replay, not a thousand.

Copies of a tree share one shape until one of them changes it. Invariant: a shared shape never changes, not even by
catching up, because the copies may be in several threads.
"""
# ruff: noqa: SLF001 - `copy` fills another object of its class

from collections.abc import Collection
from typing import Self

from crdts.causality.packed_dots import Join, ReplicaTable
from crdts.causality.stamps import Stamp, joined
from crdts.tree.outline import Outline, stand_in
from crdts.tree.placements import Placement, Replay, Saw, Strike


class Shape:
    """The places of a tree's nodes.

    Attributes:
        placements: Every placement that no reset or `tidy` has removed.
        strikes: The strikes of some of these.
        highest: The highest time among them.
        is_shared: Whether several trees may have this shape. Then change only a `copy`.
        is_current: Whether `replay` and `outline` are up to date; see `catch_up`.
        replay: The replay of the placements.
        outline: The nodes that are shown.
    """

    __slots__ = (
        "_newly_struck",
        "_of_node",
        "_waiting",
        "highest",
        "is_current",
        "is_shared",
        "outline",
        "placements",
        "replay",
        "strikes",
    )

    def __init__(self, placements: dict[Stamp, Placement], strikes: dict[Stamp, Strike]) -> None:
        self.placements = placements
        self.strikes = {stamp: strike for stamp, strike in strikes.items() if stamp in placements}
        self.highest = max(placements, default=(0,))[0]
        self.is_shared = False
        self.replay, self.outline = Replay(), Outline()
        self._waiting = list(placements.values())
        self._newly_struck: list[str] = []
        self.is_current = not placements
        self._of_node: dict[str, tuple[Stamp, ...]] | None = None  # made for the first deletion

    def copy(self) -> Self:
        """Return a copy that can be changed. This shape must never change again."""
        twin = type(self)({}, {})
        twin.placements, twin.strikes, twin.highest = self.placements.copy(), self.strikes.copy(), self.highest
        twin.outline, twin.replay, twin.is_current = self.outline.copy(), self.replay.copy(), self.is_current
        twin._waiting, twin._newly_struck = self._waiting.copy(), self._newly_struck.copy()
        twin._of_node = None if self._of_node is None else self._of_node.copy()
        return twin

    def add(self, placement: Placement, *, is_checked: bool) -> None:
        """Add a placement. `is_checked` says that it closes no cycle in the present outline."""
        stamp, node = placement.stamp, placement.node
        if self.placements.setdefault(stamp, placement) is not placement:  # only a forged operation repeats a stamp
            return
        if self._of_node is not None:
            self._of_node[node] = (*self._of_node.get(node, ()), stamp)
        is_newest = stamp[0] > self.highest
        if is_newest:
            self.highest = stamp[0]
        if is_checked and is_newest and self.is_current:
            self.replay.append(placement)
            self.outline.put(placement)
        else:
            self._waiting.append(placement)
            self.is_current = False

    def strike(self, nodes: Collection[str], strike: Strike, saw: Saw) -> None:
        """Strike those placements of some nodes that a deletion has seen."""
        of_node = self._of_node = self._by_node() if self._of_node is None else self._of_node
        for node in nodes:
            for stamp in of_node.get(node, ()):
                if saw(stamp[1], stamp[2]):
                    self.strikes[stamp] = max(strike, self.strikes.get(stamp, strike))
                    self._newly_struck.append(node)
                    self.is_current = False

    def without(self, stamps: Collection[Stamp]) -> Self:
        """Return the shape without some placements."""
        if not stamps:
            return self
        return type(self)({stamp: each for stamp, each in self.placements.items() if stamp not in stamps}, self.strikes)

    def joined(self, other: Self, join: Join, table: ReplicaTable) -> Self:
        """Return the join with another shape."""
        placements = other.placements if join.is_copy else joined(self.placements, other.placements, join, table)
        if not self.placements and len(placements) == len(other.placements):
            other.is_shared = True
            return other
        strikes = {stamp: max(strike, self.strikes.get(stamp, strike)) for stamp, strike in other.strikes.items()}
        return type(self)(placements, self.strikes | strikes)

    def _by_node(self) -> dict[str, tuple[Stamp, ...]]:
        stamps: dict[str, list[Stamp]] = {}
        for stamp, placement in self.placements.items():
            stamps.setdefault(placement.node, []).append(stamp)
        return {node: tuple(own) for node, own in stamps.items()}

    def catch_up(self) -> None:
        """Let the placements and strikes that have waited take effect."""
        changed = self.replay.insert(self._waiting) + self._newly_struck
        current, strikes = self.replay.current, self.strikes
        places = {}
        for node in changed:
            if (placement := current.get(node)) is not None:
                strike = strikes.get(placement.stamp) if strikes else None
                places[node] = placement, None if strike is None else strike[0]
            elif node in self.outline.places:  # late placements have made all of its own close cycles
                places[node] = stand_in(node), True
        self.outline.put_all(places)
        self._waiting, self._newly_struck = [], []
        self.is_current = True
