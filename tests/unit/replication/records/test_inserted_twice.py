"""Concurrent insertions of one id add up in counters, texts and lists. The record then shows a conflict."""

import json
from dataclasses import dataclass
from typing import Annotated

import pytest

from crdts import Json, ORMap
from replication.records.inspection.stored_fields import stored_fields
from tests.data.stored.write_inserted_twice import SAMPLE
from tests.unit.replication.records.devices import Inspection, Part, pair

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

FULL = Inspection("Mill", checklist={"valve": True}, tags={"old"}, parts=[Part("pump")], notes="loose", visits=5)


async def in_a_transaction(device, record):
    async with device.records.transaction() as change:
        await change.insert(device.things, record, id="mill")


INSERTIONS = {
    "insert": lambda device, record: device.things.insert(record, id="mill"),
    "insert_many": lambda device, record: device.things.insert_many({"mill": record}, skip_existing=True),
    "transaction": in_a_transaction,
}


@pytest.mark.parametrize("way", INSERTIONS)
async def test_the_fields_that_add_up_are_contested_until_they_are_settled(tmp_path, way):
    async with pair(tmp_path) as both:
        both.cut()
        for device in (both.anna, both.ben):
            await INSERTIONS[way](device, FULL)
        assert await both.anna.things.conflicts("mill") == {}
        await both.meet()
        things = both.ben.things
        async with things.edit("mill") as record:
            record.visits -= 1  # an ordinary change must not hide the conflict
        found = await things.conflicts("mill")
        assert {name: {each.replica_id: each.value for each in writes} for name, writes in found.items()} == {
            "parts": {"anna": 1, "ben": 1},
            "notes": {"anna": 5, "ben": 5},
            "visits": {"anna": 5, "ben": 5},
        }
        assert [*await things.find("_conflict")] == ["mill"]
        await things.settle("mill")
        await both.meet()
        assert await both.anna.things.find("_conflict") == {}
        assert (await both.anna.things.get("mill")).visits == 9


async def test_edits_and_the_content_of_a_single_insertion_are_no_conflict(tmp_path):
    async with pair(tmp_path) as both:
        both.cut()
        for device, notes in ((both.anna, "loose"), (both.ben, "")):
            await device.things.insert(Inspection("Mill", notes=notes), id="mill")
            async with device.things.edit("mill") as record:
                record.visits += 1
                record.notes += "!"
        await both.meet()
        assert await both.ben.things.conflicts("mill") == {}


@dataclass
class Layout:
    panes: Annotated[dict[str, list[str]], Json]


async def test_equal_documents_do_not_add_up(tmp_path):
    layout = Layout({"left": ["map", "list"]})
    async with pair(tmp_path, Layout) as both:
        both.cut()
        for device in (both.anna, both.ben):
            await device.things.insert(layout, id="main")
        await both.meet()
        assert await both.ben.things.get("main") == layout


async def test_the_stored_sample():
    record = ORMap.from_bytes(bytes.fromhex(json.loads(SAMPLE.read_text())["state"]), "carla")
    assert stored_fields(record) == ({"stock": 8}, ["stock"])
