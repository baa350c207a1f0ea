"""No bytes keep a replica busy for ever. A forged state or operation is refused, or every call on it ends.

`test_crdt_fuzz.py` damages bytes blindly, and the decoder refuses most of the results. The changes here mostly pass the
decoder: they reorder runs, name other parents and clocks, or mix two histories that use the same dots.
"""

import sys
import tracemalloc
from contextlib import contextmanager, suppress
from functools import partial

import msgpack
import pytest

from crdts import RGA, CausalityError, MalformedOperationError, Operation, ORMap, RichText, Text
from crdts.sequences.runs.codec import DELETED, ON_START, RIGHT, UNSETTLED
from crdts.sequences.runs.returning import ByTag
from crdts.sequences.runs.run import COUNTER_STEP, END, START, Run
from crdts.sequences.runs.sequence import RunSequence
from tests.property.choices import check_at_random, note
from tests.property.crdt_subjects import SUBJECTS

LINES_MAX = 300_000
"""Several times as many lines as any check here needs."""


class EndlessError(BaseException):
    """No `except Exception` of the product can catch it."""


@contextmanager
def bounded():
    """Fail if the block runs more than `LINES_MAX` lines. A busy machine does not change their number."""
    left, former = LINES_MAX, sys.gettrace()

    def count(frame, event, argument):
        nonlocal left
        left -= 1
        if not left:
            raise EndlessError
        return count

    sys.settrace(count)
    try:
        yield
    except EndlessError as error:
        raise AssertionError("the call does not end") from error
    finally:
        sys.settrace(former)


def edit(subject, replica, choices):
    try:
        command = subject.commands(choices, replica)
    except KeyError:  # the commands for `Json` expect the shape of their own documents
        return
    with suppress(*subject.refusals):
        getattr(replica, command.method)(*command.args)


def history(subject, steps):
    """Return three replicas that have edited and merged, and their operations."""
    replicas, operations = [subject.crdt_type(name) for name in "abc"], []
    for replica in replicas:
        replica.listen(operations.append)
    for choices in steps:
        replica = choices.pick(replicas)
        edit(subject, replica, choices)
        if choices.flip():
            choices.pick(replicas).merge(replica)
        if not choices.below(8):
            for other in [*replicas, *replicas]:
                replica.merge(other)
                other.merge(replica)
            replica.tidy() if choices.flip() else replica.stabilize(replica.version)
    return replicas, operations


def parts_of(plain):
    """Yield each part of a decoded message as its container and its key."""
    for key, part in plain.items() if isinstance(plain, dict) else enumerate(plain):
        yield plain, key
        if type(part) in (dict, list):
            yield from parts_of(part)


def thawed(plain):
    if isinstance(plain, dict):
        return {key: thawed(part) for key, part in plain.items()}
    return [*map(thawed, plain)] if type(plain) is tuple else plain


def forged(choices, data):
    """Return a message in which a few numbers, flags or neighbours have changed."""
    plain = thawed(msgpack.unpackb(data, strict_map_key=False, use_list=False))
    for _ in range(choices.between(1, 3)):
        parts = [*parts_of(plain)][2:]  # the format and the type stay
        tables = [each[at] for each, at in parts if type(each[at]) is list and {*map(type, each[at])} == {list}]
        if tables and choices.flip():  # such as the runs of a text
            choices.pick(tables).sort(key=lambda _: choices.below(256))
            continue
        container, key = parts[max(choices.below(len(parts)), choices.below(len(parts)))]  # the state comes last
        old = container[key]
        if type(old) is bool:
            container[key] = not old
        elif type(old) is int:
            others = [each[at] for each, at in parts if type(each[at]) is int]
            near = [old + 1, old - 1, old + 3, old - 3, old ^ 8, choices.pick(others), choices.pick([2**31, 2**60])]
            container[key] = min(choices.pick(near), 2**63)
        elif type(old) is list and old:
            taken = old.pop(choices.below(len(old)))
            if choices.below(4):
                old.insert(choices.between(0, len(old)), taken)
    return msgpack.packb(plain)


def first_accepted(decode, choices, data):
    """Return the first forgery of some bytes that is not refused; after some attempts, the bytes themselves."""
    for _ in range(10):
        with suppress(MalformedOperationError):
            changed = forged(choices, data)
            with bounded():
                decoded = decode(changed)
            note(f"forged: {changed.hex()}")
            return decoded
    return decode(data)


def take(replica, call, argument):
    """Merge a state or apply an operation. A refusal must leave the replica as it was."""
    before = replica.to_bytes()
    try:
        call(argument)
    except MalformedOperationError, CausalityError:
        assert replica.to_bytes() == before


def use(subject, replica, choices):
    """Read and edit a replica beside a concurrent writer, and let it collect its garbage."""
    other = replica.copy("f")
    for _ in range(3):
        edit(subject, replica, choices)
        edit(subject, other, choices)
    take(replica, replica.merge, other)
    replica.tidy(replica.stable_version)
    replica.tidy()
    replica.stabilize(replica.version)
    assert repr(replica)


