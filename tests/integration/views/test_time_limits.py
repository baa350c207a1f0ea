"""Views advance on a server that ends the session of a long or idle transaction.

The work of each test takes longer than the limit, and each call of a handler takes a small part of it. A slow machine
only loses more sessions.
"""

from collections import Counter
from dataclasses import dataclass
from importlib.util import find_spec
from typing import Annotated

import anyio
import pytest

from calliope import Journal
from calliope.domain import Projection, ProjectionParkedError
from calliope.domain.projections import time_limits
from calliope.domain.sql_view import SqlView
from calliope.flow import Backoff
from calliope.inspection import remains_of
from calliope.personal import Personal
from tests.helpers.waiting import PATIENCE_SECONDS, until
from tests.integration.domain.view_engines import DRIVERS, engine_for, new_database, with_driver
from tests.unit.calliope.replicas import exchange, opened_journals
from tests.unit.personal.people import opened

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

IDLE, WHOLE = "idle_in_transaction_session_timeout", "transaction_timeout"
LIMIT, HANDLER_SECONDS, NUMBERS = "2s", 0.2, [*range(12)]
TABLE = "CREATE TABLE IF NOT EXISTS sale (number int)"


@dataclass
class Sold:
    number: int


@dataclass
class SoldTo:
    number: int
    email: Annotated[str | None, Personal("number")]


@pytest.fixture(params=[IDLE, WHOLE])
def limit(request):
    return request.param


@pytest.fixture
def driver():
    return DRIVERS[0]


@pytest.fixture
async def view(postgres_url, limit, driver):
    url = await new_database(with_driver(postgres_url, driver))
    async with SqlView(url) as plain:
        if not await plain.fetch("SELECT 1 FROM pg_settings WHERE name = :name", name=limit):
            pytest.skip(f"{limit} needs PostgreSQL 17; `make newer` runs this test")
    engine = engine_for(url, **{limit: LIMIT})
    async with SqlView(engine, TABLE) as view:
        yield view
    await engine.dispose()


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as journal:
        await journal.event_stream("till", Sold).persist([Sold(number) for number in NUMBERS])
        yield journal


def selling(journal, view, kind=Sold, seconds=HANDLER_SECONDS, **options):
    sales = Projection("sales", journal, view, **options)

    @sales.on(kind)
    async def sold(record, rows):
        await anyio.sleep(seconds)
        rows.write("INSERT INTO sale VALUES (:number)", number=record.data.number)

    return sales


async def finished(work):
    with anyio.fail_after(PATIENCE_SECONDS):
        return await work


async def stored(view):
    return [row[0] for row in await view.fetch("SELECT number FROM sale ORDER BY 1")]


@pytest.mark.parametrize("driver", [each for each in ("psycopg", "psycopg2", "asyncpg") if find_spec(each)])
async def test_a_backlog_is_handled_once_and_the_limit_stays(journal, view, limit, caplog):
    await finished(selling(journal, view).catch_up())
    assert await stored(view) == NUMBERS
    assert "waits because of an outage" in caplog.text
    assert await view.fetch("SELECT current_setting(:name)", name=limit) == [(LIMIT,)]


async def test_a_rebuild_and_a_check_end(journal, view):
    await selling(journal, view, seconds=0).catch_up()
    sales = selling(journal, view)
    await finished(sales.rebuild())
    assert await finished(sales.verify()) == []
    assert await stored(view) == NUMBERS


async def test_a_failing_event_is_parked_and_the_backlog_after_it_is_handled(journal, view):
    @dataclass
    class Broken:
        pass

    position = (await journal.event_stream("broken", Broken).persist(Broken())).position
    await journal.event_stream("till", Sold).persist([Sold(100 + number) for number in NUMBERS])
    sales = selling(journal, view, attempts=2, backoff=Backoff(first_seconds=0.01))
    sales.on(Broken)(lambda record, rows: 1 / 0)
    with pytest.raises(ProjectionParkedError, match="ZeroDivisionError"):
        await finished(sales.catch_up())
    assert await stored(view) == NUMBERS
    await sales.skip(position)
    await finished(sales.catch_up())
    assert await stored(view) == NUMBERS + [100 + number for number in NUMBERS]


async def test_a_stream_whose_replay_exceeds_the_limit_gets_its_order(view, limit, tmp_path, caplog):
    async with opened_journals("memory", tmp_path, "ab") as (here, there):
        await here.replicated_event_stream("till", Sold, replica_id="a", follows="observed").persist(
            [Sold(each) for each in NUMBERS[1:]]
        )
        await selling(here, view, seconds=0).catch_up()
        await there.replicated_event_stream("till", Sold, replica_id="b", follows="observed").persist(Sold(0))
        await exchange(here, there)
        sales = selling(here, view)
        sales.on_replay(lambda stream_id, rows: rows.write("DELETE FROM sale"))
        await finished(sales.catch_up())
        assert await stored(view) == NUMBERS
        assert not (await sales.status()).disorder
        assert limit == IDLE or "cannot replay stream 'till', so the view needs a rebuild" in caplog.text


async def test_an_erasure_of_many_people_ends(view, tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("till", SoldTo).persist([SoldTo(each, "a@example.org") for each in [*NUMBERS, 99]])
        sales = selling(journal, view, SoldTo, seconds=0)

        @sales.on_forgotten
        async def forgotten(person, rows):
            await anyio.sleep(HANDLER_SECONDS)
            rows.write("UPDATE sale SET number = -1 WHERE number = :number", number=int(person))
            rows.write("INSERT INTO sale VALUES (-2)")  # counts the calls that were committed

        await sales.catch_up()
        await journal.forget(*NUMBERS)
        await finished(sales.catch_up())
        assert Counter(await stored(view)) == {-1: len(NUMBERS), -2: len(NUMBERS), 99: 1}
        assert not (await remains_of(journal, *NUMBERS)).views


async def test_the_limit_ends_a_stuck_handler_each_time_and_the_log_names_it(journal, view, caplog, monkeypatch):
    monkeypatch.setattr(time_limits, "ATTEMPTS_PER_REMINDER", 2)
    sales = Projection("sales", journal, view)

    @sales.on(Sold)
    async def stuck(record, rows):
        session = (await rows.execute("SELECT pg_backend_pid()")).scalar_one()

        async def has_ended():
            return not await view.fetch("SELECT 1 FROM pg_stat_activity WHERE pid = :pid", pid=session)

        await until(has_ended)

    async with sales.running():
        await until(lambda: "has lost its database session in 2 transactions in a row" in caplog.text)
    assert await stored(view) == []
