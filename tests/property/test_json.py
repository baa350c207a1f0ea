"""Any document reads back equal, edits at different places both stay, and no undo leaves half of an object."""

from copy import deepcopy
from datetime import date
from typing import Any

import pytest
from hypothesis import strategies

from crdts import Json, Operation, UndoHistory
from crdts.testing import check_convergence
from crdts.testing.rendering import rendered
from tests.helpers.scale import scaled
from tests.property.choices import Choices, Plan, check_at_random

EXAMPLES = [20, pytest.param(scaled(1000), marks=pytest.mark.soak)]

KEYS = ["a", "id", "t", "", "/#~1", "ä"]
VALUES = [None, True, False, 0, 1, 2, 1.0, -0.0, "", "a b", "😀", b"a", date(2027, 1, 4)]


def anything(choices: Choices, depth: int = 0) -> Any:
    kind = choices.below(3) if depth < 3 else 0
    if kind == 0:
        return choices.pick(VALUES)
    parts = choices.several(lambda each: anything(each, depth + 1), 0, 4)
    return parts if kind == 1 else {choices.pick(KEYS): part for part in parts}


def slots(value: Any, path: tuple[Any, ...] = ()) -> list[tuple[Any, ...]]:
    """Return the paths of all parts of a value."""
    steps = value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ()
    return [each for step in steps for each in [(*path, step), *slots(value[step], (*path, step))]]


def holder_of(document: Any, path: tuple[Any, ...]) -> Any:
    return document if len(path) == 1 else holder_of(document[path[0]], path[1:])


def edited(choices: Choices, document: Any) -> Any:
    document = deepcopy(document)
    if not slots(document) or choices.below(10) == 0:
        return anything(choices)
    path = choices.pick(slots(document))
    holder = holder_of(document, path)
    part = holder.pop(path[-1]) if choices.flip() else anything(choices, 1)
    if choices.below(4) and isinstance(holder, list):
        holder.insert(choices.between(0, len(holder)), part)
    elif choices.below(4) and isinstance(holder, dict):
        holder[choices.pick(KEYS)] = part
    return document


def exact(value: Any) -> str:
    """Return a text that tells True from 1, and ignores the order of keys."""
    if isinstance(value, dict):
        return repr({key: exact(value[key]) for key in sorted(value)})
    return repr([*map(exact, value)]) if isinstance(value, list) else rendered(value)


@pytest.mark.parametrize("examples", EXAMPLES)
def test_what_was_set_reads_back_equal_also_after_merges(examples):
    def check(plan: Plan) -> None:
        replicas, observer = [Json("a"), Json("b")], Json("observer")
        for choices in plan.steps:
            writer, other = replicas if choices.flip() else replicas[::-1]
            if choices.below(3) == 0:
                writer.merge(other)
            observer.merge(writer)
            was = writer.value
            wanted = edited(choices, was)
            text, atomic = choices.pick([(), ["t"]]), choices.pick([(), (), ["a", "t"]])
            operation = writer.set(wanted, was=choices.maybe([was]), text=text, atomic=atomic)
            assert exact(writer.value) == exact(wanted)
            assert (operation is None) == (exact(was) == exact(wanted))
            assert writer.set(wanted) is None
            assert exact(Json.from_bytes(writer.to_bytes(), "c").value) == exact(wanted)
            if operation is not None:
                observer.apply(Operation.from_bytes(operation.to_bytes()))
        replicas[0].merge(replicas[1])
        assert exact(observer.value) == exact(replicas[0].value)

    check_at_random(check, 0, 20, examples=examples)


class Settings(Json, type_name="tests.json.Settings"):
    """A command has no keyword arguments."""

    def save(self, window: Any, atomic: list[str]) -> Operation | None:
        return self.set({"open": True} | ({} if window == "removed" else {"window": window}), atomic=atomic)


@pytest.mark.parametrize(
    "examples", [pytest.param(5, marks=pytest.mark.slow), pytest.param(scaled(300), marks=pytest.mark.soak)]
)
def test_replicas_converge_while_some_make_a_key_atomic_and_others_edit_inside_it(examples):
    windows = strategies.sampled_from([[1, 2], [1, 3], [1, 2, 3], {"a": [1]}, {"a": [1, 2], "b": 1}, None, "removed"])
    arguments = strategies.tuples(windows, strategies.sampled_from([[], [], ["window"], ["a"]]))
    check_convergence(Settings, strategies.tuples(strategies.just("save"), arguments), max_examples=examples)


