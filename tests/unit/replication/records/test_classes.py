"""Which classes and values records accept. A value comes back as it went in, or is refused."""

from collections import Counter, OrderedDict
from dataclasses import dataclass, field, make_dataclass, replace
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from http import HTTPMethod, HTTPStatus
from math import inf, nan
from typing import Annotated, Any
from uuid import UUID

import attrs
import msgspec
import pydantic
import pytest

from calliope.personal import Personal
from crdts import GCounter, PNCounter, RichText, Text, Tree
from replication.records import StoredAs
from replication.records.shape import Shape
from tests.unit.replication.records.devices import alone

pytestmark = pytest.mark.anyio


class Colour(Enum):
    RED = "red"


@dataclass(frozen=True)
class Point:
    x: int


@attrs.define
class OfAttrs:
    the_site: str
    tags: set[int] = attrs.Factory(set)
    notes: Annotated[str, Text] = ""


class OfMsgspec(msgspec.Struct, rename="camel", omit_defaults=True, forbid_unknown_fields=True):
    the_site: str
    tags: set[int] = msgspec.field(default_factory=set)
    notes: Annotated[str, Text] = ""


class OfPydantic(pydantic.BaseModel, strict=True, populate_by_name=True):
    the_site: str = pydantic.Field(alias="theSite")
    tags: set[int] = set()
    notes: Annotated[str, Text] = ""


@pydantic.dataclasses.dataclass
class OfPydanticDataclass:
    the_site: str
    tags: set[int] = field(default_factory=set)
    notes: Annotated[str, Text] = ""


@pytest.mark.slow
@pytest.mark.parametrize("kind", [OfAttrs, OfMsgspec, OfPydantic, OfPydanticDataclass])
async def test_classes_of_each_library_are_collections(tmp_path, kind):
    async with alone(tmp_path, kind) as (_, _, things):
        record_id = await things.insert(kind(the_site="Mill"))
        async with things.edit(record_id) as record:
            record.tags.add(1)
            record.notes += "Hi"
        assert await things.find("the_site = :s", s="Mill") == {record_id: kind(the_site="Mill", tags={1}, notes="Hi")}
        with pytest.raises(ValueError, match="cannot be stored"):
            async with things.edit(record_id) as record:
                record.the_site = 5


def with_field(hint: Any, library: str = "dataclasses") -> type:
    if library == "pydantic":
        return pydantic.create_model("Holder", value=(hint, ...))
    return make_dataclass("Holder", [("value", hint)])


KEPT = [
    (float, 2.0),
    (float, -0.0),
    (int, -(2**63)),
    (str, "a\0b"),
    (bytes, b"ab"),
    (Decimal, Decimal("1.50")),
    (datetime, datetime(2027, 1, 4, 10, 0, 0, 1)),
    (datetime, datetime(2027, 1, 4, 10, tzinfo=timezone(timedelta(hours=2)))),
    (time, time(10, 30)),
    (timedelta, timedelta(days=-1, microseconds=5)),
    (UUID, UUID(int=5)),
    (Colour, Colour.RED),
    (tuple[int, str], (1, "a")),
    (dict[int, date], {2: date(2027, 1, 4)}),
    (dict[str, Any], {"a": [1, True, 1.0, None, {"b": {}}]}),
    (list[Any], [1, True, 1.0, None, "1", [1], {"a": 1}]),
    (set[tuple[int, float]], {(1, 2.0)}),
    (set[Point], {Point(1)}),
    (frozenset[bool], frozenset({True})),
    (list[str] | None, None),
]


@pytest.mark.slow
@pytest.mark.parametrize("library", ["dataclasses", "pydantic"])
async def test_values_come_back_as_they_went_in_also_after_a_restart(tmp_path, library):
    kinds = [with_field(hint, library) for hint, _ in KEPT]
    async with alone(tmp_path) as (_, records, _):
        for number, (kind, (_, value)) in enumerate(zip(kinds, KEPT, strict=True)):
            await (await records.collection(f"c{number}", kind)).insert(kind(value=value))
    async with alone(tmp_path) as (_, records, _):
        for number, (kind, (_, value)) in enumerate(zip(kinds, KEPT, strict=True)):
            things = await records.collection(f"c{number}", kind)
            [(record_id, found)] = (await things.find()).items()
            for read in (found.value, (await things.get(record_id)).value):
                assert (read, type(read), str(read)) == (value, type(value), str(value))


