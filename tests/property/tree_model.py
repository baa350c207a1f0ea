"""The specification of a `Tree` whose values are sets, as a plain function of the visible history.

Additions and moves happen in the order of their stamps, and one that would close a cycle is skipped. A node is dead if
a deletion that had seen its last placement named it; or named an ancestor, and its parent is dead. It is shown unless
it is dead and nothing below it is shown. Only the times of the stamps are taken from the operations.
"""

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from crdts.testing import History, Issued


class Model(NamedTuple):
    """For each node the command that has placed it and its parent, and the dead nodes."""

    placed_by: dict[str, Issued]
    parents: dict[str, str | None]
    dead: set[str]

    def shown(self) -> dict[str, str | None]:
        alive = self.parents.keys() - self.dead
        return {each: self.parents[each] for node in alive for each in upwards(self.parents, node)}


def tree(h: History) -> Callable[[Any], bool]:
    models: dict[int, Model] = {}  # what the writer of each command saw
    for each in h:
        models[each.index] = model_of(h.past(each), models)
    model = model_of(h, models)
    shown = model.shown()

    def is_right(rows: list[dict[str, Any]]) -> bool:
        return (
            {row["id"]: row["parent"] for row in rows} == shown
            and [row["id"] for row in rows] == list(depth_first(rows, None))
            and all(row["value"] == value_of(h.uncleared(), row["id"]) for row in rows)
            and all(keeps_its_side(rows, node, model, models) for node in shown if node in model.placed_by)
        )

    return is_right


def model_of(h: History, models: dict[int, Model]) -> Model:
    h = h.uncleared()
    placements = in_order(h, h.of("add") + h.of("move"), lambda each: argument_of(each)[1][0])
    placed_by: dict[str, Issued] = {}
    parents: dict[str, str | None] = {}
    for each in placements:
        node, parent, _ = each.args
        if node not in upwards(parents, parent):
            placed_by[node], parents[node] = each, parent
    missing = set(parents.values()) - parents.keys() - {None}
    parents |= dict.fromkeys(missing)

    def is_dead(node: str | None) -> bool:
        if node not in placed_by:
            return node in missing
        later = [each for each in h if h.before(placed_by[node], each)]
        deletions = [each for each in later if each.method == "delete"]
        if any(each.args[0] == node for each in deletions):
            return True
        # A dead node that is added or moved again comes back without its dead children.
        seen = [(each.args[0], models[each.index]) for each in later if each in placements]
        if any(then.parents.get(node) == revived and {node, revived} <= then.dead for revived, then in seen):
            return True
        return any(node in depth_first(each.past_value, each.args[0]) for each in deletions) and is_dead(parents[node])

    return Model(placed_by, parents, set(filter(is_dead, parents)))


def value_of(h: History, node: str) -> frozenset[str] | None:
    """A node has the updates that no addition of its name has seen."""
    updates = [each for each in h.of("update", node) if not h.after(each, "add", node)]
    return frozenset(each.args[2].args[0] for each in updates) or None


def keeps_its_side(rows: list[dict[str, Any]], node: str, model: Model, models: dict[int, Model]) -> bool:
    """A node is on the side of each sibling on which its writer has put it, unless that sibling has moved since."""
    command = model.placed_by[node]
    _, parent, index = command.args
    wanted = [each for each in children(command.past_value, parent) if each != node]
    wanted.insert(len(wanted) if index is None else index, node)
    now, then = children(rows, parent), models[command.index].placed_by
    unmoved = [each for each in wanted if each in now and each in then and then[each] is model.placed_by.get(each)]
    return all((wanted.index(each) < wanted.index(node)) == (now.index(each) < now.index(node)) for each in unmoved)


def in_order(h: History, commands: list[Issued], time_of: Callable[[Issued], int]) -> list[Issued]:
    """Sort by stamps, but put a command after those that it has seen: it need not outdo what `tidy` has forgotten."""
    waiting, done = sorted(commands, key=lambda each: (time_of(each), each.replica_id, each.counter)), []
    while waiting:
        done.append(next(each for each in waiting if not any(h.before(other, each) for other in waiting)))
        waiting.remove(done[-1])
    return done


def argument_of(each: Issued) -> tuple[str, Any]:
    """Return the action of a command and its argument, also if it is inside a map."""
    operation = each.operation
    return operation.argument[2][0] if operation.type_name == "ORMap" else (operation.action, operation.argument)


def upwards(parents: dict[str, str | None], node: str | None) -> Iterator[str]:
    while node is not None:
        yield node
        node = parents.get(node)


def children(rows: list[dict[str, Any]], parent: str | None) -> list[str]:
    return [row["id"] for row in rows if row["parent"] == parent]


def depth_first(rows: list[dict[str, Any]], parent: str | None) -> Iterator[str]:
    for child in children(rows, parent):
        yield child
        yield from depth_first(rows, child)
