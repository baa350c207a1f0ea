"""Damaged bytes are rejected as malformed, change nothing, and cost no more than their length justifies."""

import math
import sys
import tracemalloc

import msgpack
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from crdts.causality.operation import Operation
from crdts.causality.version_vector import VersionVector
from crdts.errors import CausalityError, MalformedOperationError
from crdts.sequences.text import Text
from crdts.testing import Cluster
from crdts.testing.rendering import rendered
from tests.property.choices import check_at_random, note, plans
from tests.property.crdt_subjects import SUBJECTS
from tests.property.crdt_walks import ChosenSteps

subjects = pytest.mark.parametrize("subject", SUBJECTS.values(), ids=SUBJECTS.keys())
TYPES = {subject.crdt_type.__name__: subject.crdt_type for subject in SUBJECTS.values()}
types = pytest.mark.parametrize("crdt_type", TYPES.values(), ids=TYPES.keys())
patiently = settings(max_examples=30, deadline=None, suppress_health_check=list(HealthCheck))
sparingly = settings(patiently, max_examples=12)

# Values that may trip a decoder; each can replace any part of a valid message.
NASTY = [
    None, True, False, 0, 1, -1, 7, 2**31, 2**32, 2**63 - 1, 2**63, 2**64 - 1, -(2**63),
    0.0, -0.0, 1.5, math.inf, -math.inf, math.nan, "", "a", "x" * 300, "\x00", b"", b"\xff" * 20,
    [], [[]], {}, {"a": 1}, {"a": -1}, {1: {2: 3}}, {None: None}, [1, 2, 3], ["add", "x"], {"": 0}, {(): ()},
    msgpack.ExtType(5, b"x"), msgpack.Timestamp(1),
]  # fmt: skip


def deep(value, depth):
    for _ in range(depth):
        value = [value]
    return value


NASTY += [deep("x", 31), deep("x", 33), deep("x", 400)]


def damaged(choices, data):
    """Return the bytes with a few changes, mostly small, to the bytes themselves or to the decoded values."""
    change = choices.pick([damaged_message, damaged_message, damaged_message, damaged_bytes])
    for _ in range(choices.pick([1, 1, 2, 3])):
        data = change(choices, data)
    note(f"damaged: {data!r}")
    return data


def damaged_bytes(choices, data):
    at = choices.between(0, len(data))
    return data[:at] + choices.data(choices.between(0, 4)) + data[at + choices.between(0, 4) :]


def damaged_message(choices, data):
    try:
        plain = msgpack.unpackb(data, strict_map_key=False, use_list=False)
        return msgpack.packb(changed(choices, plain))
    except ValueError, TypeError, OverflowError:  # it was damaged too much already
        return damaged_bytes(choices, data)


def changed(choices, plain):
    """Return a plain value with one part replaced, dropped, doubled or swapped with another part."""
    items = list(plain.items()) if isinstance(plain, dict) else plain
    if not isinstance(items, list | tuple) or not items:
        return choices.pick(choices.pick([similar(plain), similar(plain), NASTY]))
    items = list(items)
    other, at = sorted(choices.below(len(items)) for _ in "12")  # what matters comes last in a message
    how = choices.pick(["inside"] * 7 + ["drop", "double", "swap", "replace"])
    if how == "inside":
        items[at] = changed(choices, items[at])
    elif how == "drop":
        del items[at]
    elif how == "double":
        items.insert(other, items[at])
    elif how == "swap":
        items[at], items[other] = items[other], items[at]
    else:
        items[at] = choices.pick(NASTY)
    return dict(items) if isinstance(plain, dict) else tuple(items)


def similar(plain):
    """Return values of the same type that could be accepted."""
    if isinstance(plain, int):
        nearby = [plain + 1, plain - 1, plain + 2, -plain, 0, 1, 2, 3, plain << 20, plain << 32, 2**62, 2**63 - 1]
        return [each for each in nearby if each < 2**64]
    if isinstance(plain, str):
        return ["a", "b", "c", "z", "x", "y", "add", "remove", "clear", "insert", "ORSet", "Text", ""]
    return NASTY


def honest(subject, plan):
    """Return a cluster of three replicas after a few valid commands, some of which were delivered."""
    cluster = Cluster(subject.crdt_type, refusals=subject.refusals)
    for choices in plan.steps:
        steps = ChosenSteps(cluster, subject.commands, choices)
        steps.issue()
        choices.pick([steps.catch_up, steps.merge, steps.stabilize])()
    note(str(cluster.story))
    return cluster


def expect_usable(replica):
    """Check that an accepted state works: it can be read, written, copied, stabilised and merged."""
    kept = type(replica).from_bytes(replica.to_bytes(), replica.replica_id)
    assert kept == replica
    assert rendered(kept.value) == rendered(replica.value) == rendered(replica.copy("z").value)
    assert repr(replica)
    kept.stabilize(kept.version)
    assert rendered(kept.value) == rendered(replica.value)
    replica.merge(kept)
    assert rendered(kept.value) == rendered(replica.value)


def check_damaged_operation(cluster, choices):
    if not cluster.issued:
        return
    sent = choices.pick(cluster.issued).operation.to_bytes()
    try:
        operation = Operation.from_bytes(damaged(choices, sent))
    except MalformedOperationError:
        return
    assert Operation.from_bytes(operation.to_bytes()) == operation
    replica = choices.pick(cluster.members).replica
    before = replica.copy()
    try:
        assert replica.apply(operation) in (True, False)
    except MalformedOperationError, CausalityError:
        assert replica == before
        assert rendered(replica.value) == rendered(before.value)
    expect_usable(replica)


