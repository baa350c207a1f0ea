import os
import secrets
from dataclasses import dataclass

import anyio
import psycopg
import pytest

from calliope import Journal
from calliope.domain import Outbox, Projection, SqlView
from tests.helpers.postgres import url_of_schema

pytestmark = [pytest.mark.anyio, pytest.mark.usefixtures("without_warnings")]

POSTGRES, NATS = os.environ["CALLIOPE_TEST_POSTGRES"], os.environ["CALLIOPE_TEST_NATS"]


@dataclass
class Sold:
    amount: int


@pytest.fixture
def name():
    return f"shop_{secrets.token_hex(4)}"


@pytest.fixture(params=["postgres", "nats"])
def url(request, name):
    return url_of_schema(POSTGRES, name) if request.param == "postgres" else f"{NATS}/{name}"


async def test_a_live_query_hears_another_writer(url):
    async with Journal.open(url) as worker, Journal.open(url) as service:
        till, seen = service.event_stream("till", Sold), []
        await till.persist(Sold(0))
        with anyio.fail_after(120):
            async for sold in worker.event_stream("till", Sold).live_query().take(5):
                seen.append(sold.amount)
                await till.persist(Sold(len(seen)))
    assert seen == [0, 1, 2, 3, 4]


async def test_an_outbox_fills_a_view_and_its_next_version(url, name):
    outbox = Outbox(Sold, table=f"{name}_outbox")
    with psycopg.connect(POSTGRES) as connection:
        outbox.create_table(connection)
        outbox.add(connection, "till", [Sold(30), Sold(12)])
    async with Journal.open(url) as journal, outbox.relay(journal, POSTGRES).running():
        with anyio.fail_after(120):
            await journal.event_stream("till", Sold).live_query().take(2).run_collect()
        for version in (1, 2):
            async with SqlView(POSTGRES, f"CREATE TABLE IF NOT EXISTS {name} (amount INTEGER)") as view:
                sales = Projection(name, journal, view, version=version)
                insert = f"INSERT INTO {name} VALUES (:amount * {version})"
                sales.on(Sold)(lambda record, rows, insert=insert: rows.write(insert, amount=record.data.amount))
                await sales.catch_up()
                assert await view.fetch(f"SELECT sum(amount) FROM {name}") == [(42 * version,)]
