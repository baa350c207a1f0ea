"""`tidy` forgets what is removed, everywhere, and replicas agree whenever it comes."""

from itertools import permutations

import pytest

from crdts import (
    RGA,
    LWWMap,
    MalformedOperationError,
    Operation,
    ORList,
    ORMap,
    PNCounter,
    RWSet,
    Text,
    TwoPhaseSet,
)
from crdts.causality.wire import encode
from crdts.counters import embedded


def sessions(made):
    for number in range(500):
        made.assign(f"session {number}", "here")
        made.remove(f"session {number}")


def cart(made):
    for _ in range(500):
        made.update("milk", PNCounter, lambda count: count.increment())


def inner_sessions(made):
    made.update("berlin", LWWMap, sessions)


def absences(made):
    for number in range(500):
        made.add(number)
        made.remove(number)


def note(made):
    made.insert(0, "buy ")
    for _ in range(500):
        made.insert(4, "milk")
        made.delete(4, 4)


def tasks(made):
    made.append("stay")
    for number in range(500):
        made.insert(0, number)
        made.delete(0)


def queue(made):
    for number in range(300):
        made.append(number)
        if len(made) > 2:
            made.delete(0)


def newest_first(made):
    for number in range(300):
        made.insert(0, number)
        if len(made) > 2:
            made.delete(2)


def last_lines(made):
    for number in range(100, 400):
        made.insert(len(made), f"{number}\n")
        made.delete(0, len(made) - 3)


def inner_queue(made):
    made.update("jobs", RGA, lambda jobs: jobs.append(0))
    for _ in range(300):
        made.update("jobs", RGA, lambda jobs: jobs.append(0))
        made.update("jobs", RGA, lambda jobs: jobs.delete(0))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("crdt_type", "change"),
    [
        (LWWMap, sessions),
        (ORMap, cart),
        (ORMap, inner_sessions),
        (Text, note),
        (RGA, tasks),
        (RGA, queue),
        (RGA, newest_first),
        (Text, last_lines),
        (ORMap, inner_queue),
    ],
)
def test_what_is_removed_leaves_nothing_behind(crdt_type, change):
    made, other = crdt_type("a"), crdt_type("b")
    made.listen(other.apply)
    change(made)
    value, untidy = made.value, made.copy("c")
    assert len(made.to_bytes()) > 1000
    assert not made.is_tidy
    made.tidy()
    assert made.is_tidy
    assert made.tidy() is None
    assert made.value == other.value == value
    assert made == other
    assert max(len(made.to_bytes()), len(other.to_bytes())) < 100
    other.merge(untidy)
    untidy.merge(made)
    assert untidy.value == other.value == value


def test_a_merge_takes_the_total_of_a_counter_that_was_tidied_concurrently():
    tidied = ORMap("a")
    cart(tidied)
    other = tidied.copy("b")
    other.update("tea", PNCounter, PNCounter.increment)
    tidied.tidy()
    for target, source in ((other.copy("c"), tidied), (tidied.copy("d"), other)):
        target.merge(source)
        assert target.value == {"milk": 500, "tea": 1}


def test_only_what_every_replica_has_applied_is_forgotten():
    made = LWWMap("a")
    made.assign("x", 1)
    made.remove("x")
    held = made.version
    made.assign("y", 1)
    made.remove("y")
    assert made.tidy(held).argument == ("x",)
    assert made.tidy(held) is None
    assert made.tidy().argument == ("y",)


def test_as_much_is_forgotten_at_once_as_the_caller_wants():
    made = LWWMap("a")
    sessions(made)
    assert len(made.tidy(most=200).argument) == 200
    assert len(made.tidy().argument) == 300


@pytest.mark.parametrize("change", [queue, newest_first])
@pytest.mark.slow
def test_a_queue_keeps_its_order_while_it_is_tidied_in_small_steps(change):
    made = RGA("a")
    change(made)
    value = made.value
    while not made.is_tidy:
        assert len(made.tidy(most=7).argument) <= 7
        assert made.value == value
    assert len(made.to_bytes()) < 100


def test_tidying_moves_no_element_past_one_that_was_inserted_concurrently():
    ana = RGA("ana")
    ana.append("gone")
    ben, cleo = ana.copy("ben"), ana.copy("cleo")
    for _ in range(5):  # so the next insertion is newer than all of Ben's
        ana.append("filler")
        ana.delete(1)
    ana.append("last")
    ben.delete(0)
    held = ben.version
    for replica in (ana, cleo):
        replica.merge(ben)
    cleo.insert(0, "first")
    cleo.merge(ana)
    assert cleo.value == ["first", "last"]
    ana.tidy(held)
    cleo.merge(ana)
    assert cleo.value == ["first", "last"]


