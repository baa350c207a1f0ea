"""A `File` works anywhere in a record, and is refused everywhere else."""

import sqlite3
from contextlib import closing
from dataclasses import dataclass, make_dataclass
from typing import Annotated, Any, NamedTuple

import attrs
import msgspec
import pydantic
import pytest
from typing_extensions import TypedDict

from calliope import EventEncodingError, Journal, UntypedEvent
from calliope.domain import Decider, Outbox, Repository
from calliope.personal import Personal
from calliope.synchronous import background_loop
from crdts import RGA, LWWMap, LWWRegister, MVRegister, ORMap, ORSet, storable
from replication import Node
from replication.engine.files.file import ids_in
from replication.records import File, Records, form
from replication.records.inspection.stored_fields import stored_fields
from replication.records.shape import Shape
from tests.unit.replication.records.devices import DictTable

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

PUMP, VALVE = File(f"file-sha256-4-{'a' * 64}", "pümp.jpg"), File(f"file-sha256-5-{'b' * 64}", "valve.jpg")

ADVICE = "File.*Put it into a record"


@storable(name="test_places.Shot")
@dataclass(frozen=True)
class Shot:
    photo: File | None = None
    raw: bytes = b""


class Pair(NamedTuple):
    photo: File


class Entry(TypedDict):
    photo: File


CLASSES = {
    "dataclass": lambda hint: make_dataclass("Holder", [("held", hint)]),
    "attrs": lambda hint: attrs.define(type("Holder", (), {"__annotations__": {"held": hint}})),
    "msgspec": lambda hint: msgspec.defstruct("Holder", [("held", hint)]),
    "pydantic": lambda hint: pydantic.create_model("Holder", held=(hint, ...)),
}

PLACES = [
    (File, lambda file: file),
    (File | str | None, lambda file: file),
    (list[File], lambda file: [file]),
    (set[File], lambda file: {file}),
    (frozenset[File], lambda file: frozenset({file})),
    (tuple[File, ...], lambda file: (file,)),
    (dict[str, File], lambda file: {"front": file}),
    (dict[str, list[Shot]], lambda file: {"front": [Shot(file)]}),
    (list[Pair], lambda file: [Pair(file)]),
    (Entry, lambda file: {"photo": file}),
]

UNTYPED = [(Any, lambda file: file), (dict, lambda file: {"front": [file]})]


@pytest.fixture
async def node(tmp_path):
    async with Node.open(tmp_path / "a.db", replica_id="a") as opened:
        yield opened


@pytest.fixture
async def records(node, tmp_path):
    async with Records.open(node, tmp_path / "index.db") as opened:
        yield opened


@pytest.mark.parametrize("library", CLASSES)
async def test_an_event_is_refused_with_the_name_of_its_field(library):
    for hint, around in PLACES + UNTYPED:
        holder = CLASSES[library](hint)
        async with Journal.open("memory://") as journal:
            with pytest.raises(EventEncodingError, match=f"stored: held.* is a {ADVICE}"):
                await journal.event_stream("s", holder).persist(holder(held=around(PUMP)))
            assert await journal.head() == 0


async def test_other_parts_of_events_are_refused(tmp_path):
    signed = make_dataclass("Signed", [("who", str), ("scan", Annotated[File | None, Personal("who")])])
    async with Journal.open(tmp_path / "j.db", keys=tmp_path / "keys.db") as journal:
        for event in (PUMP, UntypedEvent("Shot", {"photo": PUMP}), signed("ada", PUMP)):
            with pytest.raises(EventEncodingError, match=ADVICE):
                await journal.event_stream("s", type(event)).persist(event)
        with pytest.raises(ValueError, match=ADVICE):
            await journal.event_stream("s", Shot).persist(Shot(), metadata={"photo": PUMP})
        assert await journal.event_stream("s", Shot).query().run_collect() == []
        await journal.event_stream("s", Shot).persist(Shot(raw=PUMP.id.encode()))  # an id is only text


async def test_a_transaction_with_such_an_event_writes_nothing(node, records):
    shots = await records.collection("shots", Shot)
    stream = node.journal.replicated_event_stream("s", Shot, replica_id="a", follows="journal")

    async def write():
        async with records.transaction() as change:
            await change.insert(shots, Shot(PUMP))
            await change.persist(stream, Shot(PUMP))

    for call in (write, lambda: stream.persist(Shot(PUMP))):
        with pytest.raises(EventEncodingError, match=f"photo is a {ADVICE}"):
            await call()
    assert (await shots.find(), await stream.query().run_collect()) == ({}, [])


