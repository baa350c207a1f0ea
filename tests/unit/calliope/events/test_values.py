"""An event is read again with equal values and types, or it is rejected before writing, with the field and value."""

# ruff: noqa: UP037 - programs write their types in these forms too

from collections import OrderedDict, defaultdict
from dataclasses import dataclass
from datetime import UTC, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import IntEnum, StrEnum
from typing import Any, Literal
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest

from calliope import EventEncodingError, Journal, UntypedEvent
from calliope.events.payload import checked_encoder, current_decoder
from calliope.events.values.changes import first_change
from calliope.events.values.proofs import proof_for, small_proof_for
from calliope.limits import PAYLOAD_BYTES_MAX

BERLIN = ZoneInfo("Europe/Berlin")


class Mood(StrEnum):
    HAPPY = "happy"


class Size(IntEnum):
    LARGE = 3


@dataclass(frozen=True)
class Line:
    sku: str
    count: int = 1


class Card(pydantic.BaseModel):
    number: str


class Voucher(pydantic.BaseModel):
    number: str


class Paid(pydantic.BaseModel):
    by: Card | Voucher


def event_with(field_type: Any, value: Any) -> Any:
    event_class = dataclass(type("Event", (), {"__annotations__": {"x": field_type}, "__module__": __name__}))
    return event_class(value)


def read_back(event: Any) -> Any:
    payload = checked_encoder(type(event), PAYLOAD_BYTES_MAX)(event)
    return current_decoder(type(event)).one(payload)


@pytest.mark.parametrize(
    ("field_type", "value"),
    [
        (Any, {"count": 1, "prices": [1.5, None], 3: b"x"}),
        (dict, {1: {"a": [1, 2]}}),
        (list, [1, "a", True]),
        (dict[int, float], {1: 2.5, 3: float("nan")}),
        (float, float("nan")),
        (Any, {"measured": float("nan")}),
        (Decimal, Decimal("NaN")),
        (Decimal, Decimal("sNaN")),
        (tuple[Decimal, int], (Decimal("sNaN"), 1)),
        (Any, {(1, 2): "Ada"}),
        (dict[tuple[int, int], str], {(1, 2): "Ada"}),
        (Any, datetime(2026, 7, 1, tzinfo=UTC)),
        (list[Line], [Line("tea", 2)]),
        (Line | None, Line("tea")),
    ],
    ids=repr,
)
def test_a_value_reads_back_with_its_types(field_type, value):
    read = read_back(event_with(field_type, value)).x
    assert (repr(read), type(read)) == (repr(value), type(value))


@pytest.mark.parametrize(
    ("field_type", "value", "reason"),
    [
        (dict[str, Any], {"fee": Decimal("1.50")}, r"x\['fee'\] is Decimal\('1.50'\): it would read back as '1.50'"),
        (Any, [UUID(int=1)], r"x\[0\] is UUID\(.*\): it would read back as '0000"),
        (Any | UUID, UUID(int=1), r"x is UUID\(.*\): it would read back as '0000"),
        (list, [(1, 2)], r"x\[0\] is \(1, 2\): it would read back as \[1, 2\]"),
        (Any, {"line": Line("tea")}, r"x\['line'\] is Line\(.*\): it would read back as \{'sku': 'tea', 'count': 1\}"),
        (Any, {1, 2}, r"x is \{1, 2\}: it would read back as \[1, 2\]"),
        (Any, {UUID(int=1): 1}, r"x key is UUID\(.*\): it would read back as"),
        (Any, datetime(2026, 7, 1, 0, 30), r"x is datetime.*: it would read back as '2026-07-01T00:30:00'"),
        (datetime, datetime(1880, 1, 1, tzinfo=BERLIN), r"x is datetime.*: it would read back as"),  # +00:53:28
        (time, time(12, tzinfo=BERLIN), r"x is .*time\(12, 0, tzinfo=.*\): it would read back as .*time\(12, 0\)"),
        (str, Mood.HAPPY, r"x is <Mood.HAPPY: 'happy'>: it would read back as 'happy'"),
        (int, Size.LARGE, r"x is <Size.LARGE: 3>: it would read back as 3"),
        (Decimal, 5, r"x is 5: it would read back as Decimal\('5'\)"),
        (float, 2**60 + 1, r"x is 1152921504606846977: it would read back as 1.15"),
        (dict[str, int], OrderedDict(a=1), r"x is OrderedDict\(.*\): it would read back as \{'a': 1\}"),
        (dict[str, int], defaultdict(int, a=1), r"x is defaultdict\(.*\): it would read back as \{'a': 1\}"),
        (dict[str, Any], {"at": [object]}, r".*unsupported \(x\['at'\]\[0\] is <class 'object'>\)"),
        (int, "many", r"Expected `int`, got `str` - at `\$\.x` \(x is 'many'\)"),
    ],
    ids=repr,
)
def test_any_other_value_is_rejected_by_field_and_value(field_type, value, reason):
    with pytest.raises(EventEncodingError, match=f"cannot be stored: {reason}"):
        read_back(event_with(field_type, value))


