"""After `pg_upgrade`, erasures end, but still wait for a stopped copy of the view on another server."""

import subprocess
from contextlib import AsyncExitStack, asynccontextmanager

import anyio.to_thread
import pytest

from calliope.domain import Projection
from calliope.domain.projections import erasing
from calliope.domain.projections.erasures import report_places
from calliope.domain.projections.erasures.reports import HEARTBEAT_PREFIX, database_reports, heartbeats
from calliope.domain.reacting.workers import keep_renewed
from calliope.domain.sql_view import SqlView
from calliope.inspection import give_up_view, remains_of, wait_until_forgotten
from examples.demo.postgres_server import postgres_programs
from tests.helpers.postgres import own_server
from tests.helpers.waiting import PATIENCE_SECONDS, until
from tests.integration.backups.restores import SignedUpLate, project, sign_up, views_left
from tests.unit.personal.people import opened

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
def east():
    with own_server() as server:
        yield server


@pytest.fixture
async def journal(tmp_path):
    async with opened(tmp_path) as journal:
        await sign_up(journal)
        yield journal


@asynccontextmanager
async def workers(journal, url, count):
    before = len(await heartbeats(journal))

    async def have_reported():
        return len(await heartbeats(journal)) == before + count

    async with AsyncExitStack() as stack:
        for _ in range(count):
            view = await stack.enter_async_context(SqlView(url, "CREATE TABLE IF NOT EXISTS member (email TEXT)"))
            members = Projection("members", journal, view)
            members.on(SignedUpLate)(lambda record, rows: rows.write("INSERT INTO member VALUES ('ada')"))
            members.on_forgotten(lambda person, rows: rows.write("DELETE FROM member"))
            await stack.enter_async_context(members.running())
        await until(have_reported)
        yield


def load_dump(source, target, before=b"CREATE TABLE shifts_the_oids ();\n"):
    programs = postgres_programs()
    dump = before + subprocess.check_output([programs / "pg_dump", source.url])
    subprocess.run([programs / "psql", target.url], input=dump, capture_output=True, check=True)


async def until_one_place_is_former(journal):
    async def is_so():
        return [each.is_former for each in (await database_reports(journal)).values()].count(True) == 1

    await until(is_so)


@pytest.mark.parametrize("noticed_by", ["heartbeats", "the erasure"])
async def test_an_erasure_ends_while_three_workers_keep_running(journal, east, noticed_by, monkeypatch):
    monkeypatch.setattr(erasing, "WORKER_RENEW_SECONDS", 0.2 if noticed_by == "heartbeats" else 3600)
    async with workers(journal, east.url, 3):
        await anyio.to_thread.run_sync(east.upgrade)
        if noticed_by == "heartbeats":
            await until_one_place_is_former(journal)
        await journal.forget("17")
        assert "moved or copied" in str(await wait_until_forgotten(journal, "17", timeout=PATIENCE_SECONDS))
        await give_up_view(journal, "members")
        assert "moved or copied" not in str(await remains_of(journal, "17"))


async def test_an_erasure_ends_after_the_heartbeats_of_killed_workers_have_expired(journal, east):
    async with workers(journal, east.url, 1):
        [last] = await heartbeats(journal)
    await journal.snapshots.save_snapshot(note := HEARTBEAT_PREFIX + "killed", last, sequence_number=1)
    await anyio.to_thread.run_sync(east.upgrade)
    await project(journal, east.url)
    await journal.forget("17")
    await project(journal, east.url)
    assert await views_left(journal) == ["members"]
    await journal.snapshots.delete_snapshots(note)
    assert await views_left(journal) == []


@pytest.mark.parametrize("noticed_at", ["a heartbeat", "the stop"])
async def test_an_erasure_waits_for_a_region_whose_worker_ran_while_its_copy_began(
    journal, east, noticed_at, monkeypatch
):
    next_beat = anyio.Event()

    async def renewed_on_demand(renew, leave, _seconds):
        async def renew_and_wait():
            nonlocal next_beat
            await renew()
            await next_beat.wait()
            next_beat = anyio.Event()

        await keep_renewed(renew_and_wait, leave, 0)

    async def former_count():
        return sum(each.is_former for each in (await database_reports(journal)).values())

    async def none_is_former():
        return not await former_count()

    monkeypatch.setattr(report_places, "keep_renewed", renewed_on_demand)
    async with AsyncExitStack() as stack:
        west = stack.enter_context(own_server())
        async with workers(journal, east.url, 1):
            load_dump(east, west, before=b"")
            await anyio.to_thread.run_sync(west.stop)
            await anyio.to_thread.run_sync(west.start)  # after the last heartbeat of the east
            await project(journal, west.url)
            assert await former_count() == 1, "the dump was to give the table the same oid"
            if noticed_at == "a heartbeat":
                next_beat.set()
                await until(none_is_former)
        await journal.forget("17")
        await project(journal, west.url)
        assert await views_left(journal) == ["members"]


async def test_a_worker_that_stops_before_it_has_noticed_the_upgrade_leaves_its_place_former(
    journal, east, monkeypatch
):
    monkeypatch.setattr(erasing, "WORKER_RENEW_SECONDS", 3600)
    async with workers(journal, east.url, 1):
        await anyio.to_thread.run_sync(east.upgrade)
        await project(journal, east.url)
        await until_one_place_is_former(journal)
    await journal.forget("17")
    await project(journal, east.url)
    assert await views_left(journal) == []


@pytest.mark.parametrize("worker", ["keeps running", "starts again"])
async def test_an_erasure_still_waits_for_a_stopped_copy_on_another_server(journal, east, worker):
    with own_server() as west:
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(workers(journal, east.url, 1))
            load_dump(east, west)
            await project(journal, west.url)
            if worker == "starts again":
                await stack.aclose()
            await anyio.to_thread.run_sync(east.upgrade)
            if worker == "starts again":
                await stack.enter_async_context(workers(journal, east.url, 1))
            await journal.forget("17")

            async def waits_only_for_the_copy():
                doubts = (await remains_of(journal, "17")).doubts
                return sum("no worker runs it" in each for each in doubts) == 1

            await until_one_place_is_former(journal)
            await until(waits_only_for_the_copy)
            assert await views_left(journal) == ["members"]
            await project(journal, west.url)
            await wait_until_forgotten(journal, "17", timeout=PATIENCE_SECONDS)
