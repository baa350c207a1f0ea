"""An accepted event reads back the same, for every kind of class, type of field and value."""

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import make_dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from typing import Any, Optional, Union
from uuid import UUID

import attrs
import msgspec
import pydantic
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from calliope import EventEncodingError
from calliope.events.payload import checked_encoder, current_decoder
from calliope.limits import PAYLOAD_BYTES_MAX


class Text(StrEnum):
    A = "a"


class Number(IntEnum):
    ONE = 1


class Colour(Enum):
    RED = "r"


zones = st.sampled_from([None, UTC, timezone(timedelta(hours=2)), timezone(timedelta(hours=-3, minutes=-30))])
atoms = st.one_of(
    st.none(), st.booleans(), st.integers(-3, 3), st.floats(), st.text(max_size=2), st.binary(max_size=2),
    st.decimals(), st.dates(), st.datetimes(timezones=zones), st.uuids(), st.sampled_from([*Text, *Number, *Colour]),
)  # fmt: skip
keys = atoms.filter(lambda atom: not (isinstance(atom, Decimal) and atom.is_snan()))  # Python cannot hash such a key
values = st.recursive(
    atoms,
    lambda parts: st.one_of(
        st.lists(parts, max_size=2),
        st.lists(parts, max_size=2).map(tuple),
        st.dictionaries(keys, parts, max_size=2),
        st.dictionaries(keys, parts, max_size=2).map(OrderedDict),
        st.dictionaries(keys, parts, max_size=2).map(frozendict),
    ),
    max_leaves=4,
)
texts, numbers, colours = map(st.sampled_from, (Text, Number, Colour))
fields = st.recursive(  # declared types, each with a strategy for the values that fit it
    st.sampled_from([
        (Any, values), (int, st.integers()), (float, st.floats()), (str, st.text(max_size=2)), (Decimal, st.decimals()),
        (bytes, st.binary(max_size=2)), (date, st.dates()), (datetime, st.datetimes(timezones=zones)),
        (UUID, st.uuids()), (Text, texts), (Number, numbers), (Colour, colours), (list, st.lists(values, max_size=2)),
    ]),
    lambda inner: st.one_of(
        inner.map(lambda field: (list[field[0]], st.lists(field[1], max_size=2))),
        inner.map(lambda field: (tuple[field[0], ...], st.lists(field[1], max_size=2).map(tuple))),
        inner.map(lambda field: (Optional[field[0]], st.none() | field[1])),  # noqa: UP045 - `|` does not take Any
        st.tuples(inner, inner).map(lambda two: (Union[two[0][0], two[1][0]], two[0][1] | two[1][1])),  # noqa: UP007
        st.builds(
            lambda kind, key, item: (kind[key[0], item[0]], st.dictionaries(key[1], item[1], max_size=2).map(kind)),
            st.sampled_from([dict, frozendict]),
            st.sampled_from([(int, st.integers()), (str, st.text(max_size=2))]),
            inner,
        ),
    ),
    max_leaves=3,
)  # fmt: skip


def appearance(value: Any) -> str:
    """Return the text of a value with the types of all its parts. A time zone is represented by its UTC offset."""
    if isinstance(value, datetime):
        return f"{value.isoformat()} {value.tzinfo is None}"
    if isinstance(value, dict | frozendict):
        return f"{type(value)} {[(appearance(key), appearance(item)) for key, item in value.items()]}"
    if isinstance(value, (list, tuple)):
        return f"{type(value)} {list(map(appearance, value))}"
    return f"{type(value)} {value!r}"


def with_floats_of(read: Any, written: Any) -> Any:
    """Return the written value with the one permitted change: an int may read back as an equal float."""
    if type(written) is int and type(read) is float and written == read:
        return read
    has_parts = isinstance(written, list | tuple | dict | frozendict)
    if has_parts and type(read) is type(written) and len(read) == len(written):
        if isinstance(written, dict | frozendict):
            return type(written)(zip(written, map(with_floats_of, read.values(), written.values()), strict=True))
        return type(written)(map(with_floats_of, read, written))
    return written


KINDS: dict[str, Callable[[Any], Any]] = {
    "dataclass": lambda field_type: make_dataclass("Event", [("x", field_type)]),
    "attrs": lambda field_type: attrs.define(type("Event", (), {"__annotations__": {"x": field_type}})),
    "msgspec": lambda field_type: msgspec.defstruct("Event", [("x", field_type)]),
    "pydantic": lambda field_type: pydantic.create_model("Event", x=(field_type, ...)),
}


@settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.sampled_from(sorted(KINDS)), fields, st.data())
def test_an_accepted_value_reads_back_the_same(
    kind: str, field: tuple[Any, st.SearchStrategy[Any]], data: st.DataObject
):
    field_type, fitting = field
    value = data.draw(values | fitting)
    try:
        event_class = KINDS[kind](field_type)
        event = event_class(x=value)
        payload = checked_encoder(event_class, PAYLOAD_BYTES_MAX)(event)
    except EventEncodingError, TypeError, pydantic.ValidationError:
        return  # rejected: the value, or a union whose members cannot be told apart
    read = current_decoder(event_class).one(payload).x
    assert appearance(read) == appearance(with_floats_of(read, event.x))
