"""A `UUID` stands for its text at every entrance that takes an id. Each function uses one spelling, then the other."""

import sqlite3
import tempfile
from contextlib import closing
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Annotated
from uuid import UUID, uuid7

import pydantic
import pytest

from calliope import Journal, with_metadata
from calliope.domain import (
    AtLeastOnce,
    CancelDeadline,
    Decider,
    Decisions,
    JournalOffsets,
    Once,
    Outbox,
    Process,
    ProcessManager,
    Projection,
    Repository,
    Scheduler,
    Send,
    SetDeadline,
    Timers,
    current_process_id,
)
from calliope.personal import Personal
from calliope.streams.conditional.query import Query
from calliope.synchronous import SyncJournal
from crdts import GCounter
from replication import Node, RequestId
from replication.asgi import SharedNode
from replication.records import RecordNotFoundError, Records
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

ID, REPLICA = uuid7(), uuid7()
TEXT = str(ID)
LATER = datetime(2200, 1, 1, tzinfo=UTC)


@dataclass
class Added:
    amount: int


@dataclass
class Joined:
    person: UUID
    name: Annotated[str | None, Personal("person")]


TOTAL = Decider(0, lambda added, _: added, lambda total, added: total + added.amount)


async def ids_in(journal):
    return [each.stream_id for each in await journal.streams().run_collect() if "calliope:" not in each.stream_id]


async def streams(journal):
    for spelling in (ID, TEXT):
        await journal.event_stream(spelling, Added).persist(Added(1), event_id=spelling)
    assert await journal.event_stream(ID, Added).query().run_collect() == [Added(1)]
    assert await ids_in(journal) == [TEXT]
    assert TEXT not in [each.stream_id for each in await journal.streams(after=ID).run_collect()]


async def replicated_streams(journal):
    stream = journal.replicated_event_stream(ID, Added, replica_id=REPLICA, follows="journal")
    await stream.persist(Added(1))
    (record,) = await stream.records().run_collect()
    assert (record.stream_id, record.replica_id) == (TEXT, str(REPLICA))


async def correlation(journal):
    with with_metadata(correlation_id=ID):
        reply = await journal.event_stream("a", Added).persist(Added(1), metadata={"causation_id": ID})
    assert reply.records[0].metadata == {"correlation_id": TEXT, "causation_id": TEXT}


async def removals(journal):
    stream, carts = journal.event_stream(TEXT, Added), Repository(journal, TOTAL, Added)
    for amount in (1, 2):
        await stream.persist(Added(amount))
    await journal.delete_events(stream_id=ID)
    assert await stream.query(skip_removed=True).run_collect() == [Added(2)]
    assert await journal.delete_stream(ID, close=True)
    await journal.reopen_stream(ID)
    assert (await carts.execute(TEXT, Added(3))).state == 3


async def snapshots(journal):
    await journal.snapshots.save_snapshot(ID, 5, sequence_number=1)
    assert [(await journal.snapshots.load_snapshot(each, int)).state for each in (ID, TEXT)] == [5, 5]
    assert [each.snapshot_id for each in await journal.snapshots.list_snapshots(ID)] == [TEXT]
    assert await journal.snapshots.delete_snapshots(ID) == 1


async def aggregates(journal):
    for prefix, options in {"a-": {}, "b-": {"home": REPLICA}, "c-": {"home": lambda _: REPLICA}}.items():
        carts = Repository(journal, TOTAL, Added, prefix=prefix, **options)
        for spelling in (ID, TEXT):
            await carts.execute(spelling, Added(2), command_id=spelling)
        assert (await carts.load(ID)).state == (await carts.load(ID, position=await journal.head())).state == 2


async def decisions(journal):
    await Decisions(journal, TOTAL, Added, reads=lambda _: Query(types=Added), stream=lambda _: ID).execute(Added(1))
    assert await ids_in(journal) == [TEXT]


async def processes(journal):
    sent = []

    async def deliver(to, command, *, command_id):
        sent.append(to)

    def react(total, added):
        return Send(added, to=UUID(current_process_id()))

    process = Process(0, lambda _: ID, react, TOTAL.evolve)
    manager = ProcessManager(
        journal, "saga", process, events=Added, commands=Added, deliver=deliver, prefix="a", home=REPLICA
    )
    await journal.event_stream("a", Added).persist(Added(4))
    async with manager.running():
        await until(lambda: sent)
    assert sent == [TEXT]
    assert [(await manager.status(each)).state for each in (ID, TEXT)] == [4, 4]
    assert not await manager.retry(ID)
    assert replace(Send(1, ID), command=2) == Send(2, TEXT)
    assert SetDeadline(ID, Added(1), LATER) == SetDeadline(TEXT, Added(1), at=LATER)
    assert CancelDeadline(ID) == CancelDeadline(TEXT)


async def followers(journal):
    target = AtLeastOnce(mails := [], JournalOffsets(journal))
    projection = Projection("mails", journal, target, home=REPLICA)
    projection.on(Added)(lambda record, view: view.append(record.data))
    await journal.event_stream("a", Added).persist(Added(4))
    await projection.catch_up()
    assert mails == [Added(4)]


async def jobs(journal):
    scheduler = Scheduler(journal, "jobs")
    await scheduler.schedule(ID, "mail", Once(LATER), request_id=ID, home=REPLICA)
    assert [(await scheduler.job(each)).job_id for each in (ID, TEXT)] == [TEXT, TEXT]
    assert [await scheduler.cancel(each) for each in (ID, TEXT)] == [True, False]


