"""Views that keep running while the server of their journal, or their own database, goes back."""

from contextlib import AsyncExitStack
from functools import partial

import anyio
import pytest

from calliope import Journal, UntypedEvent
from calliope.domain import AtLeastOnce, ForeignViewError, InMemory, JournalOffsets, Projection, ProjectionParkedError
from calliope.domain.projections import stored_view
from calliope.domain.projections.lineage import Lineage
from calliope.domain.sql_view import SqlView
from tests.helpers import nats, postgres
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought, buy
from tests.integration.setbacks.programs import TABLE, items_of, listing

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("new", [[], ["jam", "rice", "salt"]], ids=["shorter", "longer"])
async def test_running_views_drop_the_lost_events_and_get_all_new_ones(servers, tmp_path, new):
    async with servers.open() as journal, servers.open() as other, AsyncExitStack() as stack:
        await buy(journal, "tea")
        await servers.back_up()
        tables = [await stack.enter_async_context(SqlView(tmp_path / "view.db", TABLE)) for _ in range(3)]
        views = [listing(journal, InMemory(list), "memory"), listing(journal, tables[0]), listing(other, tables[1])]
        for view in views:
            await stack.enter_async_context(view.running())
        views.insert(0, listing(journal, tables[2]))  # it only waits and reads
        await buy(journal, "lost", "gone")
        for view in views:
            await view.status()
            assert await items_of(view, await journal.head()) == ["tea", "lost", "gone"]
        async with servers.open_copy() as copy:
            await buy(copy, *new)
        await servers.go_back()
        reply = await journal.event_stream("order", Bought).persist(Bought("last"))
        for view in views:
            assert await items_of(view, reply.position) == ["tea", *new, "last"]


@pytest.mark.parametrize("partitions", [1, 2])
async def test_an_offset_that_waits_for_the_server_skips_no_new_event(servers, partitions):
    sent, is_down = [], anyio.Event()

    async def send(record, _):
        sent.append(record.data.item)
        if record.data.item == "lost":
            await is_down.wait()

    async def finish_handler():
        is_down.set()

    async with servers.open() as journal:
        mails = Projection("mails", journal, AtLeastOnce(None, JournalOffsets(journal)), partitions=partitions)
        mails.on(Bought)(send)
        await mails.catch_up()
        await servers.back_up()
        async with servers.open_copy() as copy:
            await copy.event_stream("order-lost", Bought).persist(Bought("jam"))
        async with mails.running():
            await buy(journal, "lost")
            await until(lambda: sent)
            await servers.go_back(finish_handler)
            await buy(journal, "last")
            await mails.wait_for(await journal.head(), timeout=60)
    assert sorted(sent) == ["jam", "last", "lost"]


async def test_a_lost_skip_and_a_lost_parked_event_do_not_concern_new_events(servers):
    async with servers.open() as journal:
        await servers.back_up()
        async with servers.open_copy() as copy:
            await buy(copy, "jam", "rice")
        async with (
            listing(journal, InMemory(list), "skips", attempts=1).running() as skips,
            listing(journal, InMemory(list), "parks", attempts=1).running() as parks,
        ):

            async def are_parked():
                return (await skips.status()).parked and (await parks.status()).parked

            reply = await journal.event_stream("order", Bought).persist(Bought("bad"))
            await until(are_parked)
            await skips.skip(reply.position)
            await servers.go_back()
            for view in (skips, parks):
                assert await items_of(view, await journal.head()) == ["jam", "rice"]


async def test_an_interrupted_handler_counts_once_in_memory(servers):
    async with servers.open() as journal:
        await buy(journal, "tea", "jam")
        await servers.back_up()
        await buy(journal, "lost")
        view = Projection("items", journal, InMemory(list))

        @view.on(Bought)
        async def add(record, items):
            items.append(record.data.item)
            await until(lambda: record.data.item == "tea" or journal.store.tail.setbacks)

        async with view.running():
            await until(lambda: "jam" in view.target.view)
            await servers.go_back()
            assert await items_of(view, await journal.head()) == ["tea", "jam"]


async def test_a_target_that_cannot_be_rebuilt_stops_as_it_does_at_a_start(servers):
    async def run():
        async with listing(journal, AtLeastOnce([], JournalOffsets(elsewhere))).running() as mails:
            assert await items_of(mails, await journal.head()) == ["lost"]
            await servers.go_back()
            await until(lambda: False)

    async with servers.open() as journal, Journal.open("memory://") as elsewhere:
        await servers.back_up()
        await buy(journal, "lost")
        with pytest.raises(ForeignViewError, match="restored from a backup"):
            await run()


