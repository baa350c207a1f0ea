"""Every part leaves a primary that hangs once a standby has taken over, and never leaves a healthy one."""

import logging
from collections.abc import Iterator
from contextlib import AsyncExitStack, closing, contextmanager
from importlib import import_module

import anyio
import psycopg2
import pytest
from sqlalchemy import event
from sqlalchemy.ext.asyncio import create_async_engine

from calliope.domain.sql_view import SqlView
from calliope.stores.postgres.client import takeover
from tests.helpers.counting_proxy import counting_proxy
from tests.helpers.folders import temporary_files_in_memory
from tests.helpers.waiting import until
from tests.integration.reaching.parts import DRIVERS, PARTS, SOLD, Part, given
from tests.integration.reaching.places import (
    PATIENCE_SECONDS,
    Pair,
    Place,
    lead,
    pair_of_servers,
    sql,
    wait_until_copied,
)

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

ENGINE_DRIVERS = [driver for driver in DRIVERS if driver != "psycopg2"]

needs_psycopg = pytest.mark.skipif("psycopg" not in DRIVERS, reason="the tests start PgBouncer with psycopg 3")


@pytest.fixture(autouse=True)
def _short_silence(monkeypatch):
    monkeypatch.setattr(takeover, "SUSPECT_SECONDS", 0.6)
    monkeypatch.setattr(takeover, "ASK_SECONDS", 0.7)
    monkeypatch.setenv("PGCONNECT_TIMEOUT", "5")  # for the application's engines


@pytest.fixture
def own_pair() -> Iterator[Pair]:
    with temporary_files_in_memory(), pair_of_servers() as pair:
        yield pair


async def write_all(parts: dict[str, Part], text: str) -> None:
    waiting = set(parts)

    async def write(name: str) -> None:
        await parts[name].write(text)
        assert text in await parts[name].read()
        waiting.remove(name)

    with anyio.move_on_after(PATIENCE_SECONDS - 5):
        async with anyio.create_task_group() as tasks:
            for name in parts:
                tasks.start_soon(write, name)
    assert not waiting


@pytest.mark.soak
@pytest.mark.parametrize("way", ["two hosts", "proxy"])
async def test_all_parts_go_on_while_the_old_primary_still_hangs(own_pair, way):
    pair, door = own_pair, lead(own_pair.primary.folder.with_name("door"), own_pair.primary)
    # An engine of asyncpg has one time limit for all its hosts, so it never gets past one that hangs.
    names = [name for name in PARTS if way == "proxy" or not name.endswith("async engine-asyncpg")]
    places = {name: Place(pair, name=f"shop_{number}") for number, name in enumerate(names)}
    async with AsyncExitStack() as stack:
        parts = {}
        for name, place in places.items():
            place.hosts = [door] if way == "proxy" else [pair.primary.folder, pair.standby.folder]
            parts[name] = await stack.enter_async_context(PARTS[name](place))
        await write_all(parts, "before")
        for name, place in places.items():
            if name.startswith("relay"):
                await until(lambda place=place: not place.sql("TABLE calliope_outbox"))
        await wait_until_copied(pair)

        with pair.primary.hanging():
            sql(pair.standby.url, "SELECT pg_promote()")
            lead(door, pair.standby)
            for place in places.values():
                place.server = pair.standby
            await write_all(parts, "during")
            for part in parts.values():
                assert await part.read() == ["before", "during"]


@contextmanager
def locked(place: Place, table: str) -> Iterator[None]:
    with closing(psycopg2.connect(place.operators_url)) as connection:
        connection.cursor().execute(f"LOCK TABLE {table} IN EXCLUSIVE MODE")
        yield


@pytest.fixture
def decisions(monkeypatch) -> list[bool]:
    """The result of each question whether another server has taken over."""
    made, decide = [], takeover.has_taken_over
    monkeypatch.setattr(takeover, "has_taken_over", lambda *given: made.append(decide(*given)) or made[-1])
    return made