def check_damaged_state(cluster, choices):
    honest_replica = choices.pick(cluster.members).replica
    try:
        replica = type(honest_replica).from_bytes(damaged(choices, honest_replica.to_bytes()), "z")
    except MalformedOperationError:
        return
    expect_usable(replica)
    for one, other in ((replica.copy(), honest_replica.copy()), (honest_replica.copy(), replica.copy())):
        before = one.copy()
        try:
            one.merge(other)
        except CausalityError:
            assert one == before
        assert isinstance(rendered(one.value), str)


@subjects
@patiently
@given(plan=plans(1, 8))
def test_damaged_operations_are_rejected_and_change_nothing(subject, plan):
    check_damaged_operation(honest(subject, plan), plan.rest)


@subjects
@patiently
@given(plan=plans(1, 8))
def test_damaged_states_are_rejected_or_usable(subject, plan):
    check_damaged_state(honest(subject, plan), plan.rest)


@subjects
@pytest.mark.soak
@pytest.mark.release_check(sample=4)
def test_thousands_of_damaged_operations_and_states_are_rejected_or_usable(subject):
    def check(plan):
        cluster = honest(subject, plan)
        check_damaged_state(cluster, plan.rest)
        check_damaged_operation(cluster, plan.rest)  # the last check, because it changes a replica

    check_at_random(check, 1, 8, examples=700)


@types
@patiently
@given(data=st.binary(max_size=60))
def test_random_bytes_are_rejected(crdt_type, data):
    for decode in (Operation.from_bytes, lambda each: crdt_type.from_bytes(each, "z")):
        with pytest.raises(MalformedOperationError):
            decode(data)


def test_an_insertion_that_denies_having_seen_its_parent_does_not_damage_the_state():
    a, b, c = Text("a"), Text("b"), Text("c")
    for operation in [b.insert(0, "z"), b.insert(0, "y")]:
        a.apply(operation)
        c.apply(operation)
    c.apply(a.insert(0, "1"))
    real = a.insert(0, "2")
    assert c.apply(Operation("a", 2, VersionVector(), "Text", "insert", real.argument))
    expect_usable(c)


# Headers that claim more than their bytes hold, and values that are expensive to build or traverse.
BOMBS = {
    "an array of four billion items": b"\xdd\xff\xff\xff\xff",
    "a map of four billion items": b"\xdf\xff\xff\xff\xff",
    "a string of four gigabytes": b"\xdb\xff\xff\xff\xff",
    "bytes of four gigabytes": b"\xc6\xff\xff\xff\xff",
    "an extension of four gigabytes": b"\xc9\xff\xff\xff\xff\x05",
    "arrays in arrays": b"\x91" * 10_000,
    "maps in maps": b"\x81\x01" * 5_000,
    "maps as keys of maps": b"\x81" * 10_000,
    "long arrays in long arrays": b"\xdd\x7f\xff\xff\xff" * 2_000,
    "nothing": b"",
    "nils": b"\xc0" * 10_000,
    "an array of nils": b"\xdd\x00\x00\x27\x10" + b"\xc0" * 10_000,
    "an array of empty maps": b"\xdd\x00\x00\x27\x10" + b"\x80" * 10_000,
    "a map of one key, many times": b"\xdf\x00\x00\x13\x88" + b"\x01\xc0" * 5_000,
}
BYTES_A_BYTE = 100  # a list item takes 8 bytes, an empty dictionary 64, each from one byte
BYTES_AT_LEAST = 200_000  # the frames of a traceback, as deep as plain values may be nested
CALLS_A_BYTE = 10
CALLS_AT_LEAST = 2_000


def peak_memory(decode, data):
    tracemalloc.start()
    try:
        decode(data)
    except MalformedOperationError, CausalityError:
        pass
    finally:
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
    return peak


def count_calls(decode, data):
    """Return how many functions are called. A busy machine changes the time that they take, but not their number."""
    count = 0

    def note(frame, event, argument):
        nonlocal count
        count += event in ("call", "c_call")

    sys.setprofile(note)
    try:
        decode(data)
    except MalformedOperationError, CausalityError:
        pass
    finally:
        sys.setprofile(None)
    return count


def expect_cheap(decode, data):
    assert peak_memory(decode, data) <= BYTES_AT_LEAST + BYTES_A_BYTE * len(data)
    assert count_calls(decode, data) <= CALLS_AT_LEAST + CALLS_A_BYTE * len(data)


@subjects
@sparingly
@given(plan=plans(1, 8))
def test_damage_costs_no_more_than_a_small_multiple_of_its_length(subject, plan):
    cluster, choices = honest(subject, plan), plan.rest
    replica = choices.pick(cluster.members).replica
    expect_cheap(lambda state: subject.crdt_type.from_bytes(state, "z").value, damaged(choices, replica.to_bytes()))
    for issued in cluster.issued[:3]:
        operation = damaged(choices, issued.operation.to_bytes())
        expect_cheap(lambda each: replica.copy("z").apply(Operation.from_bytes(each)), operation)


@types
@pytest.mark.parametrize("bomb", BOMBS.values(), ids=BOMBS.keys())
def test_bombs_cost_no_more_than_a_small_multiple_of_their_length(crdt_type, bomb):
    replica = crdt_type("a")
    operation, state = replica.clear().to_bytes(), replica.to_bytes()

    def apply(data):
        crdt_type("b").apply(Operation.from_bytes(data))

    def load(data):
        crdt_type.from_bytes(data, "b")

    for data in (bomb, operation[:-1] + bomb, state[:-1] + bomb):
        expect_cheap(apply, data)
        expect_cheap(load, data)
