"""An `LWWMap` counts its removed keys as it changes. Its length is always that of its value."""

from functools import partial
from typing import Any

import pytest

from crdts import LWWMap, ORMap, VersionVector
from tests.helpers.scale import scaled
from tests.property.choices import Choices, Plan, check_at_random

KINDS = ["write"] * 10 + ["receive"] * 3 + ["merge"] * 3 + ["clear", "tidy", "stabilize"]


def write(choices: Choices, form: LWWMap) -> None:
    """Timestamps go back and forth, so a removal that had lost can win once an assignment replaces only its rival."""
    key, timestamp = choices.pick("xyz"), choices.maybe(range(9))
    _ = form.assign(key, 0, timestamp) if choices.flip() else form.remove(key, timestamp)


def check_length(value: Any) -> None:
    form = value.part("form") if isinstance(value, ORMap) and "form" in value else value
    assert len(form) == len(form.value)


@pytest.mark.parametrize("crdt_type", [LWWMap, ORMap])
@pytest.mark.parametrize("examples", [30, pytest.param(scaled(500), marks=pytest.mark.soak)])
def test_the_length_is_that_of_the_value_after_every_kind_of_change(crdt_type, examples):
    def check(plan: Plan) -> None:
        replicas, operations = [crdt_type(name) for name in "abc"], []
        for replica in replicas:
            replica.listen(operations.append)

        def receive(value: Any, count: int) -> None:
            for operation in operations[:count]:
                if operation.counter > value.version[operation.replica_id]:
                    value.apply(operation)
                    check_length(value)

        for choices in plan.steps:
            kind, value = choices.pick(KINDS), choices.pick(replicas)
            if kind == "write":
                _ = (
                    write(choices, value)
                    if crdt_type is LWWMap
                    else value.update("form", LWWMap, partial(write, choices))
                )
            elif kind == "receive":
                receive(value, choices.between(0, len(operations)))
            elif kind == "merge":
                value.merge(choices.pick(replicas).copy())
            elif kind == "clear":
                value.clear()
            elif kind == "tidy":
                value.tidy(value.version)
            else:
                for replica in replicas:
                    receive(replica, len(operations))
                for replica in replicas:
                    replica.stabilize(VersionVector(value.version.to_dict()))
            for each in (value, value.copy("d"), crdt_type.from_bytes(value.to_bytes(), "e")):
                check_length(each)

    check_at_random(check, 20, 60, examples=examples)
