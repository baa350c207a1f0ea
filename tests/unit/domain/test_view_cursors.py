"""A reader of a SQLite view gets its first rows with the statement, and begins its transaction with it."""

import sqlite3
from contextlib import closing

import pytest
from sqlalchemy import text
from sqlalchemy.exc import OperationalError

from calliope.domain import SqlView
from calliope.domain.views.engines.sqlite_driver import FIRST_ROWS

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

FAILING_LATE = f"""
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {6 * FIRST_ROWS})
    SELECT i + json(iif(i < {5 * FIRST_ROWS}, '0', 'x')) + (SELECT count(*) FROM sale) FROM n
"""


@pytest.fixture
async def view(tmp_path):
    async with SqlView(tmp_path / "view.db", "CREATE TABLE IF NOT EXISTS sale (cents)") as view:
        yield view


def sell(view):
    with closing(sqlite3.connect(view.path)) as other, other:
        other.execute("INSERT INTO sale VALUES (5)")


async def test_a_stream_has_its_rows_in_order_and_reads_no_further_than_asked(view):
    async with view.reading() as connection, connection.stream(text(FAILING_LATE)) as rows:
        found = [*await rows.fetchmany(3), await rows.fetchone(), *await rows.fetchmany(3 * FIRST_ROWS)]
    assert [number for (number,) in found] == [*range(1, 3 * FIRST_ROWS + 5)]
    sell(view)
    assert await view.fetch("SELECT count(*) FROM sale") == [(1,)]  # the closed stream keeps no old moment


async def test_the_queries_of_a_block_see_one_moment(view):
    async with view.reading() as connection:
        assert await connection.scalar(text("SELECT count(*) FROM sale")) == 0
        sell(view)
        assert await connection.scalar(text("SELECT count(*) FROM sale")) == 0
    assert await view.fetch("SELECT count(*) FROM sale") == [(1,)]


async def test_a_block_without_a_query_leaves_no_transaction_for_the_next_caller(view):
    async with view.reading():
        pass
    for sales in range(3):
        assert await view.fetch("SELECT count(*) FROM sale") == [(sales,)]
        sell(view)


async def test_an_error_after_the_first_rows_is_raised_and_keeps_no_old_moment(view):
    with pytest.raises(OperationalError, match="malformed JSON"):
        await view.fetch(FAILING_LATE)
    sell(view)
    assert await view.fetch("SELECT count(*) FROM sale") == [(1,)]
