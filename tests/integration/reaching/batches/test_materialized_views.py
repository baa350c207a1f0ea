"""A materialized view has rows of its own, which rebuilds and erasures must reach."""

import pytest

from calliope.domain import Projection, SqlView
from calliope.inspection import remains_of
from tests.integration.reaching.parts import DRIVERS
from tests.unit.personal.people import ADA, Registered, opened

pytestmark = [pytest.mark.anyio, pytest.mark.parametrize("view", DRIVERS, indirect=True)]

PERSON = "CREATE TABLE IF NOT EXISTS person (id TEXT, email TEXT)"
MAILING = 'CREATE MATERIALIZED VIEW IF NOT EXISTS "Mailing" AS SELECT email FROM person'
SECOND = 'CREATE MATERIALIZED VIEW IF NOT EXISTS copied AS SELECT email FROM "Mailing"'


@pytest.fixture
async def journal(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("ada", Registered).persist(Registered("ada", ADA))
        yield journal


def people(journal, view, spell=str, **options):
    projection = Projection("people", journal, view, **options)

    @projection.on(Registered)
    def registered(record, rows):
        rows.write("INSERT INTO person VALUES (:id, :e)", id=record.data.customer_id, e=spell(record.data.email))
        rows.write('REFRESH MATERIALIZED VIEW "Mailing"')
        rows.write("REFRESH MATERIALIZED VIEW copied")

    return projection


@pytest.mark.parametrize(("selected", "expected"), [("email", ADA.upper()), ("id AS email", "ada")])
async def test_a_rebuild_gives_them_its_rows_and_definitions(journal, view, selected, expected, caplog):
    async with SqlView(engine := view._connections.writing(), PERSON, MAILING, SECOND) as old:
        await people(journal, old).catch_up()
    async with SqlView(engine, PERSON, MAILING.replace("email", selected), SECOND) as new:
        await people(journal, new, str.upper, version=2).catch_up()
        assert await new.fetch("SELECT email FROM copied") == [(expected,)]
    assert not caplog.text


async def test_a_rebuild_keeps_them_and_what_uses_them(journal, view):
    async with SqlView(view._connections.writing(), PERSON, MAILING, SECOND) as own:
        await people(journal, own).catch_up()
        async with view._connections.writing().begin() as connection:
            await connection.exec_driver_sql("CREATE VIEW report AS SELECT * FROM copied")
        await people(journal, own, str.upper).rebuild()
        assert await own.fetch("SELECT email FROM report") == [(ADA.upper(),)]


@pytest.mark.parametrize("has_handler", [False, True])
async def test_an_erasure_reaches_them(journal, view, has_handler, caplog):
    async with SqlView(view._connections.writing(), PERSON, MAILING, SECOND) as own:
        projection = people(journal, own)
        if has_handler:
            projection.on_forgotten(lambda person, rows: rows.write("DELETE FROM person"))
        await projection.catch_up()
        await journal.forget("ada")
        await projection.catch_up()
        assert (ADA,) not in await own.fetch('SELECT email FROM copied UNION SELECT email FROM "Mailing"')
    assert not await remains_of(journal, "ada")
    assert not caplog.text


async def test_an_erasure_warns_of_one_that_is_not_among_the_definitions(journal, view, caplog):
    async with SqlView(view._connections.writing(), PERSON, MAILING, SECOND) as own:
        await (projection := people(journal, own)).catch_up()
        async with view._connections.writing().begin() as connection:
            await connection.exec_driver_sql("CREATE VIEW between_both AS SELECT * FROM person")
            await connection.exec_driver_sql("CREATE MATERIALIZED VIEW monthly AS SELECT * FROM between_both")
        await journal.forget("ada")
        await projection.catch_up()
        assert await own.fetch("SELECT email FROM monthly") == [(ADA,)]
    assert ["views ['monthly'] may keep data" in each.message for each in caplog.records] == [True]
