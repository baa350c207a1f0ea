"""A handler reads another view that has personal data. No erasure is sure to reach what it copies."""

from contextlib import nullcontext, suppress
from unittest.mock import patch

import anyio
import pytest
from sqlalchemy import column, insert, select, table

from calliope import Journal
from calliope.domain import InMemory, Projection, ProjectionParkedError, SqlView
from calliope.domain.views.batch import sources
from tests.unit.personal.people import ADA, Moved, Registered, opened

pytestmark = pytest.mark.anyio

WARNING = "reads the view of projection 'people'"

PERSON = "CREATE TABLE IF NOT EXISTS person (id TEXT, email TEXT)"
COUNTRY = "CREATE TABLE IF NOT EXISTS country (code TEXT)"
PARCEL = "CREATE TABLE IF NOT EXISTS parcel (label TEXT)"


@pytest.fixture
async def journal(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("ada", Registered).persist(Registered("ada", ADA))
        await journal.event_stream("moves", Moved).persist([Moved("ada", "GB"), Moved("ada", "IT")])
        yield journal


@pytest.fixture
def database(view):
    return view.path or view._connections.writing()


@pytest.fixture
async def people(journal, database):
    """A view with personal data, beside one without. Its handler reads its own table."""
    async with SqlView(database, PERSON) as people, SqlView(database, COUNTRY) as countries:
        projection, other = Projection("people", journal, people), Projection("countries", journal, countries)
        other.on(Moved)(lambda record, rows: rows.write("INSERT INTO country VALUES (:c)", c=record.data.country))

        @projection.on(Registered)
        async def registered(record, rows):
            await rows.fetch("SELECT * FROM person")
            rows.write("INSERT INTO person VALUES (:id, :email)", id=record.data.customer_id, email=record.data.email)

        await projection.catch_up()
        await other.catch_up()
        yield people


def refused(is_refused=True):
    refusal = "keeps_personal_data=False. The data come from the view of projection 'people'"
    return pytest.raises(ProjectionParkedError, match=refusal) if is_refused else nullcontext()


async def parcels(journal, database, handler, step=Projection.catch_up, **options):
    async with SqlView(database, PARCEL) as view:
        projection = Projection("parcels", journal, view, **options)
        projection.on(Moved)(handler)
        if options.get("keeps_personal_data"):
            projection.on_forgotten(lambda person, rows: rows.write("DELETE FROM parcel"))
        await step(projection)


@pytest.mark.parametrize(
    ("statement", "is_refused"),
    [
        ("INSERT INTO parcel SELECT email FROM person", 1),
        (insert(table("parcel", column("label"))).from_select(["label"], select(table("person", column("id")))), 1),
        ("INSERT INTO parcel SELECT code AS person FROM country", 0),
        ("INSERT INTO parcel VALUES ('execute'), ('a note from person 17')", 0),
    ],
)
async def test_a_statement_that_reads_its_table_is_refused(journal, database, people, statement, is_refused, caplog):
    with refused(is_refused):
        await parcels(journal, database, lambda record, rows: rows.write(statement))
    async with SqlView(database, PARCEL) as view:
        assert bool(await view.fetch("SELECT * FROM parcel")) != is_refused
    assert WARNING not in caplog.text


@pytest.mark.parametrize(("keeps", "warnings"), [(True, 1), (False, 0)])
async def test_a_query_warns_in_spite_of_a_handler_for_erasures(journal, database, people, keeps, warnings, caplog):
    async def moved(record, rows):
        await rows.fetch("SELECT email FROM person")

    await parcels(journal, database, moved, keeps_personal_data=keeps)
    assert caplog.text.count(WARNING) == warnings


@pytest.mark.parametrize("way", ["fetch", "reading"])
async def test_any_target_refuses_if_its_handler_queries_the_view(journal, people, way, caplog):
    await people.fetch("SELECT email FROM person")
    assert not caplog.text
    projection = Projection("labels", journal, InMemory[list[str]](list))

    @projection.on(Moved)
    async def moved(record, labels):
        if way == "fetch":
            labels += await people.fetch("SELECT email FROM person")
        else:
            async with people.reading() as connection:
                labels += await connection.exec_driver_sql("SELECT email FROM person")

    with refused():
        await projection.catch_up()


@pytest.mark.parametrize(
    ("sql", "tables"),
    [
        ('SELECT a, b from x c JOIN\n"y" ON true', "x y"),
        ("SELECT (SELECT max(a) FROM S.X), b FROM y AS c, z p WHERE f(a, b) ORDER BY 1, d", "x y z"),
        ("DELETE FROM x USING y, z WHERE a = 'from b'", "x y z"),
    ],
)
def test_the_tables_of_a_statement(sql, tables):
    assert sources._read_by(sql) == set(tables.split())


async def test_a_rebuild_is_refused_too(journal, database, people):
    async def moved(record, rows):
        await (people if people.path else rows).fetch("SELECT email FROM person")  # SQLite rebuilds in another file

    with refused():
        await parcels(journal, database, moved, Projection.rebuild if people.can_rebuild else Projection.catch_up)


def writing(statement):
    return lambda record, rows: rows.write(statement)


@pytest.mark.parametrize(("source", "warnings"), [("person", 1), ("country", 0)])
async def test_a_worker_without_keys_warns_too(database, people, source, warnings, caplog):
    async with Journal.open("memory://") as journal:
        await journal.event_stream("moves", Moved).persist(Moved("ada", "FR"))
        await parcels(journal, database, writing(f"INSERT INTO parcel SELECT 'x' FROM {source}"))
    assert caplog.text.count(WARNING) == warnings


@pytest.mark.parametrize(("seconds", "warnings"), [(-1, 1), (3_600, 0)])
async def test_a_worker_without_keys_looks_for_new_views_only_now_and_then(
    journal, database, seconds, warnings, monkeypatch, caplog
):
    monkeypatch.setattr(sources, "TRUSTED_SECONDS", seconds)
    async with Journal.open("memory://") as plain, SqlView(database, PERSON) as people:
        labels, source = Projection("labels", plain, InMemory(list)), Projection("people", journal, people)
        labels.on(Moved)(lambda record, view: people.fetch("SELECT email FROM person"))
        source.on(Registered)(lambda record, rows: None)
        for _ in range(2):
            await plain.event_stream("moves", Moved).persist(Moved("ada", "FR"))
            await labels.catch_up()
            await source.catch_up()
    assert caplog.text.count(WARNING) == warnings


@pytest.mark.parametrize(("kind", "is_refused"), [(Registered, 1), (Moved, 0)])
async def test_a_read_of_a_view_in_memory_counts(journal, tmp_path, kind, is_refused, caplog):
    source = Projection("people", journal, people := InMemory(list))
    source.on(kind)(lambda record, view: view.append(len(people.view)))
    await source.catch_up()
    await source.rebuild()
    assert people.view
    assert not caplog.text
    with refused(is_refused):
        await parcels(journal, tmp_path / "parcels.db", lambda record, rows: rows.write(f"SELECT {len(people.view)}"))


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_block_that_ends_early_counts(journal, people, is_cancelled):
    projection = Projection("labels", journal, InMemory(list))

    @projection.on(Moved)
    async def moved(record, labels):
        with suppress(KeyError), anyio.CancelScope() as scope:
            async with people.reading() as connection:
                labels += await connection.exec_driver_sql("SELECT email FROM person")
                if not is_cancelled:
                    raise KeyError
                scope.cancel()
                await anyio.sleep_forever()

    with refused():
        await projection.catch_up()


def test_the_view_in_memory_behaves_like_an_attribute():
    target = InMemory(list)
    with patch.object(target, "view", [1]):
        assert target.view == vars(target)["view"] == [1]
    assert target.view == []
