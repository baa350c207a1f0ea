"""A short context stands for exactly the whole one, and stays small while members come and go."""

from random import Random

import pytest

from calliope.stores.versioned import Versioned
from crdts import Operation, VersionVector
from replication.keys.states.short_contexts import DEPARTED_MIN, GrowingRows, context_of, new_row, shortened


def next_operation(writer, seen):
    return Operation(writer, seen[writer] + 1, seen.without(writer), "GCounter", "increment", 1)


def named_in(operation, rows, members):
    """Return the logs that a change names, after checking it at receivers with and without a memory."""
    writer = operation.replica_id
    if operation.counter == 1 and (row := new_row(rows, operation, members)):
        rows.setdefault(writer, row)
    observed, metadata = shortened(rows, operation)
    change = Versioned("key", writer, operation.counter, observed, 0, None, (), metadata, ())
    assert context_of(rows, change) == context_of(dict(rows), change) == operation.others
    return observed


def test_a_change_names_few_logs_however_many_members_have_left():
    rows, seen = GrowingRows(), VersionVector()
    for number in range(100):
        members = [f"pod-{number + later}" for later in range(3)]
        for member in members:
            assert len(named_in(next_operation(f"{member}~1", seen), rows, members)) <= DEPARTED_MIN + 2
            seen = seen.increment(f"{member}~1")


@pytest.mark.parametrize("count", [DEPARTED_MIN - 1, DEPARTED_MIN])
def test_only_many_former_members_give_a_key_a_row(count):
    former = {f"pod-{number}~1": 1 for number in range(count)}
    operation = next_operation("a~1", VersionVector(former | {"b~1": 1}))
    assert new_row({}, operation, {"a", "b"}) == ((1, former) if count == DEPARTED_MIN else None)
    assert new_row({}, operation) is None


@pytest.mark.parametrize("seed", range(3))
def test_wrong_members_old_copies_and_forgotten_logs_change_no_context(seed):
    random, rows, versions = Random(seed), GrowingRows(), [VersionVector()]
    for step in range(400):
        writer, other = [f"pod-{random.randint(0, step // 8)}~{random.randrange(2)}" for _ in range(2)]
        seen = random.choice([versions[-1], versions[-1], versions[-1].without(other), random.choice(versions)])
        named_in(next_operation(writer, seen), rows, members=())
        versions.append(versions[-1].increment(writer))
    assert rows
