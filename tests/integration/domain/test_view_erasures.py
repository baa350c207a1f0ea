"""Forgotten people leave a view and its files, and the journal tells when that is done."""

import sqlite3
from contextlib import closing

import anyio
import pytest

from calliope.domain import ParkedEvents, Projection, ProjectionParkedError
from calliope.domain.projections.erasures.reports import ErasureReport
from calliope.domain.views.switching import purging
from tests.helpers.waiting import until
from tests.integration.domain.clubs import JOIN, MEMBERS, Joined, deleting, emails, opened_club
from tests.integration.domain.view_engines import DRIVERS, with_driver

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

on_sqlite = pytest.mark.parametrize("server", ["sqlite"], indirect=True)
on_postgres = pytest.mark.parametrize("server", DRIVERS, indirect=True)


@pytest.fixture(params=["sqlite", *DRIVERS])
def server(request):
    return None if request.param == "sqlite" else with_driver(request.getfixturevalue("postgres_url"), request.param)


@pytest.fixture
async def club(tmp_path, server):
    async with opened_club(tmp_path, server) as club:
        yield club


async def test_an_erasure_during_a_rebuild_is_not_lost(club):
    is_rebuilding, may_go_on = anyio.Event(), anyio.Event()
    async with club.view() as view:
        projection = Projection("members", club.journal, view)

        @projection.on(Joined)
        async def joined(record, rows):
            if record.data == Joined("b", ""):
                is_rebuilding.set()
                await may_go_on.wait()
            rows.write(JOIN, **vars(record.data))

        async with projection.running():
            await projection.wait_for(await club.join("a", "b"))
            await club.journal.forget("b")
            await is_rebuilding.wait()
            await club.journal.forget("a")
            await projection.wait_for(await club.join("c"))
            assert await club.report() == ErasureReport(0)
            may_go_on.set()
            await club.reported(2)
        assert await emails(view) == {"a": "", "b": "", "c": "c"}


async def test_erasures_that_come_together_share_one_rebuild(club):
    handled = []
    await club.join("a", "b", "c")
    async with club.view() as view:
        await club.members(view).catch_up()
        for member in "ab":
            await club.journal.forget(member)
        async with club.members(view, handled=handled).running(), club.members(view, handled=handled).running():
            await club.reported(2)
        assert (handled, await emails(view)) == (["a", "b", "c"], {"a": "", "b": "", "c": "c"})


async def test_a_handler_needs_no_rebuild_and_spares_a_person_who_returns(club):
    handled = []
    await club.join("a", "b", "c")
    async with club.view() as view:
        await deleting(club.members(view)).catch_up()
        await club.journal.forget("a")
        await club.join("a")
        one, other = (deleting(club.members(view, handled=handled)) for _ in range(2))
        async with one.running(), other.running():
            await club.reported(1)
            await club.journal.forget("b")
            await club.reported(2)
        assert (handled, await emails(view)) == (["a"], {"a": "a", "c": "c"})
        await one.rebuild()
        assert await emails(view) == {"a": "a", "c": "c"}


async def test_a_handler_that_comes_too_late_does_not_delete_a_person_who_has_returned(club):
    await club.join("a", "b")
    async with club.view() as view:
        await club.members(view).catch_up()
        await club.journal.forget("a", "b")
        await club.join("a")
        await club.members(view, keeps_personal_data=False).catch_up()
        await deleting(club.members(view)).catch_up()
        assert (await emails(view), await club.report()) == ({"a": "a"}, ErasureReport(1))


async def test_a_failing_handler_is_parked_and_the_data_go_all_the_same(club):
    await club.join("a", "b")
    async with club.view() as view:
        projection = club.members(view)
        projection.on_forgotten(lambda member, rows: rows.write("DELETE FROM nowhere"))
        await projection.catch_up()
        await club.journal.forget("a")
        with pytest.raises(ProjectionParkedError):
            await projection.catch_up()
        (parked,) = await ParkedEvents(club.journal).all()
        assert (parked.event_type, await emails(view)) == ("an erasure", {"a": "", "b": "b"})
        await deleting(club.members(view)).catch_up()
        assert (await ParkedEvents(club.journal).all(), await emails(view)) == ([], {"b": "b"})


@pytest.mark.parametrize("has_handler", [False, True])
async def test_a_parked_event_does_not_hold_up_an_erasure(club, has_handler):
    await club.join("a", "b", "b")
    async with club.view() as view:
        projection = club.members(view, "INSERT INTO member VALUES (:member, :email)")
        async with (deleting(projection) if has_handler else projection).running():
            await until(ParkedEvents(club.journal).all)
            await club.journal.forget("a")
            await club.reported(1)
        assert await emails(view) == {"a": "", "b": "b"}


