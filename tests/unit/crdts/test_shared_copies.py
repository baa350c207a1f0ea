"""A copy shares the clock and the totals of its original, and still neither sees the changes of the other."""

import pytest

from crdts import GCounter, ORSet, PNCounter, Text, VersionVector
from crdts.causality.packed_dots import NO_REPLICAS, Copying, Join, ReplicaTable

CHANGES = {
    GCounter: GCounter.increment,
    PNCounter: PNCounter.decrement,
    ORSet: lambda names: names.add(names.replica_id),
    Text: lambda text: text.insert(0, text.replica_id),
}


@pytest.mark.parametrize("changes_copy", [True, False])
@pytest.mark.parametrize("kind", CHANGES)
def test_a_copy_and_its_original_are_independent(kind, changes_copy):
    change, original, peer = CHANGES[kind], kind("a"), kind("b")
    change(original)
    original.apply(change(peer))
    copy = original.copy()
    before = copy.to_bytes()
    changed, kept = (copy, original) if changes_copy else (original, copy)
    changed.apply(change(peer))
    changed.apply(change(kind("c")))
    changed.clear()
    assert kept.to_bytes() == before
    kept.apply(change(kind("d")))
    kept.merge(changed)
    changed.merge(kept)
    assert (kept.value, kept.version) == (changed.value, changed.version)


def test_a_type_of_a_user_gets_the_same_join_for_a_copy_as_for_a_merge():
    table, version = ReplicaTable("a"), VersionVector({"a": 2, "b": 3})
    table.index("b")
    fast, usual = Copying(ReplicaTable("a"), table, version), Join(ReplicaTable("a"), VersionVector(), table, version)
    for name in Join.__slots__:
        assert getattr(fast, name) == getattr(usual, name)


def test_the_process_keeps_no_writers_of_a_loaded_counter():
    counter = GCounter("a")
    counter.increment()
    assert GCounter.from_bytes(counter.to_bytes(), "b").value == 1
    assert NO_REPLICAS.replica_ids == [""]