def with_ids(choices: Choices, depth: int = 0) -> dict[str, Any]:
    """Return a dict in which all lists have items with ids."""

    def part() -> Any:
        kind = choices.below(3) if depth < 2 else 0
        if kind == 2:
            return [with_ids(choices, depth + 1) | {"id": number} for number in range(choices.below(4))]
        return with_ids(choices, depth + 1) if kind else choices.pick(VALUES)

    return {key: part() for key in ("a", "t", "/#~1")}


@pytest.mark.parametrize("is_stale_form", [False, True])
@pytest.mark.parametrize("examples", EXAMPLES)
def test_edits_at_different_paths_both_stay(examples, is_stale_form):
    def check(plan: Plan) -> None:
        choices = plan.rest
        start = with_ids(choices)
        paths = [path for path in slots(start) if isinstance(path[-1], str) and path[-1] != "id"]
        first = choices.pick(paths)
        second = choices.pick([path for path in paths if path[: len(first)] != first[: len(path)]])
        ana = Json("ana")
        ana.set(start, text=["t"])
        ben, wanted = ana.copy("ben"), deepcopy(start)
        for replica, path in ((ana, first), (ben, second)):
            own, new, is_removal = deepcopy(start), anything(choices, 1), choices.below(4) == 0
            for holder in (holder_of(own, path), holder_of(wanted, path)):
                holder.pop(path[-1]) if is_removal else holder.update({path[-1]: new})
            if is_stale_form:
                replica.merge(ana)
            replica.set(own, was=start if is_stale_form else None)
        ana.merge(ben)
        assert exact(ana.value) == exact(wanted)

    check_at_random(check, 0, 1, examples=examples * 2)


@pytest.mark.parametrize("examples", EXAMPLES)
def test_no_reader_sees_half_of_an_object_whatever_three_replicas_do_and_undo(examples):
    def server(number: int) -> dict[str, Any]:
        return {"host": number, "t": "", "tls": {"ca": number, "port": number}}

    def change(choices: Choices, document: dict[str, Any]) -> None:
        name, items = choices.pick("xy"), document["list"]
        servers = [each for each in (*document["dict"].values(), *items) if isinstance(each, dict)]
        match choices.pick(["add", "add", "remove", "replace", "edit", "edit", "append", "pop", "reverse"]):
            case "add":
                document["dict"][name] = server(choices.below(3))
            case "remove":
                document["dict"].pop(name, None)
            case "replace":
                document["dict"][name] = None
            case "edit" if servers:
                chosen = choices.pick(servers)
                chosen["tls"]["port"], chosen["t"] = choices.below(9), choices.pick(["a", "b c"])
            case "append" if name not in [each["id"] for each in items]:
                items.append(server(0) | {"id": name})
            case "pop":
                del items[:1]
            case "reverse":
                items.reverse()

    def check(plan: Plan) -> None:
        first = Json("a")
        first.set({"dict": {"x": server(0)}, "list": [server(0) | {"id": "x"}]}, text=["t"])
        replicas = [first, first.copy("b"), first.copy("c")]
        histories = [UndoHistory(each) for each in replicas]
        for choices in plan.steps:
            kind, at = choices.pick(["set"] * 4 + ["merge"] * 3 + ["undo", "undo", "redo"]), choices.below(3)
            if kind == "set":
                change(choices, document := replicas[at].value)
                with histories[at].step():
                    replicas[at].set(document, text=["t"], atomic=choices.pick([(), (), (), ["tls"], ["x", "list"]]))
            elif kind == "merge":
                replicas[at].merge(choices.pick(replicas))
            else:
                getattr(histories[at], kind)()
            shown = replicas[at].value
            for each in [each for each in (*shown["dict"].values(), *shown["list"]) if each is not None]:
                assert (each.keys() - {"id"}, each["tls"].keys()) == ({"host", "t", "tls"}, {"ca", "port"})
            assert all("id" in each for each in shown["list"])

    check_at_random(check, 0, 60, examples=examples)
