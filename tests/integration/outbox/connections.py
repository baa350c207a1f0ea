"""Uses an outbox through each kind of connection, and checks what is relayed."""

import asyncio
from contextlib import ExitStack
from pathlib import Path

import pytest
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from calliope import Journal
from calliope.domain import OutboxError
from tests.helpers.outboxes import Placed, numbers

ROOT = Path(__file__).parents[3]


async def relayed(outbox, url):
    async with Journal.open("memory://") as journal:
        await outbox.relay(journal, url).catch_up()
        return await numbers(journal, "order-%s?")


def use(outbox, connection):
    for _ in range(2):
        outbox.create_table(connection)
        connection.commit()
    for number, end in enumerate([connection.commit, connection.rollback, connection.commit]):
        outbox.add(connection, "order-%s?", Placed(number))
        assert outbox.waiting(connection)[-1].data == Placed(number)
        end()


async def use_async(outbox, connection):
    await outbox.create_table_async(connection)
    await connection.commit()
    for number, end in enumerate([connection.commit, connection.rollback, connection.commit]):
        await outbox.add_async(connection, "order-%s?", Placed(number))
        assert (await outbox.waiting_async(connection))[-1].data == Placed(number)
        await end()
    with pytest.raises(TypeError, match=r"is asynchronous: use `await outbox\.add_async"):
        outbox.add(connection, "order", Placed(9))


async def check_sqlalchemy(url, outbox):
    with ExitStack() as stack:
        engine = create_engine(url)
        stack.callback(engine.dispose)
        for connection in (engine.connect(), Session(engine), scoped_session(sessionmaker(engine))):
            stack.callback(connection.close)
            use(outbox, connection)
        with (
            engine.execution_options(isolation_level="AUTOCOMMIT").begin() as connection,
            pytest.raises(OutboxError, match="autocommit"),
        ):
            outbox.add(connection, "order-%s?", Placed(9))
    assert await relayed(outbox, url) == [0, 2] * 3


async def check_async_sqlalchemy(url, outbox):
    engine = create_async_engine(url.replace("sqlite:", "sqlite+aiosqlite:").replace("+psycopg2", "+asyncpg"))
    try:
        scoped = async_scoped_session(async_sessionmaker(engine), asyncio.current_task)
        for connection in (await engine.connect(), AsyncSession(engine), scoped):
            await use_async(outbox, connection)
            await connection.close()
        async with engine.execution_options(isolation_level="AUTOCOMMIT").begin() as connection:
            with pytest.raises(OutboxError, match="autocommit"):
                await outbox.add_async(connection, "order-%s?", Placed(9))
    finally:
        await engine.dispose()
    assert await relayed(outbox, url) == [0, 2] * 3