def check_forgeries(subject, plan):
    choices = plan.rest
    replicas, operations = history(subject, plan.steps)
    if choices.flip():  # the same dots now stand for other operations
        others, operations = history(subject, plan.steps[: choices.below(len(plan.steps) + 1)] + [choices] * 5)
    else:
        others = replicas
    state = first_accepted(
        lambda data: subject.crdt_type.from_bytes(data, "d"), choices, choices.pick(others).to_bytes()
    )
    honest = choices.pick(replicas)
    for one, other in ((state.copy(), honest), (honest.copy("e"), state)):
        sent = [each for each in operations if each.counter > one.version[each.replica_id]][:4]
        received = [first_accepted(Operation.from_bytes, choices, each.to_bytes()) for each in sent]
        with bounded():
            for operation in received if choices.flip() else ():
                take(one, one.apply, operation)
            take(one, one.merge, other)
            use(subject, one, choices)


@pytest.mark.parametrize("subject", SUBJECTS.values(), ids=SUBJECTS.keys())
def test_every_call_on_a_forged_state_ends_and_a_refusal_changes_nothing(subject):
    examples = 60 if subject.crdt_type in (RGA, Text, RichText) else 5
    check_at_random(partial(check_forgeries, subject), 4, 16, examples=examples, shrinks=False, seed=1)


def text_state(version, *runs):
    return msgpack.packb((1, "Text", version, False, runs))


def left_child(dot, content, clock, parent):
    """Return a run as `crdts.sequences.runs.codec` writes it."""
    return UNSETTLED, dot, content, clock, parent, 0


def test_a_state_whose_parents_form_a_circle_is_refused():
    state = text_state({"a": 2}, left_child(1, "x", 1, parent=2), left_child(2, "y", 2, parent=1))
    with pytest.raises(MalformedOperationError, match="a parent that is older than its child"):
        Text.from_bytes(state, "b")


def test_a_left_child_behind_its_parent_does_not_keep_an_insertion_busy():
    parent = UNSETTLED | RIGHT | ON_START, 1, "p", 5
    replica = Text.from_bytes(text_state({"a": 2}, parent, left_child(2, "c", 6, parent=1)), "z")
    with bounded():
        replica.apply(Text("b").insert(0, "x"))
    assert sorted(replica.value) == ["c", "p", "x"]


def run_at(counter, clock, left, right, *, hangs_right):
    left, right = (each * COUNTER_STEP if each > 0 else each for each in (left, right))
    start = counter * COUNTER_STEP
    return Run(start, COUNTER_STEP, 1, "x", clock, hangs_right=hangs_right, left_origin=left, right_origin=right)


left, right = partial(run_at, hangs_right=False), partial(run_at, hangs_right=True)

# What joins of forged states can leave behind, each with an insertion that walks through it.
TANGLES = {
    "a circle of left children": lambda: ([left(1, 5, START, 2), left(2, 5, START, 1)], right(9, 2, START, END)),
    "a circle of right children": lambda: (
        [right(2, 5, 3, 1), right(3, 5, 2, 1), right(1, 1, START, END)],
        left(9, 2, START, 1),
    ),
    "a right child before its parent": lambda: (
        [right(3, 6, 2, 1), left(2, 5, START, 1), right(1, 1, START, END)],
        left(9, 2, START, 1),
    ),
}


@pytest.mark.parametrize("tangle", TANGLES.values(), ids=TANGLES.keys())
def test_an_insertion_finds_a_place_in_any_tree(tangle):
    runs, inserted = tangle()
    sequence = RunSequence(["a"], runs)
    with bounded():
        sequence.integrate(inserted)
    assert len(sequence) == len(runs) + 1


def test_a_state_opens_whose_tree_contradicts_its_order_after_an_early_tidy():
    state = bytes.fromhex(
        "9501a54f524d617083a1620da16309a1610b81a1630381a16b81a45465787492931a21289b960c1ca1780f0900941c14a178"
        "06960c28a178181400960412a178070900970d15a17800121200991f0901000417001f00970521a2787900161b00960c1ba1"
        "78140900950205011100960c19a1780b0500970d22a2787900151900"
    )
    assert ORMap.from_bytes(state, "z").to_bytes() == state


def test_the_claimed_length_of_deleted_characters_costs_a_tidy_no_memory():
    text = RichText("a")
    text.apply_delta([{"insert": "x", "attributes": {"bold": True}}])
    stable = text.version
    text.insert(0, "yz")
    text.delete(0, 2)
    plain = thawed(msgpack.unpackb(text.to_bytes(), strict_map_key=False, use_list=False))
    [deleted] = [run for run in plain[-1][0] if run[0] & DELETED]
    deleted[2] = 100_000_000
    claiming = RichText.from_bytes(msgpack.packb(plain), "b")
    tracemalloc.start()
    try:
        claiming.tidy(stable)
        assert tracemalloc.get_traced_memory()[1] < 1_000_000
    finally:
        tracemalloc.stop()


def test_the_claimed_length_of_a_returned_run_does_not_keep_an_undo_busy():
    trace = right(1, 1, START, END)
    by_tag = ByTag([trace], ["a"])
    with bounded():
        assert [run for run, *_ in by_tag.overlapping(0, 2**32)] == [trace]