async def test_aggregates_and_outboxes_refuse_it(tmp_path):
    decider, outbox = Decider(initial=0, decide=lambda file, _: Shot(file), evolve=lambda n, _: n + 1), Outbox(Shot)
    async with Journal.open("memory://") as journal:
        with pytest.raises(EventEncodingError, match=ADVICE):
            await Repository(journal, decider, Shot).execute("one", PUMP)
        assert await journal.head() == 0
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        outbox.create_table(connection)
        with pytest.raises(EventEncodingError, match=ADVICE):
            outbox.add(connection, "one", Shot(PUMP))
        assert connection.execute("SELECT * FROM calliope_outbox").fetchall() == []


async def test_a_plain_key_refuses_it(node):
    for crdt, change in [
        (ORSet, lambda value: value.add(PUMP)),
        (RGA, lambda value: value.insert(0, (1, PUMP))),
        (MVRegister, lambda value: value.assign(Shot(PUMP))),
        (LWWRegister, lambda value: value.assign({"photos": [PUMP]})),
        (LWWMap, lambda value: value.assign(PUMP, 1)),
        (ORMap, lambda value: value.update("a", ORSet, lambda inner: inner.add(PUMP))),
    ]:
        with pytest.raises(TypeError, match=ADVICE):
            await node.replicator.update("key", crdt, change)
    assert await node.replicator.find("key") is None
    with pytest.raises(TypeError, match=ADVICE):
        storable(File)


@pytest.mark.parametrize("library", CLASSES)
async def test_the_stored_bytes_of_a_record_name_exactly_its_files(node, records, library):
    for number, (hint, around) in enumerate(PLACES):
        holder = CLASSES[library](hint)
        things = await records.collection(f"things{number}", holder)
        await things.insert(holder(held=around(PUMP)), id="one")
        assert await node.files.missing() == {PUMP.id}, hint
        async with things.edit("one") as record:
            record.held = around(VALVE)
        assert await node.files.missing() == {VALVE.id}, hint
        assert await things.find("instr(held, :file)", file=VALVE) == {"one": holder(held=around(VALVE))}
        await things.delete("one")


async def test_sql_sees_ids_and_names(records):
    holder = CLASSES["dataclass"](list[File])
    await (await records.collection("things", holder)).insert(holder([PUMP, VALVE]))
    query = "SELECT json_extract(value, '$.name') FROM things, json_each(held) WHERE value = :file"
    assert await records.sql(query, file=PUMP) == [(PUMP.name,)]


async def test_queries_mirrors_and_inspection_show_it(node, records):
    shots, table = await records.collection("shots", Shot), DictTable()
    await shots.insert_many({"one": Shot(PUMP), "two": Shot(VALVE)})
    assert await shots.find("photo = :photo", photo=PUMP) == {"one": Shot(PUMP)}
    async with shots.mirror(table) as mirror:
        await mirror.catch_up()
    assert table.records == await shots.find()
    fields, _ = stored_fields(await node.replicator.find(f"{form.PREFIX}shots/one"))
    assert fields["photo"] == {"id": PUMP.id, "name": PUMP.name}


def test_concurrent_edits_never_mix_two_files():
    renamed, replaced = File(PUMP.id, "new.jpg"), File(VALVE.id, PUMP.name)
    for hint, around in PLACES:
        shape, ours, theirs = Shape(CLASSES["dataclass"](hint)), ORMap("ours"), ORMap("theirs")
        form.insert(shape.fields, ours, old := shape.checked(shape.kind(around(PUMP))))
        theirs.merge(ours)
        for side, file in ((ours, renamed), (theirs, replaced)):
            form.write(shape.fields, side, old, shape.checked(shape.kind(around(file))), side)
        ours.merge(theirs)
        shown = repr(shape.read(form.read(shape.fields, ours))[0])
        assert 0 < shown.count("File(") == shown.count(repr(renamed)) + shown.count(repr(replaced))
        assert set(ids_in(ours.to_bytes())) == {PUMP.id, VALVE.id}


async def test_a_file_is_no_record(records):
    with pytest.raises(TypeError, match="a field for a File"):
        await records.collection("photos", File)


async def test_an_oversized_record_points_to_files(records):
    shots, large = await records.collection("shots", Shot), Shot(raw=bytes(3_000_000))
    await shots.insert(Shot(), id="one")
    with pytest.raises(ValueError, match=r"node\.files\.add"):
        await shots.insert(large)
    with pytest.raises(ValueError, match=r"node\.files\.add"):
        await shots.replace("one", large, was=Shot())


def test_synchronous_code_uses_a_bridge(tmp_path):
    with background_loop() as bridge, bridge.entered(Node.open(tmp_path / "a.db", replica_id="a")) as node:
        assert not node.files.has(PUMP)
        photo = bridge.call(node.files.add, b"pump", name="pump.jpg")
        assert node.files.has(photo)
        assert bridge.call(node.files.fetch, photo).read_bytes() == b"pump"
        assert bridge.call(node.files.missing) == set()