@pytest.mark.parametrize("servers", [postgres], indirect=True, ids=["postgres"])
@pytest.mark.parametrize(
    ("new", "is_awaited"), [([], False), ([], True), (["rice"], True)], ids=["idle", "awaited", "in a transaction"]
)
async def test_a_view_whose_own_database_goes_back_catches_up(servers, new, is_awaited, monkeypatch, caplog):
    monkeypatch.setattr("calliope.domain.projections.progress.FRESH_SECONDS", 0)
    monkeypatch.setattr(stored_view, "ANSWER_SECONDS", 60)
    monkeypatch.setattr(stored_view, "WATCH_SECONDS", 3_600 if is_awaited else 0.1)
    async with Journal.open("memory://") as journal, SqlView(servers.main.url, TABLE) as table:
        view, restores = Projection("items", journal, table), [servers.go_back]

        @view.on(Bought)
        async def add(record, rows):
            if record.data.item == "rice" and restores:
                await restores.pop()()
            rows.write("INSERT INTO item VALUES (:position, :name)", position=record.position, name=record.data.item)

        async def is_whole():
            return len(await table.fetch("SELECT name FROM item")) == 2

        await buy(journal, "tea")
        await view.catch_up()
        await servers.back_up()
        async with view.running():
            await buy(journal, "jam")
            await view.wait_for(2, timeout=60)
            await (buy(journal, *new) if new else servers.go_back())
            if not is_awaited:
                await until(is_whole)
            assert await items_of(view, await journal.head()) == ["tea", "jam", *new]
    assert caplog.text.count("has gone back from position 2 to 1") == 1


@pytest.mark.parametrize("servers", [postgres], indirect=True, ids=["postgres"])
async def test_a_parked_view_whose_own_database_goes_back_catches_up(servers, monkeypatch):
    monkeypatch.setattr("calliope.domain.projections.progress.FRESH_SECONDS", 0)
    monkeypatch.setattr(stored_view, "ANSWER_SECONDS", 60)
    async with Journal.open("memory://") as journal, SqlView(servers.main.url, TABLE) as table:
        await servers.back_up()
        await buy(journal, "tea", "bad")
        async with listing(journal, table, attempts=1).running() as view:
            with pytest.raises(ProjectionParkedError):
                await view.wait_for(2, timeout=60)
            await servers.go_back()
            assert await items_of(view, 1) == ["tea"]


async def test_waiters_share_one_look_at_an_idle_view(tmp_path, monkeypatch):
    monkeypatch.setattr("calliope.domain.projections.progress.FRESH_SECONDS", 3_600)
    monkeypatch.setattr(stored_view, "ANSWER_SECONDS", 60)
    monkeypatch.setattr(stored_view, "WATCH_SECONDS", 3_600)
    async with Journal.open("memory://") as journal, SqlView(tmp_path / "view.db", TABLE) as table:
        await buy(journal, "tea")
        async with listing(journal, table).running() as view:
            stored, looks = view._run.parts.view, []
            await until(lambda: stored.progress.is_live)
            monkeypatch.setattr(stored, "_offset_if_any", partial(counted, looks, stored._offset_if_any))
            stored.progress._fresh_until = 0
            async with anyio.create_task_group() as tasks:
                for _ in range(200):
                    tasks.start_soon(view.wait_for, 1)
    assert len(looks) == 1


async def counted(calls, call):
    calls.append(None)
    return await call()


async def test_one_look_tells_all_waiters_of_a_loss(tmp_path, monkeypatch):
    monkeypatch.setattr("calliope.domain.projections.progress.FRESH_SECONDS", 0)
    monkeypatch.setattr(stored_view, "ANSWER_SECONDS", 60)

    async def ask():
        answers.append(await stored.has_lost_progress())

    async with Journal.open("memory://") as journal, SqlView(tmp_path / "view.db", TABLE) as table:
        await buy(journal, "tea")
        await (view := listing(journal, table)).catch_up()
        async with table.transaction("items", 1) as restoring:
            restoring.reached = 0
        stored, looks, answers = view._run.parts.view, [], []
        monkeypatch.setattr(stored, "_offset_if_any", partial(counted, looks, stored._offset_if_any))
        async with anyio.create_task_group() as tasks:
            for _ in range(200):
                tasks.start_soon(ask)
    assert (len(looks), answers) == (1, [True] * 200)


