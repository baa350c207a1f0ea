"""Dates, decimals, enums and dataclasses come back with their types, and unknown ones are kept."""

import json
import pickle
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal, localcontext
from enum import Enum, Flag, IntEnum, StrEnum
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdts import RGA, EncodedValue, GCounter, LWWMap, LWWRegister, MVRegister, Operation, ORMap, ORSet, RWSet, storable
from crdts.elements import identify
from crdts.elements.classes import CLASSES
from crdts.elements.typed import named
from replication.http_api.plain_values import as_json, from_json
from tests.data.stored import write_typed_values as sample


@storable
class Mood(Enum):
    GLAD = 1
    BORN = date(2000, 1, 1)


@storable
class Rights(Flag):
    READ = 1
    WRITE = 2


@storable
class Shade(StrEnum):
    RED = "red"


@storable
@dataclass(frozen=True, slots=True)
class Spot:
    x: object
    y: object = None


BERLIN = timezone(timedelta(hours=1))
VALUES = [
    date(2026, 3, 2),
    datetime.fromisoformat("2026-03-02T09:30"),
    datetime(2026, 3, 2, 9, 30, tzinfo=UTC),
    time(9, 30, tzinfo=BERLIN),
    timedelta(seconds=-1),
    Decimal("19.99"),
    Decimal(100),
    Decimal("-Infinity"),
    UUID(int=5),
    Mood.GLAD,
    Mood.BORN,
    Rights.READ | Rights.WRITE,
    Spot(True, (Shade.RED, Spot(frozenset({date(2026, 1, 1)}), b"x"))),
]
WRITERS = {
    ORSet: (lambda crdt, value: crdt.add(value), lambda value: frozenset({value})),
    RWSet: (lambda crdt, value: crdt.add((1, value)), lambda value: frozenset({(1, value)})),
    RGA: (lambda crdt, value: crdt.append(value), lambda value: [value]),
    MVRegister: (lambda crdt, value: crdt.assign(value), lambda value: frozenset({value})),
    LWWRegister: (lambda crdt, value: crdt.assign({"a": [value]}), lambda value: {"a": [value]}),
    LWWMap: (lambda crdt, value: crdt.assign(value, value), lambda value: {value: value}),
    ORMap: (lambda crdt, value: crdt.update(value, GCounter, GCounter.increment), lambda value: {value: 1}),
}


@pytest.mark.parametrize("crdt_type", WRITERS)
def test_values_come_back_with_their_types_from_operations_and_states(crdt_type):
    write, expected = WRITERS[crdt_type]
    for value in VALUES:
        here, there = crdt_type("a"), crdt_type("b")
        there.apply(Operation.from_bytes(write(here, value).to_bytes()))
        for each in (here, there, crdt_type.from_bytes(there.to_bytes(), "c")):
            assert repr(each.value) == repr(expected(value))


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (Decimal("1.50"), Decimal("1.5")),
        (Decimal("-0.00"), Decimal(0)),
        (Decimal("1E+2"), Decimal("100.0")),
        (datetime(2026, 3, 2, 10, tzinfo=BERLIN), datetime(2026, 3, 2, 9, tzinfo=UTC)),
        (Spot(1.0, Decimal("2.0")), Spot(1, Decimal(2))),
        (Shade.RED, "red"),
        (IntEnum("Level", "LOW").LOW, 1),
    ],
)
def test_equal_values_are_one_element(one, other):
    assert identify(one) == identify(other)


def test_the_context_of_decimals_does_not_change_an_element():
    number = Decimal("1.2345678E+50")
    with localcontext(prec=2, capitals=0):
        element = identify(number)
    assert element == identify(number)


def test_lists_and_registers_keep_zeros_offsets_and_storable_text_enums():
    values = [Decimal("1.50"), datetime(2026, 3, 2, 10, tzinfo=BERLIN), Shade.RED]
    items, register = RGA("a"), LWWRegister("a")
    items.extend(values)
    register.assign(values)
    assert repr(items.value) == repr(register.value) == repr(values)


def test_concurrent_keys_that_only_python_calls_equal_are_one():
    form = LWWMap("a")
    form.assign(Decimal(1), "decimal")
    form.apply(LWWMap("b").assign(1, "int"))
    assert form.value == dict(form) == {1: "int"}
    assert [write.value for write in form.writes(Decimal(1))] == ["int", "decimal"]


def test_a_replica_without_the_class_keeps_the_value_and_can_name_it(monkeypatch):
    here = ORSet("a")
    here.update([Spot(1, 2), Spot(3, 4)])
    with monkeypatch.context() as without:
        without.delitem(CLASSES, "Spot")
        there = ORSet.from_bytes(here.to_bytes(), "b")
        assert {type(each) for each in there} == {EncodedValue}
        there.remove(min(there, key=lambda each: each.data))
        passed_on = there.to_bytes()
    assert ORSet.from_bytes(passed_on, "c").value == {Spot(3, 4)}


