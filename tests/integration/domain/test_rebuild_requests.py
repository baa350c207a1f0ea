"""Tools see the lag of any view, and have the running program rebuild it."""

from dataclasses import dataclass

import anyio
import pytest

from calliope import Journal
from calliope.domain import AtLeastOnce, InMemory, JournalOffsets, Projection
from calliope.domain.projections import reports
from calliope.domain.projections.rebuilds.requests import RebuildRequests
from calliope.domain.sql_view import SqlView
from calliope.inspection.followers import followers_of, request_rebuild
from replication.commands import lag
from tests.helpers.waiting import until
from tests.integration.commands.invitations import calliope

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

TABLE = "CREATE TABLE IF NOT EXISTS sales (price INTEGER)"


@dataclass(frozen=True)
class Sold:
    product: str


@pytest.fixture
async def journal(tmp_path, monkeypatch, anyio_backend):
    monkeypatch.setattr(reports, "WAIT_SECONDS_MAX", 120)
    monkeypatch.setenv("CALLIOPE_JOURNAL", str(tmp_path / "shop.db"))
    async with Journal.open(tmp_path / "shop.db") as journal:
        await journal.event_stream("till", Sold).persist(Sold("lamp"))
        yield journal


@pytest.fixture
async def view(tmp_path, anyio_backend):
    async with SqlView(tmp_path / "sales.db", TABLE) as view:
        yield view


def sales(journal, view, prices):
    """Return a projection that takes the next price for each event that it handles."""
    projection = Projection("sales: all", journal, view, prefix="till", attempts=1)
    if isinstance(view, SqlView):
        projection.on(Sold)(lambda record, rows: rows.write("INSERT INTO sales VALUES (:price)", price=prices.pop(0)))
    else:
        projection.on(Sold)(lambda record, seen: seen.append(prices.pop(0)))
    return projection


async def command(*arguments):
    return await anyio.to_thread.run_sync(calliope, *arguments)


async def prices_in(view):
    return [row[0] for row in await view.fetch("SELECT price FROM sales")]


async def test_only_the_events_of_a_view_count_as_its_lag(journal, view):
    await sales(journal, view, [30]).catch_up()
    await journal.event_stream("other", Sold).persist(Sold("chair"))
    assert (await command("lag")).stdout == "projection:sales: all  2 of 2\n"
    reply = await journal.event_stream("till", Sold).persist(Sold("chair"))
    (follower,) = await followers_of(journal)
    assert (follower.position, follower.waiting_since) == (1, reply.records[0].timestamp)


async def test_lag_shows_no_follower_beyond_the_head_while_others_write(journal, view, monkeypatch):
    async def after_a_write(opened):
        await opened.event_stream("other", Sold).persist(Sold("chair"))
        return await followers_of(opened)

    await sales(journal, view, [30]).catch_up()
    monkeypatch.setattr(lag, "existing", lambda url, read_only: Journal.open(url))
    monkeypatch.setattr(lag, "followers_of", after_a_write)
    assert (await command("lag")).stdout == "projection:sales: all  2 of 2\n"


async def test_one_of_two_workers_rebuilds_the_view(journal, view):
    prices = [30, 35, 99]
    await sales(journal, view, prices).catch_up()
    async with sales(journal, view, prices).running(), sales(journal, view, prices).running():
        result = await command("rebuild", "sales: all", "--wait")
    assert (result.exit_code, await prices_in(view), prices) == (0, [35], [99])


async def test_a_request_waits_for_the_next_start(journal, view):
    await sales(journal, view, [30]).catch_up()
    await command("rebuild", "projection:sales: all")
    assert "rebuild requested" in (await command("lag")).stdout
    async with sales(journal, view, [35]).running():
        await RebuildRequests(journal, "sales: all").wait_for_answer(1)
    assert await prices_in(view) == [35]
    assert "rebuild" not in (await command("lag")).stdout


async def test_a_failed_rebuild_leaves_the_old_view_running(journal, view):
    prices = [30]
    await sales(journal, view, prices).catch_up()
    async with sales(journal, view, prices).running() as projection:
        result = await command("rebuild", "sales: all", "--wait")
        assert (result.exit_code, "the old view stays: IndexError" in result.stderr) == (1, True)
        prices.append(80)
        await projection.wait_for((await journal.event_stream("till", Sold).persist(Sold("chair"))).position)
    assert await prices_in(view) == [30, 80]
    assert "rebuild failed: IndexError" in (await command("lag")).stdout


async def test_a_request_does_not_repeat_side_effects(journal):
    mails = []
    projection = sales(journal, AtLeastOnce(mails, JournalOffsets(journal)), [30, 35])
    await projection.catch_up()
    async with projection.running():
        result = await command("rebuild", "sales: all", "--wait")
    assert (mails, "AtLeastOnce cannot be rebuilt" in result.stderr) == ([30], True)
    assert "last rebuild refused: AtLeastOnce cannot be rebuilt" in (await command("lag")).stdout


async def test_an_unknown_projection_is_refused(journal):
    await sales(journal, InMemory(list), [30]).catch_up()
    result = await command("rebuild", "sale")
    assert result.stderr == "calliope: there is no projection 'sale'; this journal has 'sales: all'\n"
    assert await journal.streams("calliope:").run_collect() == []


@pytest.mark.parametrize("partitions", [1, 2])
async def test_a_running_projection_takes_a_request_before_its_first_report(view, partitions):
    async def has_workers():
        return any(each.workers for each in await followers_of(empty))

    async def has_answered():
        return not (await followers_of(empty))[0].is_rebuild_requested

    async with Journal.open("memory://") as empty:
        target = view if partitions == 1 else AtLeastOnce([], JournalOffsets(empty))
        projection = Projection("sales", empty, target, partitions=partitions)
        projection.on(Sold)(lambda record, target: None)
        async with projection.running():
            await until(has_workers)
            with pytest.raises(LookupError, match=r"this journal has 'sales'$"):
                await request_rebuild(empty, "sale")
            assert await request_rebuild(empty, "sales") == 1
            await until(has_answered)
            (listed,) = await followers_of(empty)
    assert (listed.rebuild_error, bool(listed.rebuild_refusal)) == ("", partitions > 1)


async def test_a_projection_of_a_read_only_journal_runs_without_reports(journal, view, tmp_path):
    async with Journal.open(tmp_path / "shop.db", read_only=True) as readable:
        await sales(readable, view, [30]).catch_up()
    assert (await prices_in(view), await followers_of(journal)) == ([30], [])


@pytest.mark.parametrize(("decision", "expected"), [("retry", [30]), ("skip", [])])
async def test_a_parked_event_is_retried_or_skipped(journal, view, decision, expected):
    with pytest.raises(Exception, match="IndexError"):
        await sales(journal, view, []).catch_up()
    assert (await command(decision, "9")).exit_code == 1
    assert (await command(decision, "1")).stdout == f"projection:sales: all will {decision} the event at position 1\n"
    await sales(journal, view, [30]).catch_up()
    assert await prices_in(view) == expected