def test_an_int_is_a_float_where_a_float_is_declared():
    assert repr(read_back(event_with(float, 21)).x) == "21.0"


def test_a_model_that_would_read_back_as_another_one_of_a_union_is_rejected():
    assert read_back(Paid(by=Card(number="1"))) == Paid(by=Card(number="1"))
    with pytest.raises(EventEncodingError, match=r"by is Voucher\(number='1'\): it would read back as Card"):
        read_back(Paid(by=Voucher(number="1")))


@pytest.mark.parametrize("zone", [BERLIN, timezone(timedelta(hours=2))])
def test_a_time_keeps_its_utc_offset(zone):
    half_past_midnight = datetime(2026, 7, 1, 0, 30, tzinfo=zone)
    for field_type, value in (
        (datetime, half_past_midnight),
        (Any, half_past_midnight),
        (list[datetime | None], [None, half_past_midnight]),
        (dict | None, {1: half_past_midnight}),
    ):
        read = read_back(event_with(field_type, value)).x
        read = read if isinstance(read, datetime) else read[1]
        assert read.isoformat() == "2026-07-01T00:30:00+02:00"


def test_both_times_of_the_hour_that_comes_twice_stay_apart():
    times = [datetime(2026, 10, 25, 2, 30, tzinfo=BERLIN, fold=fold) for fold in (0, 1)]
    read = read_back(event_with(list[datetime], times)).x
    assert [time.isoformat()[-6:] for time in read] == ["+02:00", "+01:00"]


def test_a_time_of_an_earlier_release_reads_back_as_the_instant_that_it_is():
    event_class = type(event_with(datetime, None))
    stored = bytes.fromhex("81a178d6ff6a444368")  # {"x": the msgpack timestamp of 2026-06-30 22:30:00 UTC}
    assert current_decoder(event_class).one(stored).x == datetime(2026, 6, 30, 22, 30, tzinfo=UTC)


def test_classes_of_plain_fields_are_proved_by_their_types_alone():
    proves = proof_for(type(event_with(dict[str, list[Line]] | None, None)))
    assert proves(event_with(dict[str, list[Line]] | None, None)) is False, "an event of another class"
    event_class = type(event_with(dict[str, list[Line]], {}))
    proves = proof_for(event_class)
    assert proves(event_class({"a": [Line("tea")]}))
    assert not proves(event_class({"a": [Line("tea", count=True)]}))
    assert not proves(event_class({Mood.HAPPY: [Line("tea")]}))


VALUES = [
    *(None, True, 1, 2**53, 2**53 + 1, -(2**53) - 1, 1.0, "happy", "sad", Mood.HAPPY, 3, Size.LARGE, Line("tea")),
    *([], ["happy"], [[1, {"a": [None]}]], [[{"a": (1,)}]], [{Mood.HAPPY: 1}], {"a": [1]}, {"a": [Mood.HAPPY]}),
    *((), (1,), (1, "happy"), (True, "happy"), (1, Mood.HAPPY), (1, "happy", 2), [1, "happy"]),
    *({"happy"}, {Mood.HAPPY}, frozenset({"happy"}), frozenset({Mood.HAPPY}), datetime(2026, 7, 1, tzinfo=BERLIN)),
]


