"""Scripts of stories in which a type once failed. `check_convergence` found them."""

import pytest

from crdts.causality.version_vector import VersionVector
from crdts.flags import DWFlag
from crdts.maps.lww_map import LWWMap
from crdts.maps.or_map import ORMap
from crdts.sequences.rga import RGA
from crdts.sequences.text import Text
from crdts.sets import GSet, ORSet, RWSet, TwoPhaseSet
from crdts.testing import Cluster, Command
from tests.property.crdt_subjects import SUBJECTS


def first(count):
    return 0


def cluster_of(crdt_type):
    return Cluster(crdt_type, specification=SUBJECTS[crdt_type.__name__].specification)


@pytest.mark.parametrize("crdt_type", [GSet, TwoPhaseSet, ORSet, RWSet])
def test_a_state_with_stable_additions_merges_with_one_in_which_they_are_not_stable(crdt_type):
    cluster = cluster_of(crdt_type)
    a, b, c = cluster.members
    for member in (a, b, c):
        cluster.issue(member, Command("add", ("x",)))
        cluster.issue(member, Command("add", ("y",)))
    for member in (a, b):
        for issued in cluster.issued[:4]:
            if issued in cluster.deliverable(member):
                cluster.deliver(member, issued)
    cluster.catch_up(c, first)
    cluster.catch_up(a, first)
    cluster.stabilize(a)
    assert a.replica.stable_version == {"a": 2, "b": 2}
    cluster.issue(b, Command("add", ("x",)))
    cluster.join(b, c)
    cluster.join(b, a)
    cluster.join(a, b)


def test_a_settled_list_merges_with_one_that_lacks_concurrent_insertions():
    cluster = cluster_of(RGA)
    a, b, c = cluster.members
    cluster.issue(c, Command("append", ("c1",)))
    cluster.issue(a, Command("insert", (0, "a1")))
    for member in (a, b):
        cluster.deliver(member, cluster.issued[0])
    cluster.stabilize(a)
    assert a.replica.stable_version == {"c": 1}
    cluster.join(b, a)
    cluster.join(a, b)
    cluster.join(c, a)


def test_elements_inserted_concurrently_to_a_clear_stay_in_order():
    cluster = cluster_of(Text)
    a, b, _ = cluster.members
    cluster.issue(a, Command("insert", (0, "-")))
    cluster.deliver(b, cluster.issued[0])
    cluster.issue(b, Command("insert", (0, "1")))
    cluster.issue(b, Command("insert", (2, "2")))
    cluster.issue(a, Command("clear"))
    cluster.merge(a, b)
    assert a.replica.value == "12"


def test_writes_to_an_lww_map_continue_from_the_timestamp_of_a_removal_until_it_is_stable():
    cluster = cluster_of(LWWMap)
    a, b, c = cluster.members
    cluster.issue(a, Command("remove", ("k", 7)))
    cluster.catch_up(b, first)
    cluster.catch_up(c, first)
    cluster.stabilize(b)
    cluster.issue(b, Command("assign", ("k", "settled")))
    cluster.issue(c, Command("assign", ("k", "not yet")))
    cluster.merge(a, b)
    assert a.replica.value == {"k": "settled"}
    cluster.merge(a, c)
    assert a.replica.value == {"k": "not yet"}


def test_text_typed_backwards_stays_together_when_the_text_before_it_is_forgotten_meanwhile():
    cluster = cluster_of(Text)
    a, b, c = cluster.members
    cluster.issue(b, Command("insert", (0, "-.")))
    cluster.issue(b, Command("delete", (0, 1)))
    cluster.catch_up(a, first)
    cluster.catch_up(c, first)
    cluster.issue(b, Command("insert", (0, "y")))
    cluster.stabilize(b)
    cluster.issue(a, Command("insert", (0, "A")))
    cluster.issue(b, Command("insert", (0, "x")))
    cluster.merge(b, a)
    assert b.replica.value == "Axy."


@pytest.mark.parametrize("by_merge", [False, True])
def test_tidying_leaves_text_behind_a_settled_sibling_in_its_place(by_merge):
    cluster = cluster_of(Text)
    a, b, c = cluster.members
    cluster.issue(a, Command("insert", (0, "A")))
    cluster.issue(b, Command("insert", (0, "B")))
    cluster.issue(c, Command("insert", (0, "-C")))
    cluster.issue(c, Command("delete", (0, 1)))
    for member in (b, c):
        cluster.catch_up(member, first)
    cluster.catch_up(a, first)
    cluster.stabilize(a, VersionVector({"b": 1}))
    cluster.tidy(b)
    if by_merge:
        cluster.issue(a, Command("insert", (3, "!")))  # else `merge` would copy the state
        cluster.merge(a, b)
    cluster.catch_up(a, first)
    assert a.replica.value.startswith("CBA")


def test_tidying_leaves_text_in_its_place_whose_parent_only_one_replica_has_forgotten():
    cluster = cluster_of(Text)
    a, b, c = cluster.members
    cluster.issue(b, Command("insert", (0, "A-")))
    cluster.catch_up(a, first)
    cluster.issue(a, Command("insert", (2, "B")))
    cluster.issue(b, Command("delete", (1, 1)))
    cluster.issue(b, Command("insert", (0, "+")))
    cluster.issue(b, Command("delete", (0, 1)))
    for member in (a, b, c):
        cluster.catch_up(member, first)
    cluster.stabilize(a, VersionVector({"b": 2}))
    cluster.tidy(b)
    cluster.catch_up(a, first)
    assert a.replica.value == "AB"


@pytest.mark.parametrize("by_merge", [False, True])
def test_tidying_leaves_the_child_of_a_forgotten_element_behind_its_settled_sibling(by_merge):
    cluster = cluster_of(Text)
    a, b, c = cluster.members
    cluster.issue(b, Command("insert", (0, "-")))
    cluster.catch_up(c, first)
    cluster.issue(c, Command("insert", (1, "A")))
    cluster.issue(c, Command("delete", (0, 1)))
    cluster.issue(b, Command("insert", (1, "B")))
    for member in (a, b, c):
        cluster.catch_up(member, first)
    cluster.stabilize(c, VersionVector({"b": 1, "c": 1}))
    cluster.tidy(a)
    if by_merge:
        cluster.issue(c, Command("insert", (2, "!")))  # else `merge` would copy the state
        cluster.merge(c, a)
    cluster.catch_up(c, first)
    assert c.replica.value.replace("!", "") == a.replica.value == "AB"


@pytest.mark.parametrize(
    ("crdt_type", "remove", "add"),
    [
        (RWSet, lambda value: value.remove(1), lambda value: value.add(1)),
        (DWFlag, DWFlag.disable, DWFlag.enable),
        (LWWMap, lambda value: (value.assign(1, "old"), value.remove(1)), lambda value: value.assign(1, "new")),
    ],
)
def test_a_stable_removal_still_beats_a_concurrent_change_after_a_merge(crdt_type, remove, add):
    """The replica that removed has not seen the change, so for it the removal is not settled."""
    a, b, c = (ORMap(name) for name in "abc")
    removal = a.update("k", crdt_type, remove)
    b.update("k", crdt_type, add)
    b.apply(removal)
    b.apply(a.update("folded", GSet, lambda value: value.add(1)))
    c.merge(b)
    b.stabilize(a.version)
    a.remove("other")
    for one, other in ((a, b), (b, a)):
        merged = one.copy()
        merged.merge(other)
        assert merged.value == c.value
        assert not merged.value["k"]
