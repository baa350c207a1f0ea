"""No query leaves out a record that does not fit its class, unless it is asked to."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

import attrs
import msgspec
import pydantic
import pytest

from replication.records import UnreadableRecordError
from tests.unit.replication.records.devices import alone

pytestmark = pytest.mark.anyio

AT = datetime(2027, 1, 5, 9)


@dataclass
class Stored:
    room: str
    kind: str
    at: datetime = AT


@dataclass
class InDataclass:
    room: str
    kind: Literal["meeting"]
    at: datetime
    floor: int = 3
    guests: list[str] = field(default_factory=list)


@attrs.define
class InAttrs:
    room: str
    kind: Literal["meeting"]
    at: datetime
    floor: int = 3
    guests: list[str] = attrs.Factory(list)


class InStruct(msgspec.Struct):
    room: str
    kind: Literal["meeting"]
    at: datetime
    floor: int = 3
    guests: list[str] = []


class InModel(pydantic.BaseModel):
    room: str
    kind: Literal["meeting"]
    at: datetime
    floor: int = 3
    guests: list[str] = []


@dataclass
class Stamped:
    room: str
    floor: int
    created: datetime = field(default_factory=datetime.now)


@pytest.fixture
async def folder(tmp_path):
    async with alone(tmp_path, Stored) as (_, _, things):
        kinds = {"a": "meeting", "b": "workshop", "c": "meeting"}
        await things.insert_many({name: Stored(f"room {name}", kind) for name, kind in kinds.items()})
    return tmp_path


@pytest.mark.slow
@pytest.mark.parametrize("kind", [InDataclass, InAttrs, InStruct, InModel])
async def test_a_query_raises_only_if_the_record_is_in_its_result(folder, kind):
    async with alone(folder, kind, search=["room"]) as (_, records, things):
        queries = [
            lambda **options: things.find("at = :at AND floor = 3 AND guests = '[]'", at=AT, **options),
            lambda **options: things.search("room", **options),
            lambda **options: things.watch(**options).run_first(),
            lambda **options: things.watch_search("room", **options).run_first(),
        ]
        for query in queries:
            with pytest.raises(UnreadableRecordError, match="'b'"):
                await query()
            assert sorted(await query(skip_unreadable=True)) == ["a", "c"]
        assert [*await things.find("room = 'room a'")] == [*await things.find(limit=1)] == ["a"]
        assert [*await things.find(limit=1, offset=1, skip_unreadable=True)] == ["c"]
        assert await records.sql("SELECT count(*) FROM things WHERE kind = 'workshop'") == [(1,)]


@pytest.mark.slow
async def test_a_field_without_a_certain_value_is_null(folder):
    async with alone(folder, Stamped) as (_, records, things):
        assert await records.sql("SELECT count(room), count(floor), count(created) FROM things") == [(3, 0, 0)]
        await things.delete([*await things.unreadable()])
        assert await things.find() == {}
