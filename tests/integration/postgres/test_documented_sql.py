"""The SQL examples in the documentation work: the rights of roles, and partitions."""

import re
from contextlib import aclosing
from pathlib import Path
from random import Random

import anyio
import anyio.to_thread
import psycopg
import pytest

from calliope import (
    Condition,
    Journal,
    JournalFormatError,
    Query,
    UntypedEvent,
)
from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres.client import address as postgres_address
from calliope.stores.postgres.writing.transactions import COMMITS_ALONE_MIN
from calliope.testing.requests import append_of
from tests.helpers.postgres import OwnServer, new_schema, url_of_schema
from tests.integration.postgres.databases import database
from tests.integration.postgres.statements import PATIENCE_SECONDS, of, value_of
from tests.integration.postgres.workers import fleet, stores, warnings_in

pytestmark = pytest.mark.anyio


def documented(number: int) -> str:
    """Return one of the SQL examples in the documentation, which use a schema `orders`."""
    docs = Path(__file__).parents[3] / "docs"
    text = "".join((docs / folder / "postgresql.md").read_text() for folder in ("stores", "reference/details"))
    return re.findall(r"^```sql\n(.*?)^```", text, re.DOTALL | re.MULTILINE)[number]


async def test_roles_need_no_more_than_the_documented_rights(running: OwnServer) -> None:
    url = url_of_schema(running.url, "orders")
    shop, reporter = url.replace("postgres:@", "shop@"), url.replace("postgres:@", "reporter@")
    async with Journal.open(url) as journal:
        await journal.event_stream("a", UntypedEvent).persist(UntypedEvent("Happened", 1))
    of(url, documented(0))
    async with Journal.open(shop) as journal:
        stream = journal.event_stream("a", UntypedEvent)
        await stream.persist(UntypedEvent("Other", 2), tags=["red"], event_id="id")
        await journal.snapshots.save_snapshot("a", {"sum": 3}, sequence_number=2)
        assert [event.data for event in await stream.query().run_collect()] == [1, 2]
        with pytest.raises(JournalFormatError, match="permission denied"):
            await journal.replicated_event_stream("b", UntypedEvent, replica_id="berlin", follows="observed").persist(
                UntypedEvent("Happened", 1)
            )
        with pytest.raises(JournalFormatError, match="this role may not create it"):
            await PostgresStore.open(url_of_schema(running.url.replace("postgres:@", "shop@"), new_schema()))
    of(url, documented(1))
    async with Journal.open(shop) as journal:
        replicated = journal.replicated_event_stream("b", UntypedEvent, replica_id="berlin", follows="observed")
        await replicated.persist(UntypedEvent("Happened", 3))
        assert [event.data for event in await replicated.query().run_collect()] == [3]
    of(url, documented(4))
    async with aclosing(await PostgresStore.open(shop)) as store:
        for stream_id in ("old", "old", "new"):
            await store.append(append_of(stream_id, tags=("old",)))
        assert await store.remove_events("old", through=1) == 1
        assert await store.delete_stream("old")
    of(url, documented(2))
    async with Journal.open(reporter) as reading, Journal.open(shop) as journal:
        with pytest.raises(JournalFormatError, match=r"cannot be used as a journal .*permission denied"):
            await reading.event_stream("a", UntypedEvent).persist(UntypedEvent("Happened", 4))
        seen: list[object] = []
        with anyio.fail_after(PATIENCE_SECONDS):
            async with anyio.create_task_group() as group:
                live = reading.event_stream("a", UntypedEvent).live_query().take(3).map(lambda event: event.data)
                group.start_soon(live.run_for_each, seen.append)
                await journal.event_stream("a", UntypedEvent).persist(UntypedEvent("Happened", 5))
        assert seen == [1, 2, 5]


