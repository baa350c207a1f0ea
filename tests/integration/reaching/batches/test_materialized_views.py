"""A materialized view has rows of its own, which an erasure must reach too."""

import pytest

from calliope.domain import Projection, SqlView
from calliope.inspection import remains_of
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import sql
from tests.unit.personal.people import ADA, Registered, opened

pytestmark = [pytest.mark.anyio, pytest.mark.parametrize("view", DRIVERS, indirect=True)]

PERSON = "CREATE TABLE IF NOT EXISTS person (id TEXT, email TEXT)"
MAILING = 'CREATE MATERIALIZED VIEW IF NOT EXISTS "Mailing" AS SELECT email FROM person'

OUTSIDE = [
    "CREATE VIEW near AS SELECT email FROM person",
    # Since version 17, PostgreSQL fills a materialized view without the session's search path.
    "CREATE FUNCTION by_text() RETURNS text LANGUAGE sql AS 'SELECT max(email) FROM public.near'",
    "CREATE FUNCTION parsed() RETURNS text LANGUAGE sql RETURN by_text()",
    "CREATE MATERIALIZED VIEW far AS SELECT parsed()",
    "CREATE TABLE former () INHERITS (person)",
    "CREATE MATERIALIZED VIEW aged AS SELECT * FROM former WITH NO DATA",
    "CREATE MATERIALIZED VIEW exported AS SELECT query_to_xml('TABLE public.person', true, true, '')",
    "CREATE MATERIALIZED VIEW through AS SELECT * FROM near",
    "CREATE MATERIALIZED VIEW further AS SELECT * FROM through",
    "CREATE MATERIALIZED VIEW unrelated AS SELECT lower(version())",
]
NAMED = """views ['far', 'exported']"""


@pytest.fixture
async def journal(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("ada", Registered).persist(Registered("ada", ADA))
        yield journal


@pytest.fixture
async def people(journal, view):
    async with SqlView(engine := view._connections.writing(), PERSON, MAILING) as own:
        projection = Projection("people", journal, own)

        @projection.on(Registered)
        def registered(record, rows):
            rows.write("INSERT INTO person VALUES (:id, :e)", id=record.data.customer_id, e=record.data.email)
            rows.write('REFRESH MATERIALIZED VIEW "Mailing"')

        await projection.catch_up()
        async with engine.begin() as connection:
            for statement in OUTSIDE:
                await connection.exec_driver_sql(statement)
        yield projection


async def test_a_rebuild_does_not_wait_for_their_readers(people, caplog):
    async with people.target.reading() as connection:
        await connection.exec_driver_sql('SELECT * FROM "Mailing"')
        await people.rebuild()
    assert not caplog.text


async def test_an_erasure_refreshes_them_and_names_those_that_it_cannot_follow(journal, people, caplog):
    await journal.forget("ada")
    await people.catch_up()
    for relation in ("person", '"Mailing"', "through", "further"):
        assert await people.target.fetch(f"SELECT email FROM {relation}") == [("",)]
    assert not await remains_of(journal, "ada")
    assert [f"{NAMED} may keep data" in each.message for each in caplog.records] == [True]


async def test_an_erasure_is_incomplete_while_a_reader_keeps_one_from_being_refreshed(journal, people):
    await journal.forget("ada")
    async with people.target._connections.writing().connect() as connection:
        await connection.execution_options(isolation_level="READ COMMITTED")
        await connection.exec_driver_sql("SELECT * FROM further")
        await connection.exec_driver_sql("SHOW search_path")  # drops the snapshot, which would hold up the vacuum
        await people.catch_up()
        assert "cannot refresh the materialized view further" in str(await remains_of(journal, "ada"))
    await people.catch_up()
    assert not await remains_of(journal, "ada")


async def test_a_role_that_cannot_follow_them_names_all(people, pair, caplog):
    url = f"postgresql://postgres@/shop?host={pair.primary.folder}"
    sql(url, "REVOKE SELECT ON pg_rewrite FROM PUBLIC")
    try:
        await people.target._erase_deleted()
    finally:
        sql(url, "GRANT SELECT ON pg_rewrite TO PUBLIC")
    assert "'further', 'unrelated'] may keep data" in caplog.text
