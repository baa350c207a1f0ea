"""The quick ways to accept a value agree with the plain rule: encode, decode, compare, and try offsets if needed."""

from collections import OrderedDict
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, StrEnum
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest

from calliope import EventEncodingError
from calliope.events.payload import checked_encoder, current_decoder
from calliope.events.values.changes import first_change
from calliope.events.values.offsets import times_to_text
from calliope.events.values.proofs import offsets_proof_for, proof_for
from calliope.events.values.sameness import comparison_for
from calliope.limits import NESTING_MAX, PAYLOAD_BYTES_MAX

BERLIN, LONDON = ZoneInfo("Europe/Berlin"), ZoneInfo("Europe/London")
SUMMER = datetime(2026, 7, 1, 0, 30, tzinfo=BERLIN)
TWICE = datetime(2026, 10, 25, 2, 30, tzinfo=BERLIN)


class Mood(StrEnum):
    HAPPY = "happy"


class Colour(Enum):
    RED = 1


class Moment(datetime):
    pass


@dataclass
class Visit:
    colour: Colour = field(default=Colour.RED, kw_only=True)  # msgspec describes it last, and stores it first
    at: datetime


TIMES = [
    *(SUMMER, SUMMER.replace(microsecond=5), SUMMER.astimezone(UTC), SUMMER.replace(tzinfo=None)),
    *(TWICE, TWICE.replace(fold=1), datetime(2026, 1, 1, tzinfo=LONDON), datetime(1880, 1, 1, tzinfo=BERLIN)),
    datetime(999, 1, 1, tzinfo=timezone(-timedelta(hours=3, minutes=30))),
    datetime(2026, 1, 1, tzinfo=timezone(timedelta(hours=1, microseconds=1))),
    Moment(2026, 7, 1, tzinfo=BERLIN),
]
ATOMS = [
    *(None, True, 1, 1.0, float("nan"), "happy", Mood.HAPPY, b"x", Decimal("1.0"), Decimal(1), UUID(int=1)),
    *(date(2026, 7, 1), "2026-07-01t00:30:00.000000000+02:00", *TIMES),
]
VALUES = [
    *ATOMS,
    *([atom] for atom in ATOMS),
    *([SUMMER, atom] for atom in ATOMS),
    *({"a": atom} for atom in ATOMS),
    *({atom: 1} for atom in ATOMS),
    *map(Visit, TIMES),
    *([], (SUMMER,), {SUMMER}, {1}, OrderedDict(a=SUMMER), [Visit(SUMMER)], {"a": [{"b": SUMMER}], "c": (1,)}),
    {TWICE: 1, TWICE.astimezone(timezone(timedelta(hours=2))): 2},  # two keys that are read as one
]
FIELD_TYPES = [
    *(Any, datetime, datetime | None, float, Visit, list[datetime], list[Any], list[float], list[Visit]),
    *(tuple[datetime, ...], set[datetime], dict[str, Any], dict[str, datetime], dict[datetime, int], dict[Any, int]),
]
KINDS = {
    "dataclass": lambda x: make_dataclass("Event", [("x", x)]),
    "post_init": lambda x: make_dataclass("Event", [("x", x)], namespace={"__post_init__": lambda self: None}),
    "attrs": lambda x: attrs.frozen(type("Event", (), {"__annotations__": {"x": x}})),
    "renamed": lambda x: msgspec.defstruct("Event", [("x", x)], rename="upper"),
    "tagged": lambda x: msgspec.defstruct("Event", [("x", x)], tag=True),
    "array": lambda x: msgspec.defstruct("Event", [("x", x)], array_like=True),
    "omitting": lambda x: msgspec.defstruct("Event", [("x", x), ("y", int, 0)], omit_defaults=True),
    "pydantic": lambda x: pydantic.create_model("Event", x=(x, ...)),
}


def by_the_rule(event: Any, decode: Any) -> bytes | None:
    """Return the payload of an event, or None if it must be rejected."""
    kept = (bytes, datetime, date, UUID, Decimal)
    try:
        data = event.model_dump(warnings=False) if isinstance(event, pydantic.BaseModel) else event
        payload = msgspec.msgpack.encode(data)
        if first_change(event, decode(payload)) is not None:
            payload = msgspec.msgpack.encode(times_to_text(msgspec.to_builtins(data, builtin_types=kept)))
        return payload if first_change(event, decode(payload)) is None else None
    except TypeError, ValueError, msgspec.ValidationError:
        return None


