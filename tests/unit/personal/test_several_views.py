"""One projection can have several views: in several databases, or in the memory of workers. Each counts by itself."""

import pytest

from calliope import Journal
from calliope.domain import Projection
from calliope.domain.projections import erasing
from calliope.domain.projections.erasures.reports import WORKER_LOST_SECONDS
from calliope.domain.projections.stored_view import StoredView
from calliope.domain.sql_view import SqlView
from calliope.inspection import give_up_view, remains_of, unfinished_views
from tests.unit.personal.people import ADA, GRACE, Happened, Registered, addresses_in, files_with, opened

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

BOTH = [Registered("ada", ADA), Registered("grace", GRACE)]
TABLE = "CREATE TABLE IF NOT EXISTS t (id, email)"


def addresses(journal: Journal, view: SqlView) -> Projection:
    projection = Projection("addresses", journal, view)
    insert = "INSERT INTO t VALUES (:customer_id, :email)"
    projection.on(Registered)(lambda record, rows: rows.write(insert, **vars(record.data)))
    projection.on_forgotten(lambda person, rows: rows.write("DELETE FROM t WHERE id = :id", id=person))
    return projection


async def catch_up(journal: Journal, *paths) -> None:
    for path in paths:
        async with SqlView(path, TABLE) as view:
            await addresses(journal, view).catch_up()


async def test_a_view_in_each_database_remains_until_it_is_done(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
        await catch_up(journal, tmp_path / "one.db", tmp_path / "two.db")
        await journal.forget("ada")
        await catch_up(journal, tmp_path / "one.db")
        assert str(await remains_of(journal, "ada")) == "view addresses: not erased"
        await catch_up(journal, tmp_path / "two.db")
        assert not await remains_of(journal, "ada")
    assert files_with(ADA, tmp_path) == []


async def test_giving_up_a_deleted_database_leaves_the_view_that_is_ahead(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
        await catch_up(journal, tmp_path / "one.db", tmp_path / "two.db")
        await journal.forget("ada")
        await catch_up(journal, tmp_path / "one.db")
        await give_up_view(journal, "addresses")
        assert not await remains_of(journal, "ada")
        await journal.forget("grace")
        assert await remains_of(journal, "grace")
        await give_up_view(journal, "addresses")
        assert not await remains_of(journal, "grace")


async def test_a_new_file_replaces_the_deleted_view_at_its_path(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
        await catch_up(journal, tmp_path / "one.db")
        (tmp_path / "one.db").unlink()
        await journal.forget("ada")
        await catch_up(journal, tmp_path / "one.db")
        assert not await remains_of(journal, "ada")


@pytest.mark.parametrize("has_ended_a_run", [False, True])
async def test_an_idle_worker_on_another_machine_remains(tmp_path, monkeypatch, has_ended_a_run):
    monkeypatch.setattr("calliope.domain.projections.erasures.reports.this_program", lambda: "")
    now = [10**15]
    async with opened(tmp_path, clock=lambda: now[0]) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
        (idle, view), (busy, _) = addresses_in(journal), addresses_in(journal)
        await idle.catch_up()
        if has_ended_a_run:
            async with idle.running():
                await idle.wait_for((await journal.event_stream("people", Happened).persist(BOTH)).position)
        now[0] += int(2 * WORKER_LOST_SECONDS * 1e6)
        await journal.forget("ada")
        await busy.catch_up()
        assert (view.view["ada"], str(await remains_of(journal, "ada"))) == (ADA, "view addresses: not erased")
        await idle.catch_up()
        assert not await remains_of(journal, "ada")


class KilledError(BaseException):
    pass


async def test_a_starting_worker_keeps_the_report_of_one_that_erases_meanwhile(tmp_path, monkeypatch):
    async with opened(tmp_path) as journal, SqlView(tmp_path / "one.db", TABLE) as view:
        await journal.event_stream("people", Happened).persist(BOTH)
        await addresses(journal, view).catch_up()
        await journal.forget("ada")
        announce, read = erasing.Erasing.announce, StoredView.read

        async def read_and_be_overtaken(self):
            monkeypatch.setattr(StoredView, "read", read)
            result = await read(self)
            await addresses(journal, view).catch_up()
            return result

        async def announce_and_die(self):
            monkeypatch.setattr(erasing.Erasing, "announce", announce)
            monkeypatch.setattr(StoredView, "read", read_and_be_overtaken)
            await announce(self)
            raise KilledError

        monkeypatch.setattr(erasing.Erasing, "announce", announce_and_die)
        with pytest.raises(KilledError):
            await addresses(journal, view).catch_up()
        assert await unfinished_views(journal) == []


async def test_a_worker_in_memory_that_ends_at_its_start_leaves_no_older_report(tmp_path, monkeypatch):
    announce = erasing.Erasing.announce

    async def announce_and_die(self):
        await announce(self)
        raise KilledError

    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
        async with opened(tmp_path) as other:
            late, _ = addresses_in(other)
            await late.catch_up()
            await journal.forget("ada")
            await addresses_in(journal)[0].catch_up()
            monkeypatch.setattr(erasing.Erasing, "announce", announce_and_die)
            with pytest.raises(KilledError):
                await late.catch_up()
        assert await unfinished_views(journal) == []
