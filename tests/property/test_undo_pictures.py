"""Partial pictures give the same undos as whole ones. Each story runs with both, also for values with few parts."""

from contextlib import suppress
from decimal import Decimal
from math import inf
from typing import Any

import pytest

from crdts import CrdtError, LWWMap, Operation, ORMap, UndoHistory
from crdts.undo import earlier
from tests.helpers.scale import scaled
from tests.property import crdt_subjects as subjects
from tests.property.choices import Plan, check_at_random
from tests.property.crdt_subjects import Subject, command, one_of, updates
from tests.property.undo_subjects import ALONE

TWINS = ["a", 1, Decimal(1), Decimal("1.0")]
twins = one_of(command("assign", TWINS, range(9), [None, 1, 5, 9]), command("remove", TWINS))

SUBJECTS = {
    **{
        name: subject
        for name, subject in ALONE.items()
        if subject.crdt_type in (*earlier._WITH_PARTS, *earlier._WITH_CELLS)
    },
    **{name: subjects.SUBJECTS[name] for name in ("ORSet of typed values", "ORMap of a map with a text")},
    "ORMap of clashing types": Subject(ORMap, subjects.clashing, None, (*subjects.REFUSALS, TypeError)),
    "LWWMap with twins": Subject(LWWMap, twins, None),
    "ORMap of an LWWMap with twins": Subject(ORMap, updates("k", LWWMap, twins), None),
}
KINDS = ["edit"] * 6 + ["undo"] * 3 + ["redo"] * 2 + ["receive", "receive", "merge", "tidy", "keep"]


def told(subject: Subject, plan: Plan) -> list[Any]:
    """Let three replicas edit, undo and redo. Return each operation, and the state after each step."""
    replicas = [subject.crdt_type(name) for name in "abc"]
    operations: list[Operation] = []
    for replica in replicas:
        replica.listen(operations.append)
    histories, seen, kept = list(map(UndoHistory, replicas)), [], []
    for choices in plan.steps:
        kind, index = choices.pick(KINDS), choices.pick([0, 0, 1, 2])
        value, history = replicas[index], histories[index]
        if kind == "edit":
            with history.step():
                for _ in range(choices.between(1, 4)):
                    with suppress(*subject.refusals):
                        subject.commands(choices, value)(value)
        elif kind == "receive":
            for operation in operations:
                if operation.counter > value.version[operation.replica_id]:
                    value.apply(operation)
        elif kind == "merge":
            value.merge(choices.pick(replicas).copy())
        elif kind == "tidy":
            value.tidy()
        elif kind == "keep":  # a reader's copy shares parts too, and must never change
            kept.append((value.copy(), value.to_bytes()))
        else:
            with suppress(CrdtError):  # the step has changed a part that has no undo
                getattr(history, kind)()
        seen.append((kind, len(operations), value.to_bytes(), history.can_undo, history.can_redo))
    assert all(copy == subject.crdt_type.from_bytes(state, "z") for copy, state in kept)
    return [*seen, *map(Operation.to_bytes, operations)]


@pytest.mark.parametrize("subject", SUBJECTS.values(), ids=SUBJECTS)
@pytest.mark.parametrize("examples", [10, pytest.param(scaled(200), marks=pytest.mark.soak)])
def test_partial_and_whole_pictures_make_the_same_operations(subject, examples, monkeypatch):
    def check(plan: Plan) -> None:
        stories = []
        for many_parts in (0, inf):
            monkeypatch.setattr(earlier, "MANY_PARTS", many_parts)
            stories.append(told(subject, Plan(*plan._arguments)))
        assert stories[0] == stories[1]

    check_at_random(check, 10, 50, examples=examples)
