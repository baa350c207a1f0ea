"""One id is one record, whether it is chosen, in a field, or imported with many others."""

from contextlib import aclosing
from dataclasses import dataclass, make_dataclass
from typing import Annotated
from uuid import UUID, uuid4

import anyio
import msgspec
import pydantic
import pytest

from crdts import Text
from replication.records import RecordExistsError, bulk
from replication.records.following import Following
from replication.records.shape import Shape
from tests.unit.replication.records.devices import ODD_IDS, Inspection, Part, alone, pair

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


@dataclass
class Article:
    name: str
    id: str = ""


class OfPydantic(pydantic.BaseModel, populate_by_name=True):
    name: str
    id: str | None = pydantic.Field(None, alias="_id")


class OfMsgspec(msgspec.Struct, rename={"id": "key"}):
    name: str
    id: str = msgspec.field(default_factory=lambda: str(uuid4()))


async def test_an_id_is_only_text(device):
    others = await device.records.collection("things2", Inspection)
    expected = {each: Inspection(each) for each in [*ODD_IDS, "x" * 489]}
    assert await device.things.insert_many(expected) == len(expected)
    assert await device.things.find() == {each: await device.things.get(each) for each in expected} == expected
    assert await device.things.unsynced() == {*expected}
    assert await others.find() == {}


async def test_an_invalid_id_changes_nothing(device):
    kept = await device.things.insert(Inspection("Mill"))
    for wrong in ("", "a\0", "\udc80", "x" * 490, 7, b"a"):
        with pytest.raises((TypeError, ValueError), match="id"):
            await device.things.insert(Inspection("Dam"), id=wrong)
    for wrong in (7, [kept, 7], None):
        with pytest.raises(TypeError, match="an id is a str"):
            await device.things.delete(wrong)
    assert [*await device.things.find()] == [kept]
    assert UUID(kept).version == 7


async def test_of_concurrent_insertions_one_succeeds_and_the_others_see_its_record(device):
    async def insert(site: str) -> None:
        try:
            await device.things.insert(Inspection(site, visits=1), id="main")
        except RecordExistsError:
            seen.append(await device.things.get("main"))

    seen = []
    async with anyio.create_task_group() as tasks:
        for site in "abc":
            tasks.start_soon(insert, site)
    assert seen == [await device.things.get("main")] * 2
    assert seen[0].visits == 1


async def test_a_late_insertion_beats_no_edit_and_survives_a_deletion(both):
    both.cut()
    await both.anna.things.insert_many(dict.fromkeys(["edited", "deleted"], Inspection("Mill", visits=1)))
    async with both.anna.things.edit("edited") as record:
        record.status = "done"
    await both.anna.things.delete("deleted")
    await both.ben.things.insert_many(dict.fromkeys(["edited", "deleted"], Inspection("Mill", visits=2)))
    await both.meet()
    expected = {"edited": Inspection("Mill", status="done", visits=3), "deleted": Inspection("Mill", visits=2)}
    assert await both.anna.things.find() == await both.ben.things.find() == expected


async def test_a_late_sweep_leaves_a_record_that_was_inserted_again(tmp_path, monkeypatch):
    monkeypatch.setattr(Following, "keep_sweeping", lambda _: anyio.sleep_forever())
    async with pair(tmp_path) as both:
        mill = await both.anna.things.insert(Inspection("Mill", notes="old"))
        await both.meet()
        both.cut()
        await both.anna.things.delete(mill)
        async with both.ben.things.edit(mill) as record:
            record.visits += 1
        await both.meet()
        assert await both.ben.things.find() == {}
        await both.anna.things.insert(Inspection("Dam", notes="new"), id=mill)
        await both.ben.records.sync()
        assert await both.ben.things.find() == {mill: Inspection("Dam", notes="new")}


@pytest.mark.parametrize("kind", [Article, OfPydantic, OfMsgspec])
async def test_a_field_holds_the_id(tmp_path, kind):
    async with alone(tmp_path, Part) as (_, _, things):
        ids = [await things.insert(Part("valve"))]
    async with alone(tmp_path, kind) as (_, _, things):
        ids += await things.insert([kind(name="valve"), kind(name="valve", id="A")])
        await things.insert(kind(name="pump", id=""), id="B")
        await things.replace("B", kind(name="valve", id=""), was=await things.get("B"))
        with pytest.raises(ValueError, match="field id is 'C'"):
            await things.insert(kind(name="valve", id="C"), id="D")
        with pytest.raises(ValueError, match="field id is 'C'"):
            async with things.edit("A") as record:
                record.id = "C"
        expected = {each: kind(name="valve", id=each) for each in [*ids, "A", "B"]}
        assert await things.find() == {each: await things.get(each) for each in expected} == expected


async def test_an_id_that_the_class_refuses_is_not_stored(tmp_path):
    kind = pydantic.create_model("Short", id=(str, pydantic.Field("", max_length=3)))
    async with alone(tmp_path, kind) as (_, _, things):
        with pytest.raises(ValueError, match="at most 3"):
            await things.insert(kind())
        assert await things.unreadable() == {}


@pytest.mark.parametrize("hint", [int, str | UUID, Annotated[str, Text]])
def test_the_field_id_is_plain_text(hint):
    with pytest.raises(TypeError, match="holds the id"):
        Shape(make_dataclass("Holder", [("id", hint)]))


async def test_an_import_stores_as_it_reads_and_can_be_continued(device, monkeypatch):
    async def rows():
        for number in range(5):
            assert len(await things.find()) == number // 2 * 2
            yield str(number), Inspection("Mill")
        yield "5", Inspection(5)

    monkeypatch.setattr(bulk, "CHUNK_RECORDS_MAX", 2)
    things, again = device.things, [(each, Inspection("Dam")) for each in "0123445"]
    with pytest.raises(ValueError, match=r"number 6 with the id '5': .*; 4 records were stored"):
        async with aclosing(rows()) as source:
            await things.insert_many(source)
    with pytest.raises(RecordExistsError, match="'3' already; 0 records were stored"):
        await things.insert_many(again[3:])
    with pytest.raises(RecordExistsError):
        await things.insert_many(again[4:])
    assert await things.insert_many(iter(again), skip_existing=True) == 2
    assert [record.site for record in (await things.find()).values()] == ["Mill"] * 4 + ["Dam"] * 2
    await things.delete([*await things.find("site = 'Mill'"), "missing"])
    assert [*await things.find()] == ["4", "5"]