@pytest.mark.parametrize("name", [name for name in PARTS if "engine" not in name])
async def test_a_slow_statement_on_a_healthy_server_is_not_cut_off(pair, name, decisions, caplog):
    place = Place(pair)
    async with PARTS[name](place) as part:
        await part.write("quick")
        async with anyio.create_task_group() as tasks:
            with locked(place, part.table):
                decisions.clear()
                tasks.start_soon(part.write, "slow")
                await until(lambda: decisions)
        assert await part.read() == ["quick", "slow"]
    assert not any(decisions)
    assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []


@pytest.mark.parametrize("driver", DRIVERS)
async def test_a_block_that_only_keeps_its_connection_raises_no_question(pair, driver, monkeypatch):
    with counting_proxy(Place(pair).url(driver)) as proxy:
        async with SqlView(proxy.url, SOLD) as view, view.reading() as rows:
            monkeypatch.setattr(takeover, "SUSPECT_SECONDS", 0.2)
            await rows.exec_driver_sql("SELECT 1")
            monkeypatch.setattr(takeover, "ASK_SECONDS", 0.2)
            proxy.reset()
            await anyio.sleep(0.5)
            assert proxy.trips == []


@pytest.mark.parametrize("driver", ENGINE_DRIVERS)
async def test_only_the_views_statements_are_watched_in_an_engine_of_the_application(pair, driver, decisions):
    place = Place(pair)
    async with given(place, "async engine", driver) as engine, SqlView(engine, SOLD) as view:
        [(session,)] = await view.fetch("SELECT pg_backend_pid()")
        decisions.clear()
        opened = []
        event.listen(engine.sync_engine, "connect", lambda *_: opened.append(True))

        async with engine.connect() as own:
            assert (await own.exec_driver_sql("SELECT pg_backend_pid() FROM pg_sleep(1.2)")).scalar() == session
        assert opened == decisions == []

        async with anyio.create_task_group() as tasks:
            with locked(place, "sold"):
                tasks.start_soon(view.fetch, "SELECT * FROM sold FOR UPDATE")
                await until(lambda: decisions)


@pytest.mark.soak
@pytest.mark.parametrize("driver", ENGINE_DRIVERS)
async def test_a_view_gets_past_the_ping_of_a_connection_that_only_the_application_has_used(own_pair, driver):
    pair, door = own_pair, lead(own_pair.primary.folder.with_name("door"), own_pair.primary)
    engine = create_async_engine(f"postgresql+{driver}://postgres@/postgres?host={door}", pool_pre_ping=True)
    async with SqlView(engine, SOLD) as view:
        await engine.dispose()
        async with engine.connect() as own:
            await own.exec_driver_sql("SELECT 1")
        await wait_until_copied(pair)

        with pair.primary.hanging(), anyio.fail_after(PATIENCE_SECONDS):
            sql(pair.standby.url, "SELECT pg_promote()")
            lead(door, pair.standby)
            assert await view.fetch("SELECT 1") == [(1,)]
    await engine.dispose()


@needs_psycopg
@pytest.mark.soak
async def test_behind_a_pooler_only_a_statement_on_the_old_primary_is_cut_off(own_pair):
    pair, door = own_pair, lead(own_pair.primary.folder.with_name("door"), own_pair.primary)
    pgbouncer = import_module("tests.helpers.pgbouncer").pgbouncer
    with pgbouncer(f"postgresql://postgres@/postgres?host={door}", size=6) as url:
        # Their numbers of readers differ, so each has connections of its own.
        async with SqlView(url, SOLD, readers=2) as caught, SqlView(url, SOLD, readers=3) as spared:
            await wait_until_copied(pair)

            async def ask_old_primary() -> None:
                with pytest.raises(Exception, match=r"closed|EOF"):
                    await caught.fetch("SELECT pg_sleep(600)")

            with anyio.fail_after(PATIENCE_SECONDS):
                async with AsyncExitStack() as hanging, anyio.create_task_group() as tasks:
                    tasks.start_soon(ask_old_primary)
                    await until(
                        lambda: sql(pair.primary.url, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
                    )
                    hanging.enter_context(pair.primary.hanging())
                    sql(pair.standby.url, "SELECT pg_promote()")
                    lead(door, pair.standby)
                    sql(url.replace("/pooled", "/pgbouncer"), "RECONNECT")
                # This connection has last asked the old primary who it is, but the pooler has moved it since.
                assert await spared.fetch("SELECT 1 FROM pg_sleep(4)") == [(1,)]