def test_a_value_gets_the_default_of_a_new_field_and_loses_no_unknown_field():
    register, elements = LWWRegister("a"), ORSet("a")
    older, newer = named("Spot", {"x": 1}), named("Spot", {"x": 1, "y": 2, "z": 3})
    register.assign([older, newer])
    elements.add(older)
    assert register.value == [Spot(1), newer]
    assert elements.value == {Spot(1)}
    elements.remove(Spot(1))
    assert not elements


def test_reading_runs_no_constructor():
    calls = []
    noted = storable(
        make_dataclass("Noted", ["x"], frozen=True, namespace={"__post_init__": lambda _: calls.append(1)})
    )
    register = LWWRegister("a")
    register.assign(noted(1))
    assert register.value.x == 1
    assert calls == [1]


names = st.sampled_from(
    ["date", "timedelta", "decimal", "uuid", "list", "frozenset", "tuple", "Spot", "Rights", "os.system"]
)
contents = st.recursive(
    st.none() | st.integers(-5, 2**63) | st.floats() | st.sampled_from(["x", "sNaN", "2026-03-02", "1E+999999"]),
    lambda inner: st.tuples(inner) | st.fixed_dictionaries({"x": inner}) | st.builds(named, names, inner),
    max_leaves=4,
)


@pytest.mark.slow
@given(st.builds(named, names, contents) | st.builds(EncodedValue, st.binary(max_size=6)))
def test_any_encoded_value_can_be_read_shown_and_removed(value):
    for crdt_type, (write, _) in WRITERS.items():
        crdt = crdt_type("a")
        write(crdt, value)
        json.dumps(as_json(crdt.value), allow_nan=False)
    elements = ORSet("a")
    elements.add(value)
    elements.remove(*elements)
    assert not elements


@pytest.mark.parametrize(
    ("value", "error", "reason"),
    [
        (make_dataclass("Unknown", [], frozen=True)(), TypeError, "Unknown.*@crdts.storable"),
        (Enum("Other", "A").A, TypeError, "Other.*@crdts.storable"),
        (Spot([1]), TypeError, "list cannot be an element"),
        (Decimal("NaN"), ValueError, "NaN"),
        (datetime.min.replace(tzinfo=BERLIN), ValueError, "years 1 to 9999"),
    ],
)
def test_a_value_that_cannot_be_an_element_is_refused(value, error, reason):
    elements = ORSet("a")
    with pytest.raises(error, match=reason):
        elements.update(["milk", value])
    assert not elements.version


def test_the_error_for_a_value_names_lists_and_dictionaries():
    with pytest.raises(TypeError, match="list or dict"):
        LWWRegister("a").assign({1})


def test_only_enums_and_frozen_dataclasses_with_a_free_name_are_storable():
    with pytest.raises(TypeError, match="frozen=True"):
        storable(make_dataclass("Open", [("x", int, field(default=0))]))
    with pytest.raises(ValueError, match=r"'Spot' belongs to .*Spot"):
        storable(Enum("Other", "A"), name="Spot")
    with pytest.raises(ValueError, match="built-in"):
        storable(Enum("date", "A"))
    with pytest.raises(ValueError, match="already storable as 'Spot'"):
        storable(Spot, name="Place")


@pytest.mark.parametrize("is_known", [True, False])
def test_json_names_the_same_element(is_known, monkeypatch):
    elements = ORSet("a")
    elements.update([*VALUES, (1, Spot(2))])
    if not is_known:
        monkeypatch.delitem(CLASSES, "Spot")
    for element in json.loads(json.dumps(as_json(elements.value))):
        elements.remove(from_json(element, tuple))
    assert not elements


def test_json_of_typed_values():
    assert as_json([date(2026, 3, 2), Spot(1, 2)]) == [
        {"typed_value": ["date", "2026-03-02"]},
        {"typed_value": ["Spot", {"x": 1, "y": 2}]},
    ]
    assert from_json({"typed_value": ["Spot", {"y": 2, "x": 1}]}) == Spot(1, 2)
    for wrong in (["date", "soon"], ["date"], [1, 2], "date"):
        with pytest.raises(ValueError, match="typed_value"):
            from_json({"typed_value": wrong})


def test_the_stored_sample_is_read_and_names_the_same_elements():
    stored = json.loads(sample.SAMPLE.read_text())
    for crdt_type, expected in ((LWWRegister, sample.VALUE), (ORSet, set(sample.ELEMENTS))):
        state, replayed = crdt_type.from_bytes(bytes.fromhex(stored[crdt_type.type_name]["state"]), "b"), crdt_type("b")
        for operation in stored[crdt_type.type_name]["operations"]:
            replayed.apply(Operation.from_bytes(bytes.fromhex(operation)))
        assert state.value == replayed.value == expected
    assert all(element in state for element in sample.ELEMENTS)


def test_a_program_that_has_only_unpickled_typed_values_restores_them(monkeypatch):
    days = ORSet("a")
    days.add(date(2026, 3, 2))
    pickled = pickle.dumps(days)
    monkeypatch.setattr(EncodedValue, "_was_created", False)  # as in a new process
    assert pickle.loads(pickled).value == {date(2026, 3, 2)}
