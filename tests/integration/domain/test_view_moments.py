"""All queries of one read see the view at the same moment, also while a rebuild switches."""

import sqlite3
from contextlib import closing
from uuid import uuid4

import pytest
from sqlalchemy import event, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.util import await_only

from calliope import StorageError
from calliope.domain.sql_view import SqlView
from tests.integration.domain import view_steps
from tests.integration.domain.clubs import MEMBERS
from tests.integration.domain.shop_classes import CLASSES, Order
from tests.integration.domain.view_steps import NUMBERS, on_postgres, place, run
from tests.integration.domain.view_steps import server as server

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


plain_club = view_steps.club

COUNT = text("SELECT count(*) FROM member")


@pytest.fixture
async def club(plain_club, server):
    if server is None:
        plain_club.database = create_async_engine(f"sqlite+aiosqlite:///{plain_club.database}")
        await execute(plain_club, "PRAGMA journal_mode=WAL")
    yield plain_club
    await plain_club.database.dispose()


async def execute(club, *statements):
    async with club.database.begin() as connection:
        for statement in statements:
            await connection.exec_driver_sql(statement)


def once_before(club, words, work):
    """Run a function before the next statement that has some words. Return a list that is empty from then on."""
    waiting = [work]

    @event.listens_for(club.database.sync_engine, "before_cursor_execute")
    def interrupt(_connection, _cursor, statement, *_):
        if waiting and words in statement:
            await_only(waiting.pop()())

    return waiting


async def test_an_object_and_its_relationships_are_of_one_moment(club):
    async with club.view(*CLASSES) as view:
        await run(club, view, place)
        once_before(club, "FROM line", lambda: execute(club, "UPDATE orders SET total = 1", "DELETE FROM line"))
        orders = [await view.get(Order, "a") for _ in range(2)]
        assert [(each.total, len(each.lines)) for each in orders] == [(0, 1), (1, 0)]


async def test_a_reader_sees_no_later_batch(club):
    async with club.view() as view, view.reading() as reader:
        assert await reader.scalar(COUNT) == 0
        await club.join("ada")
        await club.members(view).catch_up()
        assert await reader.scalar(COUNT) == 0


@pytest.fixture(params=["truncated", "exchanged", "exchanged after a long rebuild"])
async def switch(request, club):
    """Replaces the table of two members in a way that an earlier snapshot sees as empty."""
    await club.join("ada", "ben")
    async with club.view() as old, club.view(MEMBERS.replace("email TEXT", "email TEXT, n INTEGER")) as new:
        await club.members(old).catch_up()
        if request.param == "truncated":
            yield lambda: execute(club, "TRUNCATE member", "INSERT INTO member VALUES ('ada'), ('ben')")
        elif request.param == "exchanged":
            yield club.members(new).rebuild
        else:
            async with new.rebuilding("members") as beside:

                async def finish():
                    await club.members(beside).catch_up()
                    assert await new.switch("members", beside)

                yield finish


@on_postgres
async def test_a_reader_that_meets_a_switch_begins_again(club, switch):
    waiting = once_before(club, "LOCK TABLE", switch)
    async with club.view() as view, view.reading() as reader:
        assert (await reader.scalar(COUNT), waiting) == (2, [])


@on_postgres
async def test_a_query_in_a_view_of_objects_that_meets_a_switch_is_repeated(club, switch):
    waiting = once_before(club, COUNT.text, switch)
    async with club.view(*CLASSES) as view:
        assert (await view.fetch(COUNT.columns()), waiting) == ([(2,)], [])


@on_postgres
async def test_the_switch_of_another_view_fails_only_a_reader_of_its_tables(club, switch):
    async def read():
        async with view.reading() as reader:
            await switch()
            await reader.scalar(COUNT)

    async with club.view(NUMBERS) as view, view.reading():
        with pytest.raises(StorageError, match=r"replaced the table 'member'.*read again"):
            await read()


@on_postgres
async def test_a_reader_may_lack_a_table_and_catch_that_error(club):
    async with club.view(MEMBERS, NUMBERS) as view:
        await execute(club, "DROP TABLE member")
        async with view.reading() as reader:
            with pytest.raises(Exception, match="does not exist"):
                await reader.scalar(COUNT)


async def test_a_read_in_shared_memory_is_repeated_or_refused_after_a_batch():
    address = f"file:{uuid4().hex}?mode=memory&cache=shared"

    async def add_member():
        async with view.transaction("members", await view.offset("members")) as batch:
            batch.reached += 1
            batch.view.write("INSERT INTO member VALUES (:name, '')", name=str(batch.reached))

    def count_twice(session):
        if not (first := session.scalar(COUNT)):
            await_only(add_member())
        return first, session.scalar(COUNT)

    with closing(sqlite3.connect(address, uri=True)):
        async with SqlView(address, MEMBERS) as view:
            assert await view._load(count_twice) == (1, 1)
            with pytest.raises(StorageError, match="has changed during this block"):
                async with view.reading():
                    await add_member()