async def test_a_silent_database_holds_no_waiter(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("calliope.domain.projections.progress.FRESH_SECONDS", 0)
    monkeypatch.setattr(stored_view, "ANSWER_SECONDS", 0)

    async def silent():
        with anyio.move_on_after(60, shield=True) as waiting:
            await may_answer.wait()
        assert not waiting.cancelled_caught

    may_answer = anyio.Event()
    async with Journal.open("memory://") as journal, SqlView(tmp_path / "view.db", TABLE) as table:
        await buy(journal, "tea")
        await (view := listing(journal, table)).catch_up()
        monkeypatch.setattr(view._run.parts.view, "_offset_if_any", silent)
        for _ in range(2):
            await view.wait_for(1)
        may_answer.set()
    assert not caplog.text


@pytest.mark.parametrize("servers", [postgres], indirect=True, ids=["postgres"])
async def test_views_on_a_standby_notice_other_events_at_their_positions(servers, tmp_path):
    async with servers.open() as journal:
        await buy(journal, "tea")
        await servers.back_up()
        await buy(journal, "lost")
    async with servers.open_copy() as copy:
        await buy(copy, "jam", "rice")
    (servers.spare.folder / "standby.signal").touch()
    async with (
        Journal.open(servers.main.url, read_only=True) as journal,
        SqlView(tmp_path / "view.db", TABLE) as table,
        listing(journal, InMemory(list)).running() as view,
    ):
        await listing(journal, table).catch_up()
        assert await items_of(view, 2) == ["tea", "lost"]
        await servers.go_back()
        assert await items_of(view, await journal.head()) == ["tea", "jam", "rice"]
        with pytest.raises(ForeignViewError, match="open for writing"):
            await listing(journal, table).catch_up()


@pytest.mark.parametrize("servers", [postgres], indirect=True, ids=["postgres"])
async def test_a_standby_that_is_only_behind_is_no_setback(servers):
    async with servers.open() as journal:
        await buy(journal, "tea")
        await servers.back_up()
        await buy(journal, "jam")
    (servers.spare.folder / "standby.signal").touch()
    async with Journal.open(servers.main.url, read_only=True) as journal:
        await servers.go_back()
        assert (await journal.head(), journal.store.tail.setbacks) == (1, [])


@pytest.mark.parametrize("servers", [nats], indirect=True, ids=["nats"])
async def test_an_offset_between_two_messages_notices_a_restore(servers):
    async with servers.open() as journal, Journal.open("memory://") as elsewhere:
        mails = listing(journal, AtLeastOnce([], JournalOffsets(elsewhere)), partitions=2, attempts=1)
        await mails.catch_up()
        await servers.back_up()
        await journal.event_stream("other", UntypedEvent).persist(UntypedEvent("Noted", 1))
        await buy(journal, "bad")
        for stream_id in "abcdefgh":
            await journal.event_stream(stream_id, Bought).persist(Bought("bad"))
        with pytest.raises(ProjectionParkedError):
            await mails.catch_up()
        async with servers.open_copy() as copy:
            await buy(copy, *"abcdefghijklmn")
            with pytest.raises(ForeignViewError):
                await listing(copy, AtLeastOnce([], JournalOffsets(elsewhere)), partitions=2).catch_up()


async def test_a_view_opens_once_although_another_worker_moves_it_meanwhile(tmp_path, monkeypatch):
    openings, last_restore = [], stored_view.last_restore

    async def after_a_commit(store):
        openings.append(store)
        if len(openings) == 1:
            await buy(journal, "jam")
            await busy.wait_for(2, timeout=60)
        return await last_restore(store)

    async with (
        Journal.open("memory://") as journal,
        SqlView(tmp_path / "view.db", TABLE) as first,
        SqlView(tmp_path / "view.db", TABLE) as second,
        listing(journal, first).running() as busy,
    ):
        await buy(journal, "tea")
        await busy.wait_for(1, timeout=60)
        monkeypatch.setattr(stored_view, "last_restore", after_a_commit)
        await listing(journal, second).catch_up()
        assert len(openings) == 1


async def test_a_lost_start_does_not_move_now_behind_new_events(servers):
    async with servers.open() as journal:
        await buy(journal, "old")
        await servers.back_up()
        async with listing(journal, AtLeastOnce([], JournalOffsets(journal)), after="now").running() as mails:
            async with servers.open_copy() as copy:
                await buy(copy, "jam")
            await servers.go_back()
            assert await items_of(mails, await journal.head()) == ["jam"]


@pytest.mark.parametrize("seconds", [0, 60])
async def test_waiters_for_a_reached_position_may_hold_all_connections(tmp_path, monkeypatch, seconds):
    monkeypatch.setattr("calliope.domain.projections.progress.FRESH_SECONDS", 0)
    counts = []

    async def request():
        async with table.reading() as connection:
            await view.wait_for(1, timeout=seconds)
            counts.append((await connection.exec_driver_sql("SELECT count(*) FROM item")).scalar())

    async with Journal.open("memory://") as journal, SqlView(tmp_path / "view.db", TABLE) as table:
        await buy(journal, "tea")
        async with listing(journal, table).running() as view, anyio.create_task_group() as tasks:
            await view.wait_for(1, timeout=60)
            for _ in range(20):
                tasks.start_soon(request)
    assert counts == [1] * 20


async def test_a_view_that_goes_back_to_before_its_rebuild_is_rebuilt_again(tmp_path, monkeypatch):
    monkeypatch.setattr("calliope.domain.projections.progress.FRESH_SECONDS", 0)
    monkeypatch.setattr(stored_view, "ANSWER_SECONDS", 60)
    async with Journal.open("memory://") as journal, SqlView(tmp_path / "view.db", TABLE) as table:
        await buy(journal, "tea")
        await listing(journal, table).catch_up()
        old = Lineage.parse(await table.lineage("items"))
        async with listing(journal, table, version=2).running() as view:
            await view.wait_for(1, timeout=60)
            await until(lambda: view._run.parts.view.progress.is_live)
            async with table.transaction("items", 1) as restoring:
                restoring.view.write("UPDATE item SET name = 'old'")
                restoring.reflected = old
            assert await items_of(view, 1) == ["tea"]
