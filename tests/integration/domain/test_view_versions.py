"""A view knows its owner and its version, so projections and releases can work side by side."""

import sqlite3
import tarfile
from contextlib import closing
from dataclasses import dataclass

import anyio
import pytest

from calliope import Journal
from calliope.domain import Parked, ParkedEvents, Projection, ProjectionError, ProjectionOutdatedError, ProjectionState
from calliope.domain.projections.erasures.reports import ErasureReport
from calliope.domain.reacting.follower_log import FollowerLog
from calliope.domain.sql_view import SqlView
from tests.helpers.samples import for_each_sample
from tests.helpers.waiting import until
from tests.integration.domain.clubs import JOIN, MEMBERS, Club, Joined, deleting, emails, opened_club
from tests.integration.domain.view_engines import DRIVERS, with_driver

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


WIDER = (
    "CREATE TABLE IF NOT EXISTS member (id TEXT PRIMARY KEY, email TEXT, release INTEGER)",
    "CREATE INDEX IF NOT EXISTS by_release ON member (release)",
)
JOIN_WIDER = "INSERT INTO member VALUES (:member, :email, 2)"
SALES = "CREATE TABLE IF NOT EXISTS sales (cents INTEGER)"
REFUNDS = "CREATE TABLE IF NOT EXISTS refunds (cents INTEGER)"


@pytest.fixture(params=["sqlite", *DRIVERS])
def server(request):
    return None if request.param == "sqlite" else with_driver(request.getfixturevalue("postgres_url"), request.param)


@pytest.fixture
async def club(tmp_path, server):
    async with opened_club(tmp_path, server) as club:
        yield club


@dataclass
class Sold:
    cents: int


def selling(name, journal, view, **settings):
    projection = Projection(name, journal, view, **settings)
    projection.on(Sold)(lambda record, rows: rows.write(f"INSERT INTO {name} VALUES (:c)", c=record.data.cents))
    return projection


async def releases(view):
    return [row.release for row in await view.fetch("SELECT release FROM member")]


@pytest.mark.parametrize("has_version", [True, False])
async def test_an_old_worker_stands_back_also_after_its_restart(club, has_version):
    async with club.view() as old_view:
        old = club.members(old_view)
        async with old.running():
            await old.wait_for(await club.join("a"))
            async with club.view(*WIDER) as view:
                new = club.members(view, JOIN_WIDER, version=2 if has_version else 1)
                await (new.catch_up() if has_version else new.rebuild())
                position = await club.join("b")

                async def stands_back():
                    return (await old.status()).state is ProjectionState.OUTDATED

                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(old.wait_for, position)
                    await until(stands_back)
                    await new.catch_up()
                assert await releases(view) == [2, 2]
        with pytest.raises(ProjectionOutdatedError, match="is fenced off"):
            await club.members(old_view).catch_up()
        if has_version:
            with pytest.raises(ProjectionOutdatedError, match="give it version=3"):
                await old.rebuild()
        await club.members(old_view, version=3 if has_version else 1).rebuild()
        assert await old_view.fetch("SELECT * FROM member WHERE id = 'b'") == [("b", "b@example.org")]


async def test_a_new_version_switches_although_the_old_worker_is_always_ahead(club):
    async with club.view() as old_view:
        old = club.members(old_view)
        async with old.running():
            await old.wait_for(await club.join("0"))
            async with club.view(*WIDER) as view, anyio.create_task_group() as tasks:
                new = club.members(view, JOIN_WIDER, version=2)
                tasks.start_soon(new.run)
                count = 1
                with anyio.fail_after(60):
                    while (await old.status()).state is not ProjectionState.OUTDATED:
                        position, count = await club.join(str(count)), count + 1
                await new.wait_for(position)
                await new.stop()
                assert await releases(view) == [2] * count


async def test_a_new_version_drops_the_tables_that_only_the_old_one_had(club):
    await club.join("a")
    async with club.view(MEMBERS, SALES) as view:
        await club.members(view).catch_up()
    async with club.view() as view:
        await club.members(view, version=2).catch_up()
        with pytest.raises(Exception, match="sales"):
            await view.fetch("SELECT * FROM sales")


async def test_opening_a_view_adds_no_trigger_to_the_tables_of_another_version(club, server):
    def marking(release):
        update = f"UPDATE member SET email = email || '{release}' WHERE id = new.id;"
        if not server:
            return (f"CREATE TRIGGER IF NOT EXISTS mark{release} AFTER INSERT ON member BEGIN {update} END",)
        return (
            f"CREATE OR REPLACE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {update} RETURN new; END$$",
            "CREATE OR REPLACE TRIGGER mark AFTER INSERT ON member FOR EACH ROW EXECUTE FUNCTION mark()",
        )

    await club.join("a")
    async with club.view(MEMBERS, *marking(1)) as old_view:
        await club.members(old_view).catch_up()
        async with club.view(MEMBERS, *marking(2)) as view:
            await club.join("b")
            await club.members(old_view).catch_up()
            assert await emails(view) == {name: f"{name}@example.org1" for name in "ab"}
            await club.members(view, version=2).catch_up()
            async with club.view(MEMBERS, *marking(1)):
                await club.join("c")
                await club.members(view, version=2).catch_up()
            assert await emails(view) == {name: f"{name}@example.org2" for name in "abc"}


