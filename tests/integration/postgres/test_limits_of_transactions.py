"""Workers other than SQL views advance on a server that ends the session of a long or idle transaction."""

from dataclasses import dataclass
from datetime import UTC, datetime

import anyio
import psycopg
import pytest

from calliope import Journal
from calliope.domain import (
    AtLeastOnce,
    Complete,
    JournalOffsets,
    Once,
    Outbox,
    Process,
    ProcessManager,
    Projection,
    Scheduler,
    Send,
)
from calliope.domain.outbox.storing import Storing
from replication import Node
from replication.records import Records
from tests.helpers.outboxes import Placed, numbers
from tests.helpers.waiting import PATIENCE_SECONDS, until
from tests.integration.postgres.databases import database

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

LIMIT_SECONDS = 2
TOO_LONG_SECONDS = LIMIT_SECONDS + 0.2


@dataclass
class Ship:
    number: int


@pytest.fixture(params=["idle_in_transaction_session_timeout", "transaction_timeout"])
def url(request, postgres_url):
    with psycopg.connect(postgres_url) as server:
        if not server.execute("SELECT FROM pg_settings WHERE name = %s", [request.param]).rowcount:
            pytest.skip(f"{request.param} needs PostgreSQL 17; `make newer` runs this test")
    with database(postgres_url, f"{request.param} = '{LIMIT_SECONDS}s'") as url:
        yield url


async def test_partitions_processes_and_jobs_hold_no_transaction_while_a_handler_runs(url, caplog):
    begun, done = [], []

    def slow(name):
        async def handler(*_, **__):
            begun.append(name)
            await anyio.sleep(TOO_LONG_SECONDS)
            done.append(name)

        return handler

    async with Journal.open(url) as journal:
        mails = Projection("mails", journal, AtLeastOnce(None, JournalOffsets(journal)), partitions=2)
        mails.on(Placed)(slow("partition"))
        process = Process(None, lambda _: "1", lambda *_: [Send(Ship(1), to="a"), Complete()], lambda *_: None)
        shipping = ProcessManager(
            journal, "shipping", process, events=Placed, commands=Ship, deliver=slow("process"), unique_ids=True
        )
        scheduler = Scheduler(journal, "office", {"report": slow("job")})
        async with mails.running(), shipping.running(), scheduler.running():
            await scheduler.schedule("once", "report", Once(datetime.now(UTC)))
            await journal.event_stream("shop", Placed).persist(Placed(1))
            await until(lambda: len(done) == 3)
    assert sorted(begun) == ["job", "partition", "process"]
    assert "outage" not in caplog.text


async def test_a_relay_holds_no_transaction_while_the_journal_is_slow(url, monkeypatch):
    outbox, plain = Outbox(Placed), url.partition("&schema=")[0]
    with psycopg.connect(plain) as connection:
        outbox.create_table(connection)
        outbox.add(connection, "shop", Placed(1))
    async with Journal.open("memory://") as journal:
        store_first = Storing.store_first

        async def slowly(*arguments):
            await anyio.sleep(TOO_LONG_SECONDS)
            return await store_first(*arguments)

        monkeypatch.setattr(Storing, "store_first", slowly)
        await outbox.relay(journal, plain).catch_up()  # raises if it loses its session
        assert await numbers(journal, "shop") == [1]


class SlowTable:
    """Writes all rows of a call in one transaction, as the manual's table does."""

    def __init__(self, url):
        self.url = url

    async def stamps(self, after, through):
        query = "SELECT id, stamp FROM ship WHERE id > %s AND id <= coalesce(%s, id)"
        async with await psycopg.AsyncConnection.connect(self.url, autocommit=True) as connection:
            return dict(await (await connection.execute(query, [after, through])).fetchall())

    async def write(self, rows):
        async with await psycopg.AsyncConnection.connect(self.url) as connection:
            await connection.execute("SELECT 1")
            await anyio.sleep(0.2 * len(rows))
            for record_id, _, stamp in rows:
                await connection.execute("INSERT INTO ship VALUES (%s, %s)", [record_id, stamp])


async def test_a_mirror_writes_fewer_rows_at_once(url, tmp_path):
    table, ships = SlowTable(url.partition("&schema=")[0]), {f"ship-{number}": Ship(number) for number in range(12)}
    with psycopg.connect(table.url, autocommit=True) as connection:
        connection.execute("CREATE TABLE ship (id text, stamp bytea)")
    async with Node.open("memory://", replica_id="a") as node, Records.open(node, tmp_path / "index") as records:
        collection = await records.collection("ships", Ship)
        await collection.insert_many(ships)
        with anyio.fail_after(PATIENCE_SECONDS):
            async with collection.mirror(table) as mirror:
                await mirror.catch_up()
    assert (await table.stamps("", None)).keys() == ships.keys()
