"""A handler reads another view that has personal data. No erasure is sure to reach what it copies."""

import asyncio
from contextlib import suppress
from unittest.mock import patch

import anyio
import pytest
from sqlalchemy import column, insert, select, table

from calliope import Journal
from calliope.domain import InMemory, Projection, SqlView
from calliope.domain.projections.sql.batch import sources
from calliope.domain.projections.sql.batch.sql_names import tables_read_by
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import PATIENCE_SECONDS, sql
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


async def parcels(journal, database, handler, step=Projection.catch_up, **options):
    async with SqlView(database, PARCEL) as view:
        projection = Projection("parcels", journal, view, **options)
        projection.on(Moved)(handler)
        if options.get("keeps_personal_data"):
            projection.on_forgotten(lambda person, rows: rows.write("DELETE FROM parcel"))
        await step(projection)


@pytest.mark.parametrize(
    ("statement", "warnings"),
    [
        ("INSERT INTO parcel SELECT email FROM person", 1),
        (insert(table("parcel", column("label"))).from_select(["label"], select(table("person", column("id")))), 1),
        ("INSERT INTO parcel SELECT code AS person FROM country", 0),
        ("INSERT INTO parcel VALUES ('execute'), ('a note from person 17')", 0),
    ],
)
async def test_a_statement_that_reads_its_table_warns_once(journal, database, people, statement, warnings, caplog):
    await parcels(journal, database, lambda record, rows: rows.write(statement))
    assert [WARNING in each.message for each in caplog.get_records("setup") + caplog.records] == [True] * warnings


@pytest.mark.parametrize(("keeps", "warnings"), [(True, 1), (False, 0)])
async def test_a_query_warns_in_spite_of_a_handler_for_erasures(journal, database, people, keeps, warnings, caplog):
    async def moved(record, rows):
        await rows.fetch("SELECT email FROM person")

    await parcels(journal, database, moved, keeps_personal_data=keeps)
    assert caplog.text.count(WARNING) == warnings


@pytest.mark.parametrize("way", ["fetch", "reading"])
async def test_any_target_warns_if_its_handler_queries_the_view(journal, people, way, caplog):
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

    await projection.catch_up()
    assert (len(projection.target.view), caplog.text.count(WARNING)) == (2, 1)


@pytest.mark.parametrize(
    ("sql", "tables"),
    [
        ('SELECT a, b from x c JOIN\n"y" ON true', 'x "y"'),
        ("SELECT (SELECT max(a) FROM S.X), b FROM y AS c, z p WHERE f(a, b) ORDER BY 1, d", "s.x y z"),
        ("SELECT 1 FROM x JOIN y ON f(a, b) = (c), z", "x y z"),
        ("SELECT 1 FROM (SELECT a, b FROM x) c, (y JOIN z USING (a, b))", "x y z"),
        ("DELETE FROM ONLY x USING /* from a */ y, -- from b\n z; UPDATE a SET b = 1, c = 2", "x y z"),
        ("UPDATE a SET b = 'from c', d = e IS DISTINCT FROM f FROM x RETURNING g, h", "x"),
        ("SELECT 1)) FROM x", "x"),
        ("CREATE TEMP TABLE a (b); LOCK TABLE c; INSERT INTO a TABLE x", "x"),
        ("SELECT E'it\\'s', $$it's$$, date'2026-01-01' FROM x WHERE a = 'b'", "x"),
        ("DO $$ BEGIN PERFORM a FROM x; END $$", "x"),
    ],
)
def test_the_tables_of_a_statement(sql, tables):
    assert tables_read_by(sql) == set(tables.split())


async def test_a_rebuild_warns_too(journal, database, people, caplog):
    async def moved(record, rows):
        await (people if people.path else rows).fetch("SELECT email FROM person")  # SQLite rebuilds in another file

    await parcels(journal, database, moved, Projection.rebuild if people.can_rebuild else Projection.catch_up)
    assert caplog.text.count(WARNING) == 1


