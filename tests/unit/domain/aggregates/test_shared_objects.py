"""An object that a state holds in several places is still one object after a snapshot."""

import json
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypedDict

import attrs
import msgspec
import pydantic
import pytest

from calliope import event, upcast
from calliope.domain import Decider, Repository
from calliope.domain.processes.snapshot import StateForm
from calliope.events.payload import stored_type_of
from calliope.streams.saved_state import OutdatedStateError, decoded_state, encoded_state
from tests.helpers.samples import for_each_sample


@dataclass
class Line:
    count: int = 0


@dataclass
class Order:
    lines: list[Line] = field(default_factory=list)
    by_name: dict[str, Line] = field(default_factory=dict)


@dataclass
class Added:
    name: str


def evolve(order, added):
    if added.name in order.by_name:
        order.by_name[added.name].count += 1
    else:
        order.by_name[added.name] = line = Line(1)
        order.lines.append(line)
    return order


@pytest.mark.anyio
@pytest.mark.parametrize("replica_id", [None, "berlin"])
async def test_a_line_may_be_changed_for_the_first_time_after_a_restart(memory_journal, replica_id):
    folded = []

    def started():
        decider = Decider(Order(), lambda name, _: Added(name), lambda *both: folded.append(1) or evolve(*both))
        return Repository(memory_journal, decider, Added, state_type=Order, snapshot_every=2, replica_id=replica_id)

    orders = started()
    for name in "abcdefgh":
        await orders.execute("order", name)
    orders = started()
    folded.clear()
    await orders.load("order")
    assert len(folded) < 8
    await orders.execute("order", "a")
    assert [line.count for line in (await orders.load("order")).state.lines] == [2, 1, 1, 1, 1, 1, 1, 1]


@dataclass(frozen=True)
class InDataclass:
    first: Line
    second: Line


@attrs.frozen
class InAttrs:
    first: Line
    second: Line


class InStruct(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    first: Line
    second: Line


class InArray(msgspec.Struct, array_like=True):
    first: Line
    second: Line


class InModel(pydantic.BaseModel, frozen=True, extra="allow"):
    first: Line
    second: Line


class InTuple(NamedTuple):
    first: Line
    second: Line


class InDict(TypedDict):
    first: Line
    second: Line


def reloaded(state, state_type):
    form = StateForm(state_type, 1)
    loaded = form.state_in(form.carried(state))
    assert loaded == state
    return loaded


@pytest.mark.parametrize("kind", [InDataclass, InAttrs, InStruct, InArray, InModel])
@pytest.mark.parametrize("is_shared", [True, False])
def test_only_a_shared_object_is_joined(kind, is_shared):
    loaded = reloaded(kind(first=(line := Line()), second=line if is_shared else Line()), kind)
    assert (loaded.first is loaded.second) is is_shared


@pytest.mark.parametrize("state_type", [InDict, dict[str, Line]])
def test_plain_data_is_joined(state_type):
    loaded = reloaded(dict.fromkeys(["first", "second"], Line()), state_type)
    assert loaded["first"] is loaded["second"]


def test_objects_are_joined_in_tuples_and_inside_shared_objects():
    inner = [InTuple(line := Line(), line)]
    one, other, last = reloaded([inner, inner, [InTuple(Line(), line)]], list[list[InTuple]])
    assert one is other
    assert one[0].first is one[0].second is last[0].second is not last[0].first


@dataclass(unsafe_hash=True)
class Seat:
    row: int


def test_a_shared_object_in_a_set_is_refused():
    with pytest.raises(ValueError, match="mutable Seat twice"):
        encoded_state(([seat := Seat(1)], {seat}), 1, tuple[list[Seat], set[Seat]], is_evolved=True)


def test_an_earlier_reader_ignores_the_marks_of_a_class():
    payload = encoded_state(order := evolve(Order(), Added("tea")), 1, is_evolved=True)
    assert msgspec.msgpack.decode(payload[15:], type=Order) == order


class InStrictModel(pydantic.BaseModel, extra="forbid"):
    first: list[int]
    second: list[int]


@pytest.mark.parametrize("state_type", [dict, dict[str, Any], InStrictModel])
def test_an_earlier_reader_overlooks_the_marks_of_an_untyped_dict_and_a_strict_model(state_type):
    plain = {"first": (shared := [1]), "second": shared}
    state = InStrictModel.model_construct(**plain) if state_type is InStrictModel else plain
    payload = encoded_state(state, 2, state_type, is_evolved=True)
    assert list(msgspec.msgpack.decode(payload[15:]).items()) == list(plain.items())
    loaded = dict(decoded_state(payload, state_type, stored_type_of(type(state)), 2))
    assert loaded == plain
    assert loaded["first"] is loaded["second"]


@pytest.mark.slow
@pytest.mark.parametrize("is_shared", [True, False])
def test_a_dict_with_a_32_bit_length_of_its_own_is_loaded(is_shared):
    state = {"first": (inner := [1]), "second": inner if is_shared else [1]} | {str(n): n for n in range(2**16)}
    loaded = reloaded(state, dict[str, Any])
    assert (loaded["first"] is loaded["second"]) is is_shared


@for_each_sample("shared-objects-1.json")
def test_the_stored_sample_is_joined(sample):
    stored = {name: bytes.fromhex(text) for name, text in json.loads(sample.read_text()).items()}
    order = decoded_state(stored["class"], Order, stored_type_of(Order), 1)
    assert order.lines[0] is order.by_name["tea"]
    first, second = decoded_state(stored["list"], list[Line], stored_type_of(list), 1)
    assert first is second
    first, second = decoded_state(stored["dict"], dict, stored_type_of(dict), 1).values()
    assert first is second


@pytest.mark.parametrize(
    ("upcaster", "is_usable"),
    [
        (lambda old: old, True),
        (lambda old: {**old, "lines": []}, False),
        (lambda old: {**old, "lines": [{"count": 7}]}, False),
    ],
)
def test_a_snapshot_is_outdated_if_an_upcaster_has_moved_a_shared_object(upcaster, is_usable):
    @event("Order", version=2)
    @dataclass
    class Later(Order):
        pass

    upcast(Later, from_version=1)(upcaster)
    payload = encoded_state(evolve(Order(), Added("tea")), 1, is_evolved=True)
    if is_usable:
        order = decoded_state(payload, Later, stored_type_of(Order), 1)
        assert order.lines[0] is order.by_name["tea"]
    else:
        with pytest.raises(OutdatedStateError):
            decoded_state(payload, Later, stored_type_of(Order), 1)