@pytest.mark.parametrize(
    "field_type",
    [
        float,
        Literal["happy", "sad"],
        Literal[1, 3],
        set[str],
        frozenset[str],
        tuple[int, str],
        list[Any],
        dict[str, Any],
        datetime | Line | None,
    ],
    ids=repr,
)
def test_every_proved_value_is_read_unchanged(field_type):
    event_class = type(event_with(field_type, None))
    proved = list(filter(proof_for(event_class), map(event_class, VALUES)))
    assert proved
    is_small = small_proof_for(event_class)
    assert is_small is None or all(map(proof_for(event_class), filter(is_small, map(event_class, VALUES))))
    for event in proved:
        assert first_change(event, current_decoder(event_class).one(msgspec.msgpack.encode(event))) is None


def test_a_field_may_have_the_name_of_a_keyword():
    transfer = msgspec.defstruct("Transfer", [("from", str), ("größe", int)])
    assert proof_for(transfer)(transfer("Ada", 1))
    assert not proof_for(transfer)(transfer(Mood.HAPPY, 1))


@pytest.mark.parametrize("change", [lambda x: x + "!", Mood], ids=["another value", "another type"])
def test_an_event_that_its_class_changes_while_it_is_decoded_is_rejected(change):
    @dataclass
    class Inner:
        x: str

        def __post_init__(self) -> None:
            self.x = change(self.x)

    inner = Inner("happy")
    inner.x = "happy"
    with pytest.raises(EventEncodingError, match=r"x\[0\]\.x is 'happy': it would read back as"):
        read_back(event_with(list[Inner], [inner]))


def test_a_class_that_only_checks_its_fields_still_needs_their_exact_types():
    @dataclass
    class Checked:
        x: str

        def __post_init__(self) -> None:
            assert self.x

    assert read_back(Checked("happy")) == Checked("happy")
    with pytest.raises(EventEncodingError, match=r"x is <Mood\.HAPPY"):
        read_back(Checked(Mood.HAPPY))


def test_a_private_field_of_an_attrs_class_is_not_lost():
    @attrs.frozen
    class Counted:
        _count: int = 0

    with pytest.raises(EventEncodingError, match="_count is 1: it would read back as 0"):
        read_back(Counted(1))


def test_a_class_that_contains_itself_is_stored():
    @dataclass
    class Node:
        value: Any
        next: "Node | None" = None

    globals()["Node"] = Node
    try:
        assert read_back(Node(1, Node(2))) == Node(1, Node(2))
    finally:
        del globals()["Node"]


@pytest.mark.anyio
async def test_nothing_is_written_of_a_request_with_a_value_that_would_change():
    async with Journal.open("memory://") as journal:
        stream = journal.event_stream("s", UntypedEvent)
        with pytest.raises(EventEncodingError, match=r"data|fee"):
            await stream.persist([UntypedEvent("x", 1), UntypedEvent("x", {"fee": Decimal(1)})])
        assert await stream.version() == 0


def test_the_stored_form_of_an_offset_is_text_that_any_reader_of_msgpack_understands():
    event = event_with(datetime, datetime(2026, 7, 1, 0, 30, tzinfo=BERLIN))
    payload = checked_encoder(type(event), PAYLOAD_BYTES_MAX)(event)
    assert msgspec.msgpack.decode(payload) == {"x": "2026-07-01t00:30:00.000000000+02:00"}


def test_text_that_looks_like_a_stored_time_is_text_or_rejected():
    text = "2026-07-01t00:30:00.000000000+02:00"
    assert read_back(event_with(str, text)).x == text
    assert read_back(event_with(dict[str, str] | list, {text: text})).x == {text: text}
    with pytest.raises(EventEncodingError, match="it would read back as datetime"):
        read_back(event_with(Any, text))


@pytest.mark.anyio
async def test_an_event_with_objects_as_keys_is_read_as_plain_data() -> None:
    at = datetime(2026, 7, 1, tzinfo=UTC)
    many = {Line("tea", count): [at] for count in range(20)}
    event = event_with(list[dict[Line | tuple[Line, int], list[datetime]]], [many, {(Line("tea"), 1): []}, {}])
    async with Journal.open("memory://") as journal:
        await journal.event_stream("stock", type(event)).persist(event)
        (untyped,) = await journal.event_stream("stock", UntypedEvent).query().run_collect()
    assert [list(each.items()) for each in untyped.data["x"]] == [
        [({"sku": "tea", "count": count}, [at]) for count in range(20)],
        [(({"sku": "tea", "count": 1}, 1), [])],
        [],
    ]
    assert msgspec.convert(untyped.data, type(event)) == event  # as after an upcaster
