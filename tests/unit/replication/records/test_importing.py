"""An import builds no CRDT, unless a record has a field that only its CRDT can write."""

import pytest

from crdts import GSet, ORMap
from replication.records import form
from replication.records.fields import fields_of
from tests.unit.replication.records.devices import Inspection, Part

pytestmark = pytest.mark.anyio

FULL = Inspection("mill", checklist={"pump": True}, tags={"a", "b"}, parts=[Part("seal", [1])], notes="wet", visits=2)


async def test_neither_the_writer_nor_a_peer_builds_an_imported_record(both, monkeypatch):
    await both.meet()
    with monkeypatch.context() as patched:
        patched.setattr(ORMap, "update", None)
        patched.setattr(ORMap, "apply", None)
        ids = await both.anna.things.insert([FULL, Inspection("weir")])
        await both.meet()
        for device in (both.anna, both.ben):
            await device.node.replicator.checkpoint()
            assert await device.records.sql("SELECT site FROM things ORDER BY site") == [("mill",), ("weir",)]
    for device in (both.anna, both.ben):
        assert [await device.things.get(each) for each in ids] == [FULL, Inspection("weir")]


@pytest.mark.parametrize("record", [{}, {"tags": []}, {"tags": ["a"]}])
def test_a_field_of_a_type_that_is_not_listed_needs_the_crdt(record):
    fields = fields_of(Inspection)
    assert form.fillings(fields, record) is not None
    assert form.fillings([each._replace(crdt=GSet) if each.name == "tags" else each for each in fields], record) is None


def test_a_field_that_its_serializer_gives_another_form_needs_the_crdt():
    assert form.fillings(fields_of(Inspection), {"tags": "a,b"}) is None