def stored(encode: Any, event: Any) -> bytes | None:
    try:
        return encode(event)
    except EventEncodingError:
        return None


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_the_same_values_are_accepted_with_the_same_bytes(kind):
    for field_type in FIELD_TYPES:
        event_class = KINDS[kind](field_type)
        encode, decode = checked_encoder(event_class, PAYLOAD_BYTES_MAX), current_decoder(event_class).one
        events = [getattr(event_class, "model_construct", event_class)(x=value) for value in VALUES]
        expected = [by_the_rule(event, decode) for event in events]
        assert any(expected)
        for event, payload in zip(events, expected, strict=True):
            assert stored(encode, event) == payload, (field_type, event)


@pytest.mark.slow
def test_the_quick_comparison_finds_exactly_the_changes_that_the_slow_one_finds():
    box = KINDS["dataclass"](Any)
    for value in VALUES:
        for read in VALUES:
            is_same = first_change(value, read) is None
            assert comparison_for(type(value))(value, read, 9) == is_same, (value, read)
            assert comparison_for(box)(box(value), box(read), 9) == is_same, (value, read)


@pytest.mark.parametrize("at", [SUMMER, SUMMER.replace(microsecond=5), TWICE.replace(fold=1), SUMMER.replace(year=999)])
def test_the_text_of_a_time_is_its_iso_form_with_nine_digits(at):
    text = at.isoformat(sep="t", timespec="microseconds")
    assert times_to_text(at) == f"{text[:26]}000{text[26:]}"


def test_usual_events_need_no_decoding():
    assert offsets_proof_for(Visit)(Visit(SUMMER))
    assert not proof_for(Visit)(Visit(SUMMER))
    for kind, field_type, value in ("attrs", int, 1), ("dataclass", dict[str, Any], {"at": SUMMER.astimezone(UTC)}):
        event_class = KINDS[kind](field_type)
        assert proof_for(event_class)(event_class(value))


def test_a_class_that_restores_the_time_zone_is_stored_with_a_timestamp():
    @dataclass
    class Local:
        at: datetime

        def __post_init__(self) -> None:
            self.at = self.at.astimezone(BERLIN)

    assert checked_encoder(Local, 100)(Local(SUMMER)) == msgspec.msgpack.encode({"at": SUMMER})


def test_a_field_that_is_not_set_is_left_out_beside_an_offset():
    event_class = msgspec.defstruct("Event", [("at", datetime), ("note", str | msgspec.UnsetType, msgspec.UNSET)])
    payload = checked_encoder(event_class, 100)(event_class(SUMMER))
    assert msgspec.msgpack.decode(payload) == {"at": "2026-07-01t00:30:00.000000000+02:00"}


@pytest.mark.parametrize("kind", ["dataclass", "post_init"])
def test_the_size_limit_counts_the_text_of_an_offset(kind):
    event_class = KINDS[kind](datetime)
    with pytest.raises(EventEncodingError, match="it has 40 bytes, at most 39"):
        checked_encoder(event_class, 39)(event_class(SUMMER))


def test_code_of_an_attrs_class_is_tried():
    @attrs.define(on_setattr=attrs.setters.NO_OP)
    class Validated:
        x: int = attrs.field(validator=attrs.validators.gt(0))

    @attrs.define
    class Doubled:
        x: int

        def __attrs_post_init__(self) -> None:
            self.x *= 2

    invalid = Validated(1)
    invalid.x = 0
    for event, reason in (invalid, "must be > 0"), (Doubled(1), "x is 2: it would read back as 4"):
        with pytest.raises(EventEncodingError, match=reason):
            checked_encoder(type(event), 100)(event)


def test_a_model_can_override_how_it_is_dumped_and_validated():
    class Wrapped(pydantic.BaseModel):
        x: int

        def model_dump(self, **options: Any) -> dict[str, Any]:
            return {"inner": super().model_dump(**options)}

        @classmethod
        def model_validate(cls, obj: Any, **options: Any) -> Any:
            return super().model_validate(obj["inner"], **options)

    payload = checked_encoder(Wrapped, 100)(Wrapped(x=1))
    assert msgspec.msgpack.decode(payload) == {"inner": {"x": 1}}
    assert current_decoder(Wrapped).one(payload) == Wrapped(x=1)


def test_a_deeply_nested_time_keeps_its_offset():
    value: Any = SUMMER
    for _ in range(NESTING_MAX - 5):
        value = [value]
    assert checked_encoder(Any, PAYLOAD_BYTES_MAX)(value).endswith(b"+02:00")
