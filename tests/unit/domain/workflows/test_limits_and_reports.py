"""Limits for all workers, reports, children with ids, keywords and logs: on every store and event loop."""

import logging
from dataclasses import dataclass
from datetime import date
from functools import partial

import anyio
import pytest

from calliope import IdReusedError
from calliope.domain import (
    Limit,
    UnknownWorkflowError,
    WorkflowCancelled,
    WorkflowParkedError,
    WorkflowRun,
    Workflows,
    current_attempt,
    is_replaying,
)
from calliope.domain.workflows.core import remarks
from calliope.domain.workflows.core.lines import UNDER_WAY, Lines
from calliope.synchronous import SyncJournal
from tests.helpers.waiting import until
from tests.unit.domain.workflows.shops import (
    Packed,
    Progress,
    Vote,
    billing,
    do,
    effects,
    held,
    order,
    reaches,
    shop_on,
    single,
)

pytestmark = pytest.mark.anyio

_logger = logging.getLogger(__name__)
_adapter = logging.LoggerAdapter(logging.getLogger(f"{__name__}.adapted"))


@pytest.mark.slow
async def test_two_workers_keep_one_limit_for_each_group_and_a_cancelled_workflow_passes_the_line(journal):
    limits = {"order": Limit(1, per=lambda workflow_id: workflow_id[0])}
    first, second = shop_on(journal, limits=limits), shop_on(journal, limits=limits)
    async with first.running(), second.running():
        for each in ("a1", "a2", "a3", "b1"):
            await first.start(each, order, each)
        await second.cancel("a2")
        for each, state in (("a1", "waiting"), ("b1", "waiting"), ("a2", "cancelled")):
            await reaches(first, each, state)
        assert (sorted(effects), (await first.status("a3")).waits_for) == (["charge a1", "charge b1"], ("worker",))

        await first.signal("a1", Packed())
        assert (await reaches(first, "a3", "waiting")).waits_for == ("signal Packed",)
    assert effects[2:] == ["ship a1", "charge a3"]


def test_a_workflow_that_is_under_way_keeps_its_place_although_its_start_was_read_last():
    lines = Lines({"import": Limit(1)}, (turns := []).append)
    lines.join("waits", "import", 1)
    lines.join("runs", "import", UNDER_WAY)
    assert (lines.has_turn("waits"), lines.has_turn("runs")) == (False, True)

    lines.leave("runs")
    assert (turns, lines.has_turn("waits")) == (["waits"], True)


async def folder(run: WorkflowRun, depth: int) -> None:
    if depth:
        await run.child(between, depth, id=f"between {depth}")


async def between(run: WorkflowRun, depth: int) -> None:
    await run.child(folder, depth - 1)


async def test_a_child_that_would_wait_behind_its_ancestor_is_refused(memory_journal):
    async with (shop := shop_on(memory_journal, folder, between, limits={"folder": 1})).running():
        await shop.start("1", folder, 1)
        await reaches(shop, "1", "waiting")
        with pytest.raises(WorkflowParkedError, match="shares its limit"):
            await shop.result("between 1")


@pytest.mark.parametrize("limits", [{"unknown": 1}, {"order": 0}, {"order": "5"}, [("order", 1)]])
async def test_a_wrong_limit_is_refused(memory_journal, limits):
    with pytest.raises((TypeError, ValueError), match=r"limits|count"):
        shop_on(memory_journal, limits=limits)


@pytest.mark.slow
async def test_a_reader_without_code_gets_each_report_once_through_a_restart(journal):
    reader, followed = Workflows(journal, "shop"), []

    async def follow():
        followed.extend(await reader.reports("1", Progress).run_collect())

    await shop_on(journal, billing).start("1", billing, ["a", "b", "c"])
    assert await reader.progress("1", Progress) is None
    held.add("b")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(follow)
        async with shop_on(journal, billing, stop_seconds=0.01).running():
            await until(lambda: "b" in effects)
        assert await reader.progress("1", Progress | Packed) == Progress(1)
        held.clear()
        async with (shop := shop_on(journal, billing)).running():
            await shop.result("1")

    assert (followed, await reader.progress("1", Packed)) == ([Progress(1), Progress(2), Progress(3)], None)
    assert [each.id async for each in reader.all(parent="1")] == ["1 a", "1 b", "1 c"]


async def announcing(run: WorkflowRun, count: int) -> None:
    async def announce(number: int) -> None:
        run.report(Vote(-1))
        run.report(Vote(number))
        await run.step(do, str(number))

    await run.gather(*map(announce, range(count)))
    for each in (Progress(1), Packed(), Progress(2)):
        run.report(each)