async def timers(journal):
    alarms = Timers(journal, "alarms")
    await alarms.set(ID, at=LATER, request_id=ID)
    assert await alarms.due(ID) == await alarms.due(TEXT) == LATER
    assert [await alarms.cancel(each) for each in (ID, TEXT)] == [True, False]


async def keys(node):
    replicator = node.replicator
    for key, request_id in [(ID, ID), (TEXT, TEXT), (ID, RequestId(ID))]:
        await replicator.update(key, GCounter, GCounter.increment, request_id=request_id)
    assert (await replicator.get(ID, GCounter)).value == (await replicator.find(ID)).value == 1
    assert (await replicator.updates(ID).run_first()).key == TEXT
    assert [await replicator.keys(after=each).run_collect() for each in ("", ID)] == [[TEXT], []]
    await replicator.expire(ID, timedelta(days=1), request_id=uuid7())
    assert await replicator.expiry(ID) == await replicator.expiry(TEXT) is not None
    await replicator.delete(ID, request_id=uuid7())
    assert await replicator.find(TEXT) is None


async def records(records):
    lines, other = await records.collection("lines", Added), uuid7()
    assert await lines.insert(Added(1), id=ID) == TEXT
    await lines.insert_many({other: Added(7)})
    async with lines.edit(ID) as line:
        line.amount = 2
    await lines.replace(ID, Added(3), was=await lines.get(ID), request_id=ID)
    async with records.transaction(request_id=RequestId(ID, content=b"4")) as change:
        (await change.edit(lines, ID)).amount = 4
        await change.delete(lines, other)
    await lines.settle(ID)
    assert (await lines.find(), await lines.conflicts(ID)) == ({TEXT: Added(4)}, {})
    await lines.delete(ID)
    with pytest.raises(RecordNotFoundError, match=f" '{TEXT}'"):
        await lines.conflicts(ID)


@pytest.fixture
async def node(tmp_path):
    async with Node.open(tmp_path / "node.db", replica_id=REPLICA) as opened:
        yield opened


@pytest.mark.parametrize(
    "entrance",
    [
        *(streams, replicated_streams, correlation, removals, snapshots),
        *(aggregates, decisions, processes, followers, jobs, timers),
    ],
)
async def test_a_journal_takes_a_uuid(node, entrance):
    await entrance(node.journal)


async def test_a_node_takes_a_uuid(node, tmp_path):
    assert node.replica_id == str(REPLICA)
    await keys(node)
    async with Records.open(node, tmp_path / "index") as opened:
        await records(opened)


@pytest.mark.slow
async def test_a_worker_without_the_node_takes_a_uuid(tmp_path, monkeypatch):
    with tempfile.TemporaryDirectory() as folder:  # shorter than tmp_path, as the path of a socket must be
        monkeypatch.setattr(tempfile, "tempdir", folder)
        first, second = (
            SharedNode(tmp_path / "a.db", replica_id=each, index=tmp_path / "index") for each in (str(REPLICA), REPLICA)
        )
        async with first.running(), second.running():
            await first.records.collection("lines", Added)
            await keys(second)
            await records(second.records)


@dataclass
class Line:
    amount: int
    id: UUID | None = None


class Model(pydantic.BaseModel):
    amount: int
    id: UUID | None = None


@pytest.mark.parametrize("kind", [Line, Model])
async def test_the_field_id_of_a_record_may_be_a_uuid(node, tmp_path, kind):
    async with Records.open(node, tmp_path / "index") as opened:
        lines = await opened.collection("lines", kind)
        assert await lines.insert(kind(amount=1, id=ID)) == TEXT
        drawn = await lines.insert(kind(amount=2))
        async with lines.edit(ID) as line:
            line.amount = 3
        assert await lines.find() == {TEXT: kind(amount=3, id=ID), drawn: kind(amount=2, id=UUID(drawn))}
        assert [*await lines.find("id = :wanted", wanted=ID)] == [TEXT]
        for wrong in ("main", TEXT.upper(), uuid7().hex):  # each would read back as another id, or not at all
            with pytest.raises(ValueError, match="cannot be stored"):
                await lines.insert(kind(amount=4), id=wrong)


async def test_a_person_may_be_named_by_a_subclass_as_database_drivers_return_it(tmp_path):
    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "keys.db") as journal:
        await journal.event_stream("people", Joined).persist(Joined(ID, "Ada"))
        assert await journal.forget(type("DriverUuid", (UUID,), {})(TEXT)) == 1


async def test_an_outbox_takes_a_uuid():
    outbox = Outbox(Added)
    with closing(sqlite3.connect(":memory:")) as connection:
        outbox.create_table(connection)
        assert outbox.add(connection, ID, Added(1), event_id=ID) == TEXT
        assert [(each.stream_id, each.event_id) for each in outbox.waiting(connection)] == [(TEXT, TEXT)]


def test_synchronous_code_takes_a_uuid(tmp_path):
    with SyncJournal.open(tmp_path / "shop.db") as journal:
        journal.event_stream(ID, Added).persist(Added(1))
        assert journal.repository(TOTAL, Added).execute(ID, Added(2)).state == 3
        assert [*journal.event_stream(TEXT, Added).query()] == [Added(1), Added(2)]
