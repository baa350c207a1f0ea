"""Views take SQL as t-strings, on each database and driver."""

from contextlib import asynccontextmanager
from decimal import Decimal

import pytest
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from calliope import Journal
from calliope.domain import Projection, SqlView
from calliope.synchronous import SyncJournal
from tests.integration.domain.view_engines import new_database
from tests.integration.views.shop import Sold, on_postgres

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

TABLE = "CREATE TABLE IF NOT EXISTS note (number INTEGER, text TEXT)"
ODD = "O'Neill'); DELETE FROM note; :number %s %(number)s \\ $1\n--"


@pytest.fixture
async def place(database):
    return await new_database(database) if isinstance(database, str) else database


@asynccontextmanager
async def handled(place, handler, *definitions):
    """Provide a view whose handler has run for the numbers 1 to 3."""
    async with Journal.open("memory://") as journal, SqlView(place, *definitions or [TABLE]) as view:
        notes = Projection("notes", journal, view)
        notes.on(Sold)(handler)
        await journal.event_stream("till", Sold).persist([Sold(n) for n in (1, 2, 3)])
        await notes.catch_up()
        yield view


async def test_each_entrance_takes_a_template(place):
    async def note(record, rows):
        number, where = record.data.n, t"WHERE text = {ODD}"
        rows.write(t"INSERT INTO note VALUES ({number}, {ODD})")
        rows.write(t"UPDATE note SET number = number + :more {where} -- AND {number}", more=10)
        rows.write(t"UPDATE note SET number = number + {100} /* {ODD} */")
        assert (await rows.execute(t"SELECT count(*) FROM note {where}")).scalar() == number
        assert await rows.fetch(t"SELECT text FROM note WHERE number = {number + 110}") == [(ODD,)]

    async with handled(place, note) as view:
        found = await view.fetch(t"SELECT number FROM note WHERE text = {ODD} ORDER BY {t'number'} LIMIT{2}")
        assert found == [(113,), (222,)]


async def test_equal_templates_are_sent_as_one_statement_with_copies_of_their_values(place):
    queued = []

    def note(record, rows):
        number, changing = record.data.n, bytearray(b"a")
        rows.write(t"INSERT INTO note VALUES ({number}, {changing})")
        rows.write(t"INSERT INTO note VALUES ({-number}, {b'bb'})")
        changing.extend(b"later")
        queued[:] = [len(values) for _, values in rows._queue]

    async with handled(place, note, "CREATE TABLE note (number INTEGER, content BYTEA)") as view:
        assert queued == [6]
        assert await view.fetch("SELECT DISTINCT length(content) FROM note ORDER BY 1") == [(1,), (2,)]


async def test_quotes_and_comments_keep_their_colons_and_percent_signs(place):
    def note(record, rows):
        rows.write(t"""INSERT INTO note VALUES ({record.data.n}, '{{"a":1}} 5% \\:b ::c:d') -- isn't :this""")

    async with handled(place, note) as view:
        [row] = await view.fetch(t'SELECT text AS "it\'s :a" FROM note WHERE number % 3 = {0} /* " :b */')
        assert row._asdict() == {"it's :a": '{"a":1} 5% \\:b ::c:d'}


@pytest.mark.parametrize(
    ("query", "text"),
    [(t"SELECT {ODD!r}", "conversion"), (t"SELECT {1:d}", "format"), (t"SELECT '{ODD}'", "inside quotes")],
)
async def test_each_entrance_refuses_a_mistake(place, query, text):
    async def note(_, rows):
        for call in (rows.write, rows.execute, rows.fetch):
            with pytest.raises(ValueError, match=text):
                await call(query)

    async with handled(place, note) as view:
        with pytest.raises(ValueError, match=text):
            await view.fetch(query)


@on_postgres
async def test_postgres_has_its_own_quotes_casts_and_brackets(place):
    async with SqlView(place, TABLE) as view:
        query = t"""SELECT {-1}::int::text, {Decimal("1.5")}::numeric, (ARRAY[{7}::int, 8, 9])[1:{2}],
            $$it's :a$$, $x$ $$ $x$, E'it\\'s', 'a\\', 1 AS a$b$ /* /* {ODD} */ isn't */, {ODD}::text"""
        assert await view.fetch(query) == [("-1", Decimal("1.5"), [7, 8], "it's :a", " $$ ", "it's", "a\\", 1, ODD)]
        for quoted in (t"SELECT $$ {ODD} $$", t"SELECT $a$ $$ {ODD} $a$", t"SELECT E'\\' {ODD} '", t'SELECT "{ODD}"'):
            with pytest.raises(ValueError, match="inside quotes"):
                await view.fetch(quoted)


class Base(DeclarativeBase):
    pass


class Total(Base):
    __tablename__ = "total"
    number: Mapped[int] = mapped_column(primary_key=True)
    cents: Mapped[int]


async def test_a_template_follows_the_objects_that_were_added_before_it(place):
    async def note(record, rows):
        rows.add(Total(number=record.data.n, cents=0))
        rows.write(t"UPDATE total SET cents = cents + {10}")
        assert await rows.fetch(t"SELECT cents FROM total WHERE number = {record.data.n}") == [(10,)]

    async with handled(place, note, Total) as view:
        assert await view.fetch(t"SELECT cents FROM total WHERE number = {1}") == [(30,)]


def test_a_program_without_await_fetches_with_a_template(tmp_path):
    with SyncJournal.open("memory://") as journal:
        notes = journal.projection(lambda opened: Projection("notes", opened, SqlView(tmp_path / "view.db", TABLE)))
        assert notes.fetch(t"SELECT {ODD}") == [(ODD,)]