async def test_a_definition_that_fits_no_version_is_an_error(club):
    await club.join("a")
    async with club.view() as view:
        await club.members(view).catch_up()
    async with club.view(*WIDER) as view:
        with pytest.raises(Exception, match="release"):
            await club.members(view).catch_up()


async def test_an_event_that_a_new_version_cannot_handle_stays_parked_beside_an_old_worker(club):
    parked = ParkedEvents(club.journal)
    await club.join("a", "a")
    async with club.view() as old_view:
        old = club.members(old_view)
        await old.catch_up()
        async with old.running(), club.view(*WIDER) as view:
            await old.wait_for(await club.join("b"))
            async with club.members(view, JOIN_WIDER, version=2).running() as new:
                await until(parked.all)
                position = await club.join("c")
                await old.wait_for(position)
                (event,) = await parked.all()
                await new.skip(event.position)
                await new.wait_for(position)
            assert await releases(view) == [2, 2, 2]


async def test_an_event_that_another_worker_handles_is_no_longer_parked(club):
    parked = ParkedEvents(club.journal)
    async with club.view() as view:
        broken, mended = club.members(view, "INSERT INTO nowhere VALUES (1)"), Projection("members", club.journal, view)
        mended.on(Joined)(lambda record, rows: rows.write(JOIN, **vars(record.data)))
        position = await club.join("a")
        async with broken.running():
            await until(parked.all)
            async with mended.running():
                await mended.wait_for(position)
                # The other order: the event is recorded as parked only after it was handled.
                await broken.stop()
                position = await club.join("b")
                await mended.wait_for(position)
                await FollowerLog(club.journal, "projection", "members").park(Parked(position, "Joined", "", "late", 1))

                async def is_cleared():
                    return not await parked.all()

                await until(is_cleared)


async def test_two_projections_share_a_database_but_no_table(club):
    await club.join("a")
    await club.journal.event_stream("till", Sold).persist(Sold(300))
    async with club.view() as view, club.view(SALES) as own, club.view(MEMBERS.upper(), REFUNDS) as overlapping:
        await club.members(view).catch_up()
        await selling("sales", club.journal, own).catch_up()
        for attempt in (Projection.catch_up, Projection.rebuild):
            with pytest.raises(ProjectionError, match="projection 'members' owns 'member'"):
                await attempt(selling("refunds", club.journal, overlapping))
        await club.journal.forget("a")
        await club.members(view).catch_up()
        assert (await emails(view), await own.fetch("SELECT * FROM sales")) == ({"a": ""}, [(300,)])


def unpacked(sample, folder):
    with tarfile.open(sample) as tar:
        tar.extractall(folder, filter="data")
    return Journal.open(folder / "shop.db", keys=folder / "keys.db")


@for_each_sample("views-0.*.tar.gz")
async def test_projections_of_a_release_that_share_tables_continue_and_lose_no_row(sample, tmp_path):
    async with unpacked(sample, tmp_path) as journal:
        await journal.event_stream("till", Sold).persist(Sold(5))
        async with SqlView(tmp_path / "shared.db", SALES, REFUNDS) as view:
            sales, refunds = selling("sales", journal, view), selling("refunds", journal, view)
            await sales.catch_up()
            with pytest.raises(ProjectionError, match="would empty 'refunds'"):
                await sales.rebuild()
            await refunds.catch_up()
            with pytest.raises(ProjectionError, match="projection 'refunds' owns 'refunds', 'sales'"):
                await sales.rebuild()
        async with SqlView(tmp_path / "shared.db", SALES) as one, SqlView(tmp_path / "shared.db", REFUNDS) as other:
            await selling("refunds", journal, other).catch_up()
            await selling("sales", journal, one, version=2).catch_up()
            for table in ("sales", "refunds"):
                assert await one.fetch(f"SELECT * FROM {table}") == [(300,), (120,), (5,)]


@for_each_sample("views-2.tar.gz")
async def test_a_stored_version_is_read(sample, tmp_path):
    async with unpacked(sample, tmp_path) as journal, SqlView(tmp_path / "shared.db", SALES) as view:
        with closing(sqlite3.connect(tmp_path / "shared.db", isolation_level=None)) as connection:
            connection.execute("INSERT INTO sales VALUES (1)")  # a rebuild would remove this row
        with pytest.raises(ProjectionOutdatedError):
            await selling("sales", journal, view).catch_up()
        await selling("sales", journal, view, version=2).catch_up()
        assert await view.fetch("SELECT * FROM sales") == [(300,), (120,), (1,)]


@for_each_sample("views-*2*.tar.gz")  # views-0.2.4 and each views-2
async def test_a_stored_view_continues_with_the_erasure_that_it_lacks(sample, tmp_path):
    expected = {"b": ""} if sample.name == "views-0.2.4.tar.gz" else {}
    async with unpacked(sample, tmp_path) as journal:
        club = Club(tmp_path, journal, tmp_path / "members.db")
        async with club.view() as view:
            await deleting(club.members(view)).catch_up()
            assert (await emails(view), await club.report()) == ({"a": "", "c": "c", **expected}, ErasureReport(2))
