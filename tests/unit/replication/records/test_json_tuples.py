"""A tuple of fixed length in a `Json` field is one value."""

# ruff: noqa: UP037, UP046 - programs write their types in these forms too

from collections.abc import Mapping
from dataclasses import dataclass, make_dataclass
from typing import Annotated, Generic, NamedTuple, NotRequired, TypeVar

import pydantic
import pytest
from typing_extensions import TypedDict

from crdts import Json, ORMap
from replication.asgi.record_calls import _changes_from, plain_changes
from replication.engine.files.file import id_of
from replication.engine.files.references import references_in
from replication.records import form
from replication.records.backend import RecordChange
from replication.records.fields import fields_of
from replication.records.inspection.stored_fields import stored_fields
from tests.unit.replication.records.devices import alone, key_of, pair

pytestmark = pytest.mark.anyio

T = TypeVar("T")
Pair = tuple[int, int]


class Point(NamedTuple):
    x: int
    y: int


@dataclass
class Shape:
    name: str
    at: Point
    parts: "list[Shape]"


@dataclass
class Box(Generic[T]):
    at: T | None
    other: list[int]


class Entry(TypedDict):
    at: NotRequired[Pair]


class Model(pydantic.BaseModel):
    place: pydantic.RootModel[Pair] = pydantic.Field(alias="at")


def fields(hint, config=None):
    """Return the fields of a class as the node's worker gets them from another worker."""
    kind = make_dataclass("Thing", [("part", Annotated[hint, Json])])
    declared = fields_of(kind if config is None else pydantic.dataclasses.dataclass(kind, config=config))
    return _changes_from(plain_changes({"key": RecordChange("edit", declared)}))["key"].fields


def results(hint, *values, config=None):
    """Return what two changes of a value give if they are concurrent, and if the later one is a stale form."""
    (start, first, later), declared = ({"part": each} for each in values), fields(hint, config)
    form.insert(declared, ana := ORMap("a"), start)
    ben = ana.copy("b")
    form.write(declared, ana, start, first, ana)
    form.write(declared, ben, start, later, ben)
    ana.merge(ben)
    return [form.read(declared, ana)["part"], form.rebased(declared, start, later, first)["part"]]


@pytest.mark.parametrize(
    ("hint", "around"),
    [
        (Pair, lambda at: at),
        (Point | None, lambda at: at),
        (Mapping[str, Pair], lambda at: {"a/b": at}),
        (Box[Pair], lambda at: {"at": at}),
        (Entry, lambda at: {"at": at}),
        (Model, lambda at: {"at": at}),
        (tuple[Shape, ...], lambda at: [{"id": 1, "parts": [{"name": "dot", "at": at}]}]),
    ],
)
def test_the_later_tuple_wins_wherever_the_type_has_it(hint, around):
    assert results(hint, *map(around, ([1, 2], [5, 2], [1, 7]))) == [around([1, 7])] * 2


@pytest.mark.parametrize(
    ("hint", "around"),
    [(tuple, lambda at: at), (tuple[int, ...], lambda at: at), (Box[Pair], lambda at: {"at": [0, 0], "other": at})],
)
def test_other_lists_and_tuples_still_merge(hint, around):
    assert results(hint, *map(around, ([1, 2], [5, 2], [1, 7]))) == [around([5, 7])] * 2


@dataclass
class Aliased:
    place: Annotated[Pair, pydantic.Field(alias="AT")]


@pytest.mark.parametrize("hint", [Shape, Entry, Aliased, Entry | int])
def test_a_tuple_is_found_under_the_alias_that_pydantic_gives_it_in_a_plain_class(hint):
    config = {"alias_generator": lambda name: "AT" if name == "at" else name}
    assert results(hint, {"AT": [1, 2]}, {"AT": [5, 2]}, {"AT": [1, 7]}, config=config) == [{"AT": [1, 7]}] * 2


def test_two_tuples_that_replace_one_item_of_a_list_both_stay():
    for booked in results(list[Pair], [[8, 9]], [[8, 12]], [[7, 9]]):
        assert sorted(booked) == [[7, 9], [8, 12]]


def test_a_file_in_a_tuple_counts_as_used():
    file_id = id_of(1, "a" * 64)
    form.insert(fields(tuple[str, int]), record := ORMap("a"), {"part": [file_id, 1]})
    assert references_in(record.to_bytes()) == (file_id,)


@dataclass
class Drawing:
    shapes: Annotated[list[Shape], Json]


@pytest.mark.slow
async def test_a_point_that_two_people_drag_stays_one_point(tmp_path):
    async with pair(tmp_path, Drawing) as both:
        await both.anna.things.insert(Drawing([Shape("dot", Point(1, 2), [])]), id="d")
        await both.meet()
        both.cut()
        for device, point in ((both.anna, Point(5, 2)), (both.ben, Point(1, 7))):
            async with device.things.edit("d") as drawing:
                drawing.shapes[0].at = point
        await both.meet()
        drawing = await both.anna.things.get("d")
        assert [shape.at for shape in drawing.shapes] in ([(5, 2)], [(1, 7)])
        assert await both.ben.things.find() == {"d": drawing}


@pytest.mark.slow
async def test_a_new_index_and_a_reader_without_the_class_see_the_tuple(tmp_path):
    drawing = Drawing([Shape("dot", Point(1, 2), [])])
    async with alone(tmp_path, Drawing) as (node, _, things):
        await things.insert(drawing, id="d")
        await node.replicator.checkpoint()
    (tmp_path / "index.db").unlink()
    async with alone(tmp_path, Drawing) as (node, _, things):
        assert await things.find("shapes ->> '$[0].at[1]' = 2") == {"d": drawing}
        assert stored_fields(await node.replicator.find(key_of("d")))[0]["shapes"][0]["at"] == [1, 2]
