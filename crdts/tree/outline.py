"""`Outline`: the nodes that a `Tree` shows, in order. It is derived from the placements, and is not stored.

A node is *dead* if a deletion of it has struck its current placement; or if a deletion of an ancestor has, and its
parent is dead. So a node that was moved out of a subtree takes its descendants along, whatever a concurrent deletion
has struck. A node is *hidden* if it is dead and nothing below it is shown. So a deletion hides nothing that it has not
seen. A parent without any placement, as after a concurrent `clear`, is dead and at the top.
"""
# ruff: noqa: SLF001 - `copy` fills another object of its class

from bisect import bisect_left, insort
from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Self

from crdts.tree.placements import Placement
from crdts.tree.positions import ANYWHERE, Rank, rank_of


def stand_in(node: str) -> Placement:
    """Return the placement that is assumed for a parent without one."""
    return Placement((0, "", 0), node, None, ANYWHERE, rank_of(ANYWHERE, node))


class Outline:
    """The places of all nodes, and the children of each.

    Attributes:
        places: For each node, shown or not, its placement.
        children: For each node with shown children, and for None, their ranks in order. Copies share these lists.
        dead: The dead nodes.
        hidden: The hidden nodes.
    """

    __slots__ = ("_hidden_children", "_mine", "_struck", "children", "dead", "hidden", "places")

    def __init__(self) -> None:
        self.places: dict[str, Placement] = {}
        self.children: dict[str | None, list[Rank]] = {}
        self.dead: set[str] = set()
        self.hidden: set[str] = set()
        self._hidden_children: dict[str | None, set[str]] = {}
        self._struck: dict[str, bool] = {}  # whether the node itself was deleted, not an ancestor
        self._mine: set[str | None] | None = None  # the parents whose children no other outline shares; None: all

    def copy(self) -> Self:
        """Return a copy that can be changed. This outline must never change again."""
        twin = type(self)()
        twin.places, twin.children = self.places.copy(), self.children.copy()
        twin.dead, twin.hidden = self.dead.copy(), self.hidden.copy()
        twin._hidden_children, twin._struck, twin._mine = self._hidden_children.copy(), self._struck.copy(), set()
        return twin

    def __len__(self) -> int:
        return len(self.places) - len(self.hidden)

    def __contains__(self, node: object) -> bool:
        return node in self.places and node not in self.hidden

    def index(self, placement: Placement) -> int:
        """Return the index of a shown node among its siblings."""
        return bisect_left(self.children[placement.parent], placement.rank)

    def walk(self, node: str | None) -> Iterator[str]:
        """Yield the shown nodes below one, each directly before its descendants."""
        children = self.children
        waiting = children.get(node, [])[::-1]
        while waiting:
            yield (node := waiting.pop()[1])
            if node in children:
                waiting += children[node][::-1]

    def dead_with(self, node: str) -> Sequence[str]:
        """Return the children that are dead only because a node is, shown or not."""
        if node not in self.dead:
            return ()
        return sorted(child for child in self._below(node) if self._struck.get(child) is False)

    def put(self, placement: Placement) -> None:
        """Give a node a placement that is not struck, and closes no cycle."""
        if placement.node in self.places:
            self._detach(placement.node)
        self._attach(placement, None)

    def put_all(self, placements: Mapping[str, tuple[Placement, bool | None]]) -> None:
        """Give nodes their placements, each with the kind of its strike. All leave first, so there is never a cycle."""
        places, struck = self.places, self._struck
        moved = [
            new for node, new in placements.items() if new[0] is not places.get(node) or new[1] != struck.get(node)
        ]
        for placement, _ in moved:
            if placement.node in places:
                self._detach(placement.node)
        for placement, strike in moved:
            self._attach(placement, strike, placements)

    def _detach(self, node: str) -> None:
        placement = self.places.pop(node)
        self._leave(placement)
        if self.dead:
            self._show_or_hide(placement.parent)

    def _attach(self, placement: Placement, strike: bool | None, coming: Container[str] = ()) -> None:  # noqa: FBT001 - a value
        node, parent = placement.node, placement.parent
        if parent is not None and parent not in self.places and parent not in coming:
            self._attach(stand_in(parent), True)
        self.places[node] = placement
        if strike is None and node not in self._struck:  # the usual case: it was alive, and it still is
            self._enter(placement)
            if parent in self.dead:
                self._show_or_hide(parent)
            return
        if strike is None:
            del self._struck[node]
        else:
            self._struck[node] = strike
        self._enter_hidden(placement)
        for each in reversed(self._spread_death(node)):
            self._show_or_hide(each)

    def _spread_death(self, node: str) -> list[str]:
        """Decide again whether a node and those below it are dead. Return the examined ones, parents first."""
        examined = [node]
        for each in examined:
            strike = self._struck.get(each)
            is_dead = strike is not None and (strike or self.places[each].parent in self.dead)
            if is_dead != (each in self.dead):
                self.dead ^= {each}
                examined += self._below(each)
        return examined

    def _show_or_hide(self, node: str | None) -> None:
        """Apply the rule for hiding to a node, and then to its ancestors."""
        while node in self.places:
            must_hide = node in self.dead and node not in self.children
            if must_hide == (node in self.hidden):
                return
            placement = self.places[node]
            self._leave(placement)
            (self._enter_hidden if must_hide else self._enter)(placement)
            node = placement.parent

    def _below(self, node: str) -> list[str]:
        return [*(child for _, child in self.children.get(node, ())), *self._hidden_children.get(node, ())]

    def _enter(self, placement: Placement) -> None:
        if self._mine is not None:
            self._own(placement.parent, self._mine)
        insort(self.children.setdefault(placement.parent, []), placement.rank)

    def _enter_hidden(self, placement: Placement) -> None:
        if self._mine is not None:
            self._own(placement.parent, self._mine)
        self.hidden.add(placement.node)
        self._hidden_children.setdefault(placement.parent, set()).add(placement.node)

    def _leave(self, placement: Placement) -> None:
        node, parent = placement.node, placement.parent
        if self._mine is not None:
            self._own(parent, self._mine)
        if node in self.hidden:
            self.hidden.remove(node)
            self._hidden_children[parent].remove(node)
        elif len(siblings := self.children[parent]) == 1:
            del self.children[parent]
        else:
            del siblings[bisect_left(siblings, placement.rank)]

    def _own(self, parent: str | None, mine: set[str | None]) -> None:
        if parent not in mine:
            mine.add(parent)
            if parent in self.children:
                self.children[parent] = self.children[parent].copy()
            if parent in self._hidden_children:
                self._hidden_children[parent] = self._hidden_children[parent].copy()