@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("parameters", ["", "&group_commit=yes"])
async def test_workers_with_the_rights_for_plain_streams_write_in_any_order(
    running: OwnServer, parameters: str
) -> None:
    """The way of a write depends on its size and on the last writes of all workers. No way may need another right."""
    role, schema, random = new_schema(), new_schema(), Random(1)
    url = url_of_schema(running.url, schema) + parameters
    async with stores(url):
        of(url, documented(0).replace("shop", role).replace("orders", schema))
        if parameters:
            of(url, f"GRANT SELECT, INSERT, UPDATE, DELETE ON calliope_offer_1 TO {role}")
    async with Journal.open(f"{url}&user={role}") as one, Journal.open(f"{url}&user={role}") as other:
        count = 0
        for turn in range(16):
            for step in range(random.choice([1, 2, 3, COMMITS_ALONE_MIN + 2])):
                stream = (one, other)[turn % 2].event_stream(random.choice(["a", "a", f"b{turn}"]), UntypedEvent)
                unless = random.choice([None, Condition(Query(tags="blue", types="Other"))])
                for _ in range(random.choice([1, 2])):
                    await stream.persist(UntypedEvent("Happened", 1), event_id=f"{turn}-{step}", unless=unless)
                count += 1
        assert len(await one.records(event_type=UntypedEvent).run_collect()) == count


async def test_the_events_are_divided_into_the_documented_partitions(running: OwnServer) -> None:
    schema = new_schema()
    url = url_of_schema(running.url, schema)

    async def persist(journal: Journal, numbers: range) -> None:
        for n in numbers:
            stream = journal.event_stream(f"s-{n % 3}", UntypedEvent)
            await stream.persist([UntypedEvent("Happened", n)] * 2, tags={f"t-{n % 2}"}, event_id=f"id-{n}")

    async with Journal.open(url) as journal:
        await persist(journal, range(4))
    of(url, documented(3).replace("orders.", f"{schema}.").replace("100000001", "11").replace("200000001", "21"))
    async with Journal.open(url) as journal:
        await persist(journal, range(2, 20))
        records = await journal.records(event_type=UntypedEvent).run_collect()
        assert [(record.position, record.data.data) for record in records] == [(n + 1, n // 2) for n in range(40)]
        stream = await journal.event_stream("s-1", UntypedEvent).records().run_collect()
        assert [record.sequence_number for record in stream] == list(range(1, 15))
        assert len(await journal.records(tags="t-1", event_type=UntypedEvent).run_collect()) == 20
    with psycopg.connect(postgres_address.PostgresAddress.parse(url).conninfo) as connection:
        counts = [
            connection.execute(f"SELECT count(*) FROM {schema}.event_{part}".encode()).fetchall()[0][0]
            for part in (1, 2, 3)
        ]
    assert counts == [5, 5, 10]


@pytest.mark.event_loops("asyncio")
async def test_the_documented_role_shares_commits_and_the_documented_statements_remove_them(running, offers, caplog):
    page = (Path(__file__).parents[3] / "docs/stores/many-workers.md").read_text()
    grant, remove = re.findall(r"^```sql\n(.*?)^```", page, re.DOTALL | re.MULTILINE)
    (truncate,) = re.findall(r"`(SET .*? TRUNCATE .*?)`", page)
    role = new_schema()
    with database(running.url) as plain:
        url = f"{plain}&group_commit=yes"
        async with stores(url):
            of(url, (documented(0) + grant).replace("shop", role))
        async with fleet(*[f"{url}&user={role}"] * 2) as workers:
            assert (set(offers), warnings_in(caplog)) == ({True}, [])
            of(url, truncate)
            await workers[0].append(append_of("a", event_id="id", tags=("red",)))
            assert set(offers) == {True}
        of(url, remove)
        assert value_of(url, "SELECT count(*) FROM pg_proc WHERE pronamespace = 'orders'::regnamespace") == 0
        assert value_of(url, "SELECT count(*) FROM pg_class WHERE relpersistence = 'u'") == 0
