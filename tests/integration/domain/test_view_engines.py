"""A view works with the options, the pool and the schemas of the application's engine."""

import asyncio
import json
from datetime import date
from functools import partial

import pytest
from sqlalchemy import JSON, Column, Enum, ForeignKey, Integer, MetaData, Sequence, Table, create_engine, insert, select
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import StorageError
from calliope.domain import ProjectionParkedError
from calliope.domain.sql_view import SqlView
from tests.helpers.postgres import new_schema
from tests.integration.domain.view_steps import ADD, NUMBERS, adding, numbers, on_postgres, on_sqlite, run, stepping
from tests.integration.domain.view_steps import club as club
from tests.integration.domain.view_steps import server as server

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


SALE = Table(
    "sale",
    MetaData(),
    Column("id", Integer, Sequence("sale_number"), primary_key=True),
    Column("size", Enum("S", "L", name="size")),
    Column("follows", ForeignKey("sale.id", ondelete="CASCADE", use_alter=True)),
    Column("details", JSON),
)


def sell(rows):
    rows.write(insert(SALE), size="S")


@pytest.fixture
async def in_memory():
    engine = create_async_engine("sqlite+aiosqlite://")
    async with SqlView(engine, NUMBERS) as view:
        yield view
    await engine.dispose()


async def test_readers_and_the_writer_take_turns_on_a_single_connection(in_memory, caplog, monkeypatch):
    has_written = asyncio.Event()

    async def read():
        await has_written.wait()
        await numbers(in_memory)

    reader = asyncio.create_task(read())
    async with in_memory.transaction("numbers", 0) as batch:
        await batch.view.execute(ADD, n=1)
        monkeypatch.setattr("calliope.domain.views.engines.one_connection.TURN_SECONDS", 0)
        has_written.set()
        with pytest.raises(StorageError, match="only connection"):
            await reader
    monkeypatch.undo()
    assert await numbers(in_memory) == [1]
    assert "'memory://'" in caplog.get_records("setup")[0].message


@on_sqlite
async def test_a_handler_that_reads_on_a_single_connection_commits_nothing(club, in_memory):
    async def fail(rows):
        await rows.execute(ADD, n=2)
        await asyncio.create_task(numbers(in_memory))
        raise ValueError("too late")

    with pytest.raises(ProjectionParkedError, match="too late"):
        await run(club, in_memory, adding(1), fail)
    assert await asyncio.gather(numbers(in_memory), numbers(in_memory)) == [[1], [1]]


@on_sqlite
async def test_a_view_and_its_rebuild_encode_json_like_the_engine(club):
    options = {"json_serializer": partial(json.dumps, default=str), "json_deserializer": str}
    sale = Table("sale", MetaData(), Column("details", JSON))
    async with SqlView(create_engine(f"sqlite:///{club.database}", **options), sale) as view:
        projection = await stepping(club, view, lambda rows: rows.write(insert(sale), details=date(2020, 1, 2)))
        for work in (projection.catch_up, projection.rebuild):
            await work()
            assert await view.fetch(select(sale.c.details)) == [('"2020-01-02"',)]


@on_postgres
async def test_a_sequence_is_created_and_never_goes_back(club):
    for version, more in ((1, []), (2, []), (3, [NUMBERS])):
        async with club.view(SALE, *more) as view:
            await run(club, view, sell, version=version)
            assert await view.fetch(select(SALE.c.id)) == [(version,)]


@on_postgres
async def test_a_sequence_may_have_a_definition_of_its_own(club):
    async with club.view(SALE, "CREATE SEQUENCE IF NOT EXISTS sale_number START 100") as view:
        await run(club, view, sell)
        assert await view.fetch(select(SALE.c.id)) == [(100,)]


@on_postgres
@pytest.mark.parametrize("has_neighbour", [False, True])
async def test_a_view_in_a_translated_schema_works_and_refuses_a_rebuild(club, caplog, has_neighbour):
    async def execute(statement):
        async with club.database.begin() as connection:
            await connection.exec_driver_sql(statement)

    await execute(f"CREATE SCHEMA {(tenant := new_schema())}")
    if has_neighbour:  # and offsets as the first release has stored them
        await execute(f"CREATE TABLE {tenant}.calliope_projection (name TEXT PRIMARY KEY, position BIGINT)")
        async with club.view(SALE):
            pass
    view = SqlView(club.database.execution_options(schema_translate_map={None: tenant}), SALE)
    for _ in range(2):
        async with view:
            await run(club, view, sell)
            with pytest.raises(ValueError, match=r"schema_translate_map.*search_path"):
                await run(club, view, sell, version=2)
            async with view.reading() as connection:
                assert (await connection.execute(select(SALE.c.size))).all() == [("S",)]
    async with view:
        await view._erase_deleted()
        assert await view.fetch(f"SELECT reltuples FROM pg_class WHERE oid = '{tenant}.sale'::regclass") == [(1,)]
    await execute(f"DROP TABLE {tenant}.sale")
    async with view:
        assert caplog.text.count("were dropped") == 1