async def test_a_failed_erasure_is_reported_until_it_is_done(club):
    await club.join("a")
    async with club.view(MEMBERS.replace("email TEXT", "email TEXT CHECK (email <> '')")) as view:
        await club.members(view).catch_up()
        await club.journal.forget("a")
        await club.members(view).catch_up()
        report = await club.report()
        assert (report.erasures, "IntegrityError" in report.error) == (0, True)
        await club.members(view, JOIN.replace(":email", "'none'")).catch_up()
        assert (await emails(view), await club.report()) == ({"a": "none"}, ErasureReport(1))


async def test_a_long_reader_delays_the_report(club, server, monkeypatch):
    monkeypatch.setattr(purging, "READERS_SECONDS", 0.1)
    await club.join("ada", "b")
    async with club.view() as view:
        projection = deleting(club.members(view))
        await projection.catch_up()
        async with view.reading() as reader:
            if server:
                await reader.exec_driver_sql("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            await reader.exec_driver_sql("SELECT count(*) FROM member")
            await club.journal.forget("ada")
            await projection.catch_up()
            report = await club.report()
            assert (report.erasures, "long transaction" in report.error) == (0, True)
        async with deleting(club.members(view)).running():
            await club.reported(1)
            assert not club.files_have("ada@")


@on_sqlite
async def test_a_killed_rebuild_leaves_no_data(club):
    await club.join("ada")
    async with club.view() as view:
        await deleting(club.members(view)).catch_up()
        async with view.rebuilding("members") as beside:
            left = beside.path
        left.write_text("ada@example.org")
        await club.journal.forget("ada")
        await deleting(club.members(view)).catch_up()
        assert not club.files_have("ada@")


@on_sqlite
@pytest.mark.parametrize("has_handler", [False, True])
async def test_full_text_indexes_lose_the_words_and_keep_their_rows(club, has_handler):
    definitions = (
        "CREATE TABLE IF NOT EXISTS member (id TEXT, email TEXT)",
        "CREATE VIRTUAL TABLE IF NOT EXISTS search USING fts5(email, content='member')",
        (
            "CREATE TRIGGER IF NOT EXISTS added AFTER INSERT ON member"
            " BEGIN INSERT INTO search (rowid, email) VALUES (new.rowid, new.email); END"
        ),
        (
            "CREATE TRIGGER IF NOT EXISTS removed AFTER DELETE ON member"
            " BEGIN INSERT INTO search (search, rowid, email) VALUES ('delete', old.rowid, old.email); END"
        ),
    )
    with closing(sqlite3.connect(club.database, isolation_level=None)) as other:
        other.executescript("CREATE TABLE other (n); INSERT INTO other (rowid, n) VALUES (7, 7)")
    await club.join("zenobia", "grace", "linus")
    async with club.view(*definitions) as view:
        projection = club.members(view, "INSERT INTO member VALUES (:member, :email)")
        await (deleting(projection) if has_handler else projection).catch_up()
        await club.journal.forget("zenobia")
        await projection.catch_up()
        find = "SELECT id FROM search JOIN member ON member.rowid = search.rowid WHERE search MATCH 'grace'"
        assert (await view.fetch(find), await view.fetch("SELECT rowid FROM other")) == ([("grace",)], [(7,)])
        assert not club.files_have("zenobia" if has_handler else "zenobia@")


@on_postgres
@pytest.mark.parametrize(("has_handler", "others"), [(False, ["b"]), (True, ["b"]), (True, [])])
async def test_postgres_keeps_neither_dead_rows_nor_samples(club, has_handler, others):
    await club.join("ada", "adam", *others)
    async with club.view() as view:
        projection = deleting(club.members(view)) if has_handler else club.members(view)
        await projection.catch_up()
        async with club.database.begin() as connection:
            await connection.exec_driver_sql("ANALYZE member")
        samples = "SELECT 1 FROM pg_stats WHERE schemaname = current_schema() AND histogram_bounds::text ~ 'ada@'"
        file = "SELECT pg_relation_filenode('member'), vacuum_count FROM pg_stat_all_tables"
        file += " WHERE relid = 'member'::regclass"
        (before,) = await view.fetch(file)
        assert await view.fetch(samples)
        await club.journal.forget("ada", "adam")
        await projection.catch_up()
        (after,) = await view.fetch(file)
        assert (await view.fetch(samples), await club.report()) == ([], ErasureReport(1))
        assert (after[0] == before[0], after[1]) == (has_handler, 1)


async def test_names_with_percent_and_colon_are_rebuilt(club, server):
    await club.join("a")
    kind = "SERIAL" if server else "INTEGER"
    table = f'CREATE TABLE IF NOT EXISTS "top 1% :b" ("5% :b" {kind} PRIMARY KEY, id TEXT, "e%s" TEXT)'
    async with club.view(table) as view:
        projection = club.members(view, 'INSERT INTO "top 1% \\:b" (id, "e%s") VALUES (:member, :email)')
        await projection.catch_up()
        await projection.rebuild()
        await club.journal.forget("a")
        await projection.catch_up()
        assert await view.fetch('SELECT * FROM "top 1% \\:b"') == [(1, "a", "")]
        assert await club.report() == ErasureReport(1)