async def test_a_view_that_starts_after_the_first_read_counts_through_any_other_view(journal, database, caplog):
    async with SqlView(database, PERSON) as people, SqlView(database) as reader:
        labels, source = Projection("labels", journal, InMemory(list)), Projection("people", journal, people)
        labels.on(Moved)(lambda record, view: reader.fetch("SELECT email FROM person"))
        source.on(Registered)(lambda record, rows: None)
        await labels.catch_up()
        await source.catch_up()
        assert not caplog.text
        await journal.event_stream("moves", Moved).persist(Moved("ada", "FR"))
        await labels.catch_up()
    assert caplog.text.count(WARNING) == 1


async def test_a_view_counts_as_soon_as_a_new_version_has_personal_data(journal, database, caplog):
    async with SqlView(database, PERSON) as people:
        labels = Projection("labels", journal, InMemory(list))
        labels.on(Moved)(lambda record, view: people.fetch("SELECT email FROM person"))
        for warnings, kind in enumerate((Moved, Registered)):
            source = Projection("people", journal, people)
            source.on(kind)(lambda record, rows: None)
            await source.catch_up()
            await journal.event_stream("moves", Moved).persist(Moved("ada", "FR"))
            await labels.catch_up()
            assert caplog.text.count(WARNING) == warnings


async def create(view, *statements):
    async with view._connections.writing().begin() as connection:
        for statement in statements:
            await connection.exec_driver_sql(statement)


def writing(statement):
    return lambda record, rows: rows.write(statement)


@pytest.mark.parametrize(("source", "warnings"), [("person", 1), ("country", 0)])
async def test_a_read_through_sql_views_counts(journal, database, people, source, warnings, caplog):
    await create(people, f'CREATE VIEW "Near" AS SELECT * FROM {source}', 'CREATE VIEW far AS SELECT * FROM "Near"')
    await parcels(journal, database, writing("INSERT INTO parcel SELECT 'x' FROM far"))
    assert caplog.text.count(WARNING) == warnings


@pytest.mark.parametrize(("source", "warnings"), [("person", 1), ("country", 0)])
async def test_a_read_by_a_trigger_counts(journal, database, people, source, warnings, caplog):
    copy = f"UPDATE parcel SET label = (SELECT count(*) FROM {source});"
    await create(people, PARCEL)
    if people._connections.on_postgres:
        function = f"CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN {copy} RETURN NULL; END'"
        await create(people, function, "CREATE TRIGGER fill AFTER INSERT ON parcel EXECUTE FUNCTION fill()")
    else:
        await create(people, f"CREATE TRIGGER fill AFTER INSERT ON parcel BEGIN {copy} END")
    await parcels(journal, database, writing("INSERT INTO parcel VALUES ('x')"))
    assert caplog.text.count(WARNING) == warnings


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
@pytest.mark.parametrize(
    "body",
    [
        "sql AS 'SELECT max(email) FROM person'",
        "sql RETURN (SELECT max(email) FROM person)",
        "plpgsql AS $$ DECLARE e text; BEGIN EXECUTE 'SELECT email FROM person' INTO e; RETURN e; END $$",
    ],
)
@pytest.mark.parametrize(("label", "warnings"), [("address()", 1), ("lower('address()')", 0)])
async def test_a_read_by_a_function_counts(journal, database, people, body, label, warnings, caplog):
    await create(people, f"CREATE FUNCTION address() RETURNS text LANGUAGE {body}")
    await parcels(journal, database, writing(f"INSERT INTO parcel VALUES ({label})"))
    assert caplog.text.count(WARNING) == warnings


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
    async with Journal.open("memory://") as plain, SqlView(database, PERSON) as people, SqlView(database) as reader:
        labels, source = Projection("labels", plain, InMemory(list)), Projection("people", journal, people)
        labels.on(Moved)(lambda record, view: reader.fetch("SELECT email FROM person"))
        source.on(Registered)(lambda record, rows: None)
        for _ in range(2):
            await plain.event_stream("moves", Moved).persist(Moved("ada", "FR"))
            await labels.catch_up()
            await source.catch_up()
    assert caplog.text.count(WARNING) == warnings