async def test_each_branch_keeps_its_report_and_the_last_of_a_union_is_the_last_that_was_made(journal):
    async with (shop := shop_on(journal, announcing)).running():
        await shop.execute("1", announcing, 70)

    assert await shop.reports("1", Vote).run_collect() == list(map(Vote, range(70)))
    assert await shop.progress("1", Progress | Packed) == Progress(2)


async def test_more_reports_than_one_commit_takes_park_the_workflow_before_any_step(memory_journal, monkeypatch):
    monkeypatch.setattr(remarks, "REPORTS_BYTES_MAX", 1_000)
    async with (shop := shop_on(memory_journal, announcing)).running():
        with pytest.raises(WorkflowParkedError, match="Pass limit= to the gather"):
            await shop.execute("1", announcing, 4)
        assert effects == []
        await shop.execute("2", announcing, 3)


async def test_reports_need_a_workflow_and_a_class(memory_journal):
    shop = shop_on(memory_journal)
    with pytest.raises(UnknownWorkflowError):
        await shop.reports("1", Progress).run_collect()
    with pytest.raises(TypeError, match="int would match none"):
        await shop.progress("1", int)


async def claiming(run: WorkflowRun) -> str:
    try:
        return await run.child(partial(single, what="mine"), id="taken")
    except IdReusedError:
        return "refused"


async def test_a_child_never_takes_the_id_of_another_workflow(journal):
    async with (shop := shop_on(journal, claiming)).running():
        assert [await shop.execute(each, claiming) for each in "12"] == ["mine done", "refused"]
        assert ((await shop.status("taken")).parent, effects) == ("1", ["mine"])


async def reminder(
    run: WorkflowRun, customer: str, level: int = 1, *, due: date, is_last: bool = False, **fees: Vote
) -> str:
    return f"{customer} {level} {due.year} {is_last} {fees}"


async def dunning(run: WorkflowRun, *, years: tuple[int, ...]) -> list[str]:
    return [await run.child(partial(reminder, due=date(each, 1, 1), post=Vote(2)), "ada") for each in years]


async def test_a_start_and_a_child_take_keyword_only_arguments(journal):
    due = partial(reminder, due=date(2020, 1, 1))
    async with (shop := shop_on(journal, dunning, reminder)).running():
        expected = [f"ada 1 {year} False {{'post': Vote(choice=2)}}" for year in (2021, 2022)]
        assert await shop.execute("1", partial(dunning, years=(2021, 2022))) == expected
        assert await shop.execute("2", due, "bob") == "bob 1 2020 False {}"
        assert not await shop.start("2", partial(due, is_last=False, level=1, customer="bob"))
        with pytest.raises(IdReusedError):
            await shop.start("2", partial(due, is_last=True), "bob")
        with pytest.raises(TypeError, match="missing a required keyword-only argument: 'due'"):
            await shop.start("3", reminder, "bob", 2)


@dataclass
class Attempt:
    number: int
    note: str


async def flaky(*, note: str) -> Attempt:
    if current_attempt() < 3:
        raise ConnectionError
    return Attempt(current_attempt(), note)


async def chatty(run: WorkflowRun) -> Attempt:
    _logger.warning("begun")
    _adapter.warning("adapted")
    effects.append(f"replays: {is_replaying()}")
    attempt = await run.step(partial(flaky, note="by keyword"))
    try:
        await run.receive(Packed)
    except WorkflowCancelled:
        await run.step(do, "never")
    finally:
        _logger.warning("ended")
    return attempt


async def test_a_replay_repeats_no_log_line_and_a_step_knows_its_attempt(memory_journal, caplog):
    async with (shop := shop_on(memory_journal, chatty)).running():
        await shop.start("1", chatty)
        await until(lambda: _waits_for(shop, "signal Packed"))
    async with shop.running():
        await shop.signal("1", Packed())
        assert await shop.result("1") == Attempt(3, "by keyword")

    assert [each.message for each in caplog.records if __name__ in each.name] == ["begun", "adapted", "ended"]
    assert (effects, len(_logger.filters)) == (["replays: False", "replays: True"], 1)


async def _waits_for(shop, what):
    return (await shop.status("1")).waits_for == (what,)


def test_a_program_without_await_has_limits_and_reports(tmp_path):
    def make(journal):
        return shop_on(journal, billing, limits={"single": 1})

    with SyncJournal.open(tmp_path / "shop.db") as journal, journal.running(make):
        shop = journal.attach(make)
        shop.call(Workflows.start, "1", partial(billing, items=["a", "b"]))

        assert list(shop.iterate(Workflows.reports, "1", Progress)) == [Progress(1), Progress(2)]
        assert shop.call(Workflows.progress, "1", Progress) == Progress(2)
