"""Gives the nodes of a kept `Tree` the places that the losing side has given them; see `carrying.py`. Pure.

A position refers to nothing, so a node gets the very position that it has on the losing side.
"""
# ruff: noqa: SLF001 - the positions of a `Tree` are not offered

from collections.abc import Iterator
from typing import Any, NamedTuple

from crdts import Tree


class Deeds(NamedTuple):
    """What one side has done to a tree.

    Attributes:
        placed: for each node that it has added or moved, the latest time.
        deleted: the nodes that it has deleted; True if not only with an ancestor.
        to_values: its actions on the map of values.
    """

    placed: dict[str, int]
    deleted: dict[str, bool]
    to_values: list[tuple[str, Any]]


def deeds_in(actions: list[tuple[str, Any]] | None) -> Deeds | None:
    """Return what some actions do; None if they are unknown, or do not name the nodes."""
    if actions is None or any(action == "clear" for action, _ in actions):
        return None
    deeds = Deeds({}, {}, [])
    for action, argument in actions:
        if action in ("add", "move"):
            time, node = argument[:2]
            deeds.placed[node] = max(time, deeds.placed.get(node, 0))
            if action == "add":  # a name that is used again begins without a value
                deeds.to_values.append(("remove", node))
        elif action == "delete":
            deeds.deleted.update(dict.fromkeys(argument[1], False) | dict.fromkeys(argument[0], True))
        elif action == "change":
            deeds.to_values.extend(argument)
    return deeds


class Outcome(NamedTuple):
    """What has happened to a node: the action that was done, or why none was."""

    node: str
    action: str = ""
    reason: str = ""


def copy_shape(target: Tree, source: Tree) -> Iterator[Outcome]:
    """Give a tree that the kept side has left alone the shape of the losing side's."""
    for node in source:
        yield from _place(target, source, node)
    yield from _delete(target, {node for node in target if node not in source})


def merge_shape(target: Tree, source: Tree, ours: Deeds, theirs: Deeds) -> Iterator[Outcome]:
    """Repeat our additions, moves and deletions by the rules for concurrent ones."""
    returning: set[str] = set()  # we have moved them, so the kept side's deletion takes neither them nor their children
    for node in source:
        is_ours = node in ours.placed
        if is_ours and theirs.placed.get(node, 0) > ours.placed[node]:
            yield Outcome(node, reason="the kept side has moved it later")
        elif is_ours or (source.parent(node) in returning and theirs.deleted.get(node) is False and node not in target):
            if node not in target:
                returning.add(node)
            for each in [*_missing_ancestors(target, source, node), node]:
                yield from _place(target, source, each)

    unwanted = {node for node in ours.deleted if node in target and node not in source}
    for node in target:  # a node that the kept side has moved stays with its descendants
        is_below_rescued = not ours.deleted.get(node) and target.parent(node) not in unwanted
        if node in unwanted and (node in theirs.placed or is_below_rescued):
            unwanted.remove(node)
            yield Outcome(node, reason="not deleted: the kept side has moved it, or one of its ancestors")
    yield from _delete(target, unwanted)


def _missing_ancestors(target: Tree, source: Tree, node: str) -> list[str]:
    """Return the ancestors of a node that the kept side has deleted, the highest first."""
    missing = []
    parent = source.parent(node)
    while parent is not None and parent not in target:
        missing.append(parent)
        parent = source.parent(parent)
    return missing[::-1]


def _place(target: Tree, source: Tree, node: str) -> Iterator[Outcome]:
    outline, wanted = target._current().outline, source._current().outline.places[node]
    now = outline.places[node] if node in outline else None
    is_there = now is not None and (now.parent, now.position) == (wanted.parent, wanted.position)
    must_be_revived = node in outline.dead and node not in source._current().outline.dead
    if is_there and not must_be_revived:
        return
    if target._current().replay.closes_cycle(node, wanted.parent):
        yield Outcome(node, reason="not moved: the kept side has moved its new parent into it")
        return
    action = "move" if node in target._current().replay.current else "add"  # a move keeps the value of a deleted node
    target._place(action, node, wanted.parent, wanted.position, outline)
    yield Outcome(node, action)


def _delete(target: Tree, unwanted: set[str]) -> Iterator[Outcome]:
    """Delete nodes, each highest one with its unwanted descendants. They stay shown above any other node."""
    top_of: dict[str | None, str] = {}
    below: dict[str, list[str]] = {}
    for node in filter(unwanted.__contains__, target):
        top = top_of[node] = top_of.get(target.parent(node), node)
        below.setdefault(top, []).append(node)
    for top, nodes in below.items():
        target._prepare("delete", ((top,), tuple(nodes[1:])))
        yield Outcome(top, "delete")