@pytest.mark.parametrize(("kind", "warnings"), [(Registered, 1), (Moved, 0)])
async def test_a_read_of_a_view_in_memory_counts(journal, tmp_path, kind, warnings, caplog):
    source = Projection("people", journal, people := InMemory(list))
    source.on(kind)(lambda record, view: view.append(len(people.view)))
    await source.catch_up()
    await source.rebuild()
    assert people.view
    assert not caplog.text
    await parcels(journal, tmp_path / "parcels.db", lambda record, rows: rows.write(f"SELECT {len(people.view)}"))
    assert caplog.text.count(WARNING) == warnings


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
async def test_a_read_by_a_default_counts(journal, database, people, caplog):
    function = "CREATE FUNCTION address() RETURNS text LANGUAGE sql AS 'SELECT max(email) FROM person'"
    await create(people, function, "CREATE TABLE parcel (label TEXT DEFAULT address())")
    await parcels(journal, database, writing("INSERT INTO parcel DEFAULT VALUES"))
    assert caplog.text.count(WARNING) == 1


@pytest.mark.parametrize("view", ["path"], indirect=True)
async def test_a_read_by_the_trigger_of_a_sql_view_counts(journal, database, people, caplog):
    trigger = "CREATE TRIGGER fill INSTEAD OF INSERT ON inbox BEGIN INSERT INTO parcel SELECT email FROM person; END"
    await create(people, "CREATE VIEW inbox AS SELECT 1 AS n", trigger)
    await parcels(journal, database, writing("INSERT INTO inbox VALUES (1)"))
    assert caplog.text.count(WARNING) == 1


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_block_that_ends_early_counts(journal, people, is_cancelled, caplog):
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

    await projection.catch_up()
    assert caplog.text.count(WARNING) == 1


async def test_unknown_names_do_not_read_the_routines_again(journal, database, people, monkeypatch):
    reads, read = [], sources.Sources._read_routines
    monkeypatch.setattr(sources, "TRUSTED_SECONDS", 3_600)
    monkeypatch.setattr(sources.Sources, "_read_routines", lambda own: reads.append(None) or read(own))
    await parcels(journal, database, writing("WITH x AS (SELECT 'a') INSERT INTO parcel SELECT * FROM x"), batch=1)
    assert len(reads) == 1


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
async def test_a_role_that_may_not_read_functions_runs_with_a_warning(journal, database, people, pair, caplog):
    url = f"postgresql://postgres@/shop?host={pair.primary.folder}"
    sql(url, "REVOKE SELECT ON pg_trigger FROM PUBLIC")
    try:
        await parcels(journal, database, writing("INSERT INTO parcel SELECT email FROM person"))
    finally:
        sql(url, "GRANT SELECT ON pg_trigger TO PUBLIC")
    assert (caplog.text.count("Let its role read the catalog"), caplog.text.count(WARNING)) == (1, 1)


def test_the_view_in_memory_behaves_like_an_attribute():
    target = InMemory(list)
    with patch.object(target, "view", [1]):
        assert target.view == vars(target)["view"] == [1]
    assert target.view == []


@pytest.mark.parametrize("view", ["path", "asyncpg"], indirect=True)
async def test_a_crowd_of_queries_shares_its_looks(journal, database, people, monkeypatch):
    reads = []
    for name in ("_read_owners", "_read_routines"):
        read = getattr(sources.Sources, name)
        monkeypatch.setattr(sources.Sources, name, lambda own, read=read: reads.append(None) or read(own))
    async with SqlView(database, COUNTRY) as countries:
        projection = Projection("labels", journal, InMemory(list))

        @projection.on(Registered)
        async def registered(record, labels):
            await asyncio.gather(*[countries.fetch("SELECT code FROM country") for _ in range(50)])

        await projection.catch_up()
    assert 2 <= len(reads) <= 4


@pytest.mark.parametrize("view", ["path"], indirect=True)
async def test_a_look_without_an_answer_stops_no_other_projection(journal, people, monkeypatch):
    is_asked, read = anyio.Event(), sources.Sources._read_owners

    async def silent_at_first(own):
        if not is_asked.is_set():
            is_asked.set()
            await anyio.sleep_forever()
        await read(own)

    monkeypatch.setattr(sources.Sources, "_read_owners", silent_at_first)
    first, second = (Projection(name, journal, InMemory(list)) for name in ("first", "second"))
    for projection in (first, second):
        projection.on(Registered)(lambda record, view: people.fetch("SELECT 1"))
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(first.catch_up)
        await is_asked.wait()
        with anyio.fail_after(PATIENCE_SECONDS):
            await second.catch_up()
        tasks.cancel_scope.cancel()
    assert await second.target.offset("second") > await first.target.offset("first")