@pytest.mark.parametrize("library", ["dataclasses", "pydantic"])
@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (float, nan),
        (float | None, inf),
        (int, 2**63),
        (list[int], [10**30]),
        (Decimal, Decimal(1) / 3),
        (Decimal, Decimal("NaN")),
        (str, "\udc80"),
        (time, time(10, tzinfo=UTC)),
        (datetime, datetime.min.replace(tzinfo=timezone(timedelta(hours=2)))),
        (Any, date(2027, 1, 4)),
        (Any, (1, 2)),
        (Any, b"ab"),
        (Any, {1: 2}),
        (Any, object()),
    ],
)
def test_a_value_that_would_come_back_changed_or_compare_wrongly_is_refused(hint, value, library):
    kind = with_field(hint, library)
    record = kind.model_construct(value=value) if library == "pydantic" else kind(value)
    with pytest.raises(ValueError, match="nothing was written"):
        Shape(kind).checked(record)


@pytest.mark.parametrize(
    ("kind", "message"),
    [
        (dict, "a record is a dataclass"),
        (msgspec.defstruct("Row", ["a"], array_like=True), "stored by name"),
        (with_field(Annotated[str, Text] | None), "inside its type"),
        (with_field(Annotated[str, Text] | None, "pydantic"), "inside its type"),
        (with_field(dict[str, Annotated[int, PNCounter]]), "inside its type"),
        (with_field(with_field(Annotated[str, StoredAs("old")])), "inside its type"),
        (with_field(Text), "inside its type"),
        (with_field(Tree[str]), "no rule to merge.*ids of records"),
        (with_field(Annotated[list[dict], Tree]), "no rule to merge.*ids of records"),
        (with_field(Annotated[str, RichText]), "no rule to merge.*key of its own"),
        (with_field(Annotated[int, GCounter]), "cannot merge"),
        (with_field(Annotated[float, PNCounter]), "cannot merge"),
        (make_dataclass("Holder", [("ID", str)]), "cannot have the field"),
        (make_dataclass("Holder", [("a", str), ("b", Annotated[str, StoredAs("a")])]), "stored name of its own"),
        (make_dataclass("Holder", [("who", str), ("name", Annotated[str, Personal("who")])]), "Personal"),
    ],
)
def test_a_class_that_records_cannot_keep_is_refused(kind, message):
    with pytest.raises(TypeError, match=message):
        Shape(kind)


@pytest.mark.slow
async def test_a_frozen_class_is_changed_with_replace(tmp_path):
    async with alone(tmp_path, Point) as (_, _, things):
        record_id = await things.insert(Point(1))
        await things.replace(record_id, replace(Point(1), x=2), was=Point(1))
        assert await things.get(record_id) == Point(2)


@pytest.mark.slow
async def test_replace_takes_an_equal_value_for_no_change(tmp_path):
    kind = make_dataclass("Holder", [("weight", float), ("sizes", frozenset[int])])
    was, equal, later = kind(1.0, frozenset([0, 8])), kind(1, frozenset([8, 0])), kind(2.0, frozenset())
    assert list(was.sizes) != list(equal.sizes)
    async with alone(tmp_path, kind) as (_, _, things):
        record_id = await things.insert(later)
        await things.replace(record_id, equal, was=was)
        assert await things.get(record_id) == later


class Metres(float):
    pass


@pytest.mark.slow
@pytest.mark.parametrize("library", ["dataclasses", "pydantic"])
async def test_a_value_that_equals_what_is_read_is_stored(device, library):
    equal = [
        (Decimal, Decimal(1), 0),
        (str, "", HTTPMethod.GET),
        (Annotated[str, Text], "", HTTPMethod.GET),
        (HTTPMethod, HTTPMethod.PUT, "GET"),
        (int, 0, HTTPStatus.OK),
        (float, 0.0, Metres(2.5)),
        (dict[str, int], {}, Counter("ba")),
        (dict[str, Decimal], {}, OrderedDict(b=1, a=2)),
        (set[Decimal], set(), frozenset({1})),
        (list[Decimal], [], [1]),
    ]
    for number, (hint, first, value) in enumerate(equal):
        things = await device.records.collection(f"c{number}", kind := with_field(hint, library))
        await things.insert(kind(value=first), id="a")
        for each in (value, first):
            async with things.edit("a") as record:
                record.value = each
            assert (await things.get("a")).value == (await things.find())["a"].value == each


def test_only_what_reads_a_record_is_in_the_description_of_its_class():
    def description(module, method, validator):
        class Model(pydantic.BaseModel):
            __module__ = module
            name: str
            shown = method
            check = pydantic.field_validator("name")(validator)

        return Shape(with_field(list[Model] | None)).description

    one, other = lambda value: value, lambda value: value.lower()
    assert description("__main__", one, one) == description(__name__, other, one) != description(__name__, one, other)