def change_of_a_stranger(crdt_type):
    """Return an operation that has seen nothing of what was removed."""
    stranger = crdt_type("z")
    match stranger:
        case LWWMap():
            return stranger.assign("session 1", "back", timestamp=0)
        case ORMap():
            return stranger.update("milk", PNCounter, lambda count: count.increment())
        case RWSet():
            return stranger.add(7)
        case Text():
            return stranger.insert(0, "now: ")
    raise TypeError(crdt_type)


@pytest.mark.parametrize(
    ("crdt_type", "change", "value"),
    [
        (LWWMap, sessions, {"session 1": "back"}),
        (ORMap, cart, {"milk": 501}),
        (Text, note, "now: buy "),
    ],
)
def test_replicas_agree_if_a_change_comes_that_has_not_seen_what_is_forgotten(crdt_type, change, value):
    made = crdt_type("a")
    change(made)
    early, late = made.copy("b"), made.copy("c")
    tidied, strange = made.tidy(), change_of_a_stranger(crdt_type)
    for replica, operations in ((early, (strange, tidied)), (late, (tidied, strange))):
        for operation in operations:
            replica.apply(operation)
    assert early == late
    assert set(early.value) == set(value) if crdt_type is Text else early.value == value
    merged = made.copy("d")
    merged.merge(early)
    assert merged == early


def test_a_removal_takes_what_it_had_seen_of_a_counter_before_or_after_its_amounts_became_one():
    source = ORMap("a")
    cart(source)
    removal = source.copy("b").remove("milk")
    tidied = source.copy("c").tidy()
    later = source.update("milk", PNCounter, lambda count: count.increment(7))
    for order in permutations((removal, tidied, later)):
        replica = ORMap("d")
        made = ORMap("a")
        made.listen(replica.apply)
        cart(made)
        for operation in order:
            replica.apply(operation)
        assert replica.value == {"milk": 7}


def test_a_removal_on_an_older_copy_leaves_only_what_the_copy_had_not_seen():
    made = ORMap("a")
    cart(made)
    copy = made.copy()
    made.update("milk", PNCounter, lambda count: count.increment(7))
    made.tidy()
    made.adopt([copy.remove("milk")])
    assert made.value == {"milk": 7}


def test_a_counter_is_not_tidied_after_each_change():
    made = ORMap("a")
    cart(made)
    made.tidy()
    made.update("milk", PNCounter, lambda count: count.increment())
    assert made.is_tidy


def test_what_was_removed_from_a_two_phase_set_stays_removed():
    made = TwoPhaseSet("a")
    removal = made.copy("b").remove("x")
    made.add("x")
    made.apply(removal)
    assert made.tidy().argument == ("x",)
    made.add("x")
    assert made.value == set()


def test_a_copy_can_be_tidied_too():
    made = ORMap("a")
    cart(made)
    copy = made.copy()
    operations = [copy.update("milk", PNCounter, lambda count: count.increment()), copy.tidy()]
    made.update("milk", PNCounter, lambda count: count.increment(10))
    other = made.copy("b")
    for operation in made.adopt(operations):
        other.apply(operation)
    assert made.value == other.value == {"milk": 511}
    assert made == other


def test_a_copy_of_a_list_can_be_tidied_too(monkeypatch):
    monkeypatch.setattr(embedded, "APART", 0)
    made = ORList("a")
    made.append(PNCounter, count_to_three)
    copy = made.copy()
    operations = [copy.append(PNCounter, count_to_three)]
    for _ in range(3):
        operations.append(copy.update(1, PNCounter, count_to_three))
    operations.append(copy.tidy())
    made.append(PNCounter, count_to_three)
    other = made.copy("b")
    for operation in made.adopt(operations):
        other.apply(Operation.from_bytes(operation.to_bytes()))
    assert sorted(made.value) == sorted(other.value) == [3, 3, 12]
    made.tidy()
    assert made.is_tidy


def count_to_three(count):
    for _ in range(3):
        count.increment()


@pytest.mark.parametrize(
    ("type_name", "argument"),
    [
        ("LWWMap", None),
        ("LWWMap", []),
        ("LWWMap", [[{"x": 1}]]),
        ("RWSet", "x"),
        ("ORMap", None),
        ("ORMap", [["x", "PNCounter"]]),
        ("ORMap", [["x", "PNCounter", [[0, 1]]]]),
        ("ORMap", [["x", "PNCounter", [[1, "1"]]]]),
        ("ORMap", [["x", "PNCounter", [[1, 1, ""]]]]),
        ("ORMap", [["x", "ORSet", ["y"]]]),
        ("ORMap", [["x", "NoSuchType", ["y"]]]),
        ("GCounter", [1]),
        ("Text", [[1]]),
    ],
)
def test_malformed_operations_change_nothing(type_name, argument):
    types = {each.__name__: each for each in (LWWMap, RWSet, ORMap, PNCounter, Text)}
    target = types.get(type_name, PNCounter)("b")
    with pytest.raises(MalformedOperationError):
        target.apply(Operation.from_bytes(encode([1, "a", 1, {}, type_name, "tidy", argument])))
    assert target == type(target)("b")
