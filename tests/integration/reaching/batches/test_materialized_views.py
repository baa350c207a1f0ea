"""A materialized view has rows of its own, which neither a rebuild nor an erasure reaches."""

import pytest

from calliope.domain import Projection, SqlView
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
    "CREATE MATERIALIZED VIEW unrelated AS SELECT lower(version())",
]
NAMED = """views ['"Mailing"', 'far', 'aged', 'exported', 'through']"""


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


async def test_an_erasure_names_them(journal, people, caplog):
    await journal.forget("ada")
    await people.catch_up()
    assert (ADA,) not in await people.target.fetch("SELECT email FROM person")
    assert [f"{NAMED} may keep data" in each.message for each in caplog.records] == [True]


async def test_a_role_that_cannot_follow_them_names_all(people, pair, caplog):
    url = f"postgresql://postgres@/shop?host={pair.primary.folder}"
    sql(url, "REVOKE SELECT ON pg_rewrite FROM PUBLIC")
    try:
        await people.target.erase_deleted()
    finally:
        sql(url, "GRANT SELECT ON pg_rewrite TO PUBLIC")
    assert "'through', 'unrelated'] may keep data" in caplog.text
