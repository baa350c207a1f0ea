"""A server that refuses the functions of its write-ahead log, as Amazon Aurora is reported to do."""

from contextlib import nullcontext

import psycopg
import pytest

from calliope import Journal, UntypedEvent
from crdts import GCounter
from replication import Node
from tests.helpers.pgbouncer import pgbouncer
from tests.integration.postgres.databases import database, happened, values

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

FUNCTIONS = "pg_last_wal_replay_lsn", "pg_last_wal_receive_lsn", "pg_current_wal_lsn", "pg_current_wal_insert_lsn"
MISSING = "ALTER FUNCTION pg_catalog.{0}() RENAME TO former_{0};"
UNSUPPORTED = (
    MISSING + "CREATE FUNCTION pg_catalog.{0}() RETURNS pg_lsn LANGUAGE plpgsql AS"
    " $$BEGIN RAISE EXCEPTION 'not supported' USING ERRCODE = 'feature_not_supported'; END$$"
)


@pytest.fixture(params=[UNSUPPORTED, MISSING], ids=["unsupported", "missing"])
def url(request, running):
    with database(running.url) as url:
        with psycopg.connect(url.partition("&schema=")[0]) as connection:
            for name in FUNCTIONS:
                connection.execute(request.param.format(name))
        yield url


@pytest.mark.parametrize("way", ["direct", "pgbouncer"])
async def test_a_journal_and_its_keys_work(url, way, caplog):
    with pgbouncer(url.partition("&schema=")[0]) if way == "pgbouncer" else nullcontext(url) as address:
        for number in range(2):
            async with Journal.open(address, keys=address) as journal:
                await journal.event_stream("a", UntypedEvent).persist(happened(number))
                await journal.replicated_event_stream("b", UntypedEvent, replica_id="a", follows="observed").persist(
                    happened(number)
                )
                assert await values(journal) == [*range(number + 1)]
    assert not caplog.records


async def test_a_node_works(url):
    for count in (1, 2):
        async with Node.open(url, replica_id="a") as node:
            await node.replicator.update("n", GCounter, GCounter.increment)
            assert (await node.replicator.find("n")).value == count
