"""What a `Tree` can forget.

The *past* is the longest beginning of the placements that is stable. All future placements come after it, so it never
happens differently again. Each node needs only its last placement of the past: those form a tree, so none is skipped.
A node is forgotten with its value if stable deletions hide it at the end of the past, and no later placement names it.
"""

from typing import NamedTuple

from crdts.causality.stamps import Stamp
from crdts.tree.outline import Outline, stand_in
from crdts.tree.placements import Placement, Saw
from crdts.tree.shape import Shape


class Waste(NamedTuple):
    """Placements that can be forgotten together, and the nodes that the tree may still show without them."""

    stamps: list[Stamp]
    needed: set[str | None]


def waste_of(shape: Shape, is_stable: Saw, most: int) -> Waste:
    """Return up to `most` placements of a current shape that can be forgotten."""
    useless: list[Stamp] = []
    past: dict[str, Placement] = {}
    named_later: set[str | None] = set()
    replay = shape.replay
    for placement, outdated in zip(replay.log, replay.outdated, strict=True):
        if named_later or len(useless) >= most or not is_stable(*placement.stamp[1:]):
            named_later.update((placement.node, placement.parent))
            continue
        if outdated is not placement:
            past[placement.node] = placement
        if outdated is not None:
            useless.append(outdated.stamp)
    if shape.strikes and len(useless) < most:
        hidden = _hidden_for_good(shape, past, named_later, is_stable)[: most - len(useless)]
        useless += [past.pop(node).stamp for node in hidden]
    return Waste(useless, {*past, *named_later, *(placement.parent for placement in past.values())})


def _hidden_for_good(
    shape: Shape, past: dict[str, Placement], named_later: set[str | None], is_stable: Saw
) -> list[str]:
    """Return the nodes that are hidden even if all that later placements name is alive, the newest first."""
    places: dict[str, tuple[Placement, bool | None]] = {}
    for node, placement in past.items():
        strike = shape.strikes.get(placement.stamp)
        counts = strike is not None and node not in named_later and is_stable(strike[1], strike[2])
        places[node] = placement, strike[0] if strike and counts else None
    places |= {node: (stand_in(node), None) for node in named_later if node is not None and node not in past}
    outline = Outline()
    outline.put_all(places)
    return [node for node in reversed(past) if node in outline.hidden]
