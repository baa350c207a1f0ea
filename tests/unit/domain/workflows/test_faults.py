"""Outages, lost workers, restores, copies, erasures, traces and synchronous programs."""

import shutil

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from calliope import IdReusedError, Journal, KeyStoreError, UntypedEvent
from calliope.copying import copy_journal
from calliope.domain import WorkflowEndedError, WorkflowFailedError, WorkflowRun, Workflows
from calliope.domain.workflows.events import Claimed, Resolved
from calliope.domain.workflows.operating import next_workflow, workflow_records
from calliope.inspection import give_up_keys, lost_keys, remains_of
from calliope.runtime.instants import system_clock
from calliope.runtime.tracing import Recording
from calliope.synchronous import SyncJournal
from calliope.telemetry import Telemetry
from calliope.testing import ManualClock
from tests.data.stored import write_workflow_marks, write_workflows
from tests.helpers.samples import for_each_sample
from tests.helpers.waiting import until
from tests.unit.domain.away import AwayStore, journal_on
from tests.unit.domain.workflows.shops import (
    HOUR,
    Packed,
    do,
    effects,
    family,
    held,
    order,
    reaches,
    shop_on,
    single,
    timed_by,
)

pytestmark = pytest.mark.anyio


@pytest.mark.slow
async def test_an_outcome_outlasts_an_outage_and_a_lost_answer(caplog):
    async with journal_on(store := AwayStore(), system_clock) as journal, (shop := shop_on(journal)).running():
        held.add("pay")
        await shop.start("1", single, "pay")
        await until(lambda: effects)
        store.away, store.answers_lost = True, 1
        held.clear()
        await until(lambda: "waits because of an outage" in caplog.text)
        store.away = False

        assert (await shop.result("1"), effects) == ("pay done", ["pay"])
        assert len(await workflow_records(journal, "shop", "1")) == 3


async def test_a_start_whose_answer_is_lost_runs_once():
    async with journal_on(store := AwayStore(), system_clock) as journal, (shop := shop_on(journal)).running():
        store.answers_lost = 1
        with pytest.raises(Exception, match="connection was lost"):
            await shop.start("1", single, "pay")

        assert (await shop.execute("1", single, "pay"), effects) == ("pay done", ["pay"])


async def test_a_slow_worker_keeps_its_workflow_and_a_frozen_one_stores_nothing(memory_journal):
    async def pay() -> int:
        effects.append("pay")
        if (count := len(effects)) == 1:
            await slow.sleep(1_000)
        return count

    async def payment(run: WorkflowRun) -> int:
        return await run.step(pay)

    slow, awake = ManualClock(), ManualClock()
    first, second = (shop_on(memory_journal, payment, **timed_by(each)) for each in (slow, awake))
    async with first.running(), second.running():
        await first.start("1", payment)
        for _ in range(20):
            await slow.advance(1)
            await awake.advance(1)
        assert effects == ["pay"]
        await awake.advance(8)
        await slow.advance(1_000)

        assert (await first.result("1"), effects) == (2, ["pay", "pay"])
    kinds = [type(each.data) for each in await workflow_records(memory_journal, "shop", "1")]
    assert kinds[1:3] == [Claimed, Resolved]
    assert len(kinds) == 4


@pytest.mark.slow
async def test_a_crew_divides_a_backlog_without_a_race(memory_journal):
    clock = ManualClock()
    shops = [shop_on(memory_journal, **timed_by(clock)) for _ in range(2)]
    async with shops[0].running(), shops[1].running():
        for number in range(40):
            await Workflows(memory_journal, "shop").start(str(number), "single", str(number))
        await clock.advance(2)
        for number in range(40):
            await shops[0].result(str(number))

    assert sorted(effects, key=int) == list(map(str, range(40)))


async def napping(run: WorkflowRun) -> None:
    await run.sleep(HOUR)
    await run.step(do, "wake")


@pytest.mark.slow
async def test_a_sleep_outlasts_its_worker_and_tells_a_hub_when_it_is_due(memory_journal):
    shop = shop_on(memory_journal, napping, **timed_by(clock := ManualClock(1_000)))
    await shop.start("1", napping)
    assert await next_workflow(memory_journal) == 0
    async with shop.running():
        await clock.advance(1_800)
    status = await shop.status("1")
    assert (await next_workflow(memory_journal), status.due - status.started) == (4_600, HOUR)

    async with shop.running():
        await clock.advance(1_799)
        assert effects == []
        await clock.advance(1)
        await shop.result("1")


async def test_a_stream_that_this_release_cannot_read_holds_up_no_other_workflow(memory_journal, caplog):
    shop = shop_on(memory_journal)
    await shop.start("new", single, "never")
    stream = memory_journal.event_stream("calliope:workflow:shop:new", UntypedEvent)
    await stream.persist(UntypedEvent("calliope.workflow.of-a-later-release", {}))

    async with shop.running():
        await until(lambda: "waits for a worker that can read it" in caplog.text)
        assert await shop.execute("old", single, "pay") == "pay done"


@pytest.mark.slow
async def test_after_a_restore_the_lost_steps_run_again_under_their_keys(tmp_path):
    async def finished(path):
        async with Journal.open(path) as journal, (shop := shop_on(journal)).running():
            await shop.signal("1", Packed("ada"))
            await shop.result("1")
            return [
                each.data.call for each in await workflow_records(journal, "shop", "1") if hasattr(each.data, "call")
            ]

    async with Journal.open(tmp_path / "shop.db") as journal, (shop := shop_on(journal)).running():
        await shop.start("1", order, "lamp")
        await reaches(shop, "1", "waiting")
    shutil.copy(tmp_path / "shop.db", tmp_path / "backup.db")

    assert await finished(tmp_path / "shop.db") == await finished(tmp_path / "backup.db")
    assert effects == ["charge lamp", "ship lamp", "ship lamp"]


@pytest.mark.slow
async def test_a_copy_on_another_store_continues_its_workflows(journal, tmp_path):
    async with Journal.open(tmp_path / "source.db") as source:
        async with (shop := shop_on(source)).running():
            await shop.start("1", order, "lamp")
            await reaches(shop, "1", "waiting")
        await shop.signal("1", Packed("ada"))
        await copy_journal(source, journal)

    async with (moved := shop_on(journal)).running():
        assert await moved.result("1") == "charge lamp done, packed by ada"
    assert (effects, await moved.start("1", order, "lamp")) == (["charge lamp", "ship lamp"], False)


@pytest.mark.slow
async def test_forgetting_ends_all_workflows_of_a_person_even_those_that_no_worker_has_loaded(tmp_path):
    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "keys.db") as journal:
        async with (shop := shop_on(journal)).running():
            await shop.start("waits", family, ["insulin"], person="ada")
            await shop.start("other", order, "lamp", person=18)
            await shop.execute("ended", single, "insulin", person="ada")
            await until(lambda: len(effects) == 3)
        with pytest.raises(IdReusedError):
            await shop.start("ended", single, "insulin", person=18)
        held.add("more insulin")
        async with shop.running():
            await shop.start("runs", single, "more insulin", person="ada")
            await until(lambda: len(effects) == 4)
            await journal.forget("ada")
            await until(lambda: _has_ends(journal, 4))
            await shop.signal("other", Packed())
            await shop.result("other")

        for each in ("waits", "ended", "runs"):
            with pytest.raises(WorkflowFailedError, match="was erased"):
                await shop.result(each)
        with pytest.raises(WorkflowEndedError):
            await shop.signal("waits", Packed())
        assert not await shop.start("ended", single, "insulin", person="ada")
        assert (len(await shop.all(state="erased").run_collect()), effects[4:]) == (4, ["ship lamp"])
        assert not await remains_of(journal, "ada")
    assert not any(b"insulin" in each.read_bytes() for each in tmp_path.glob("shop.db*"))


async def _has_ends(journal, count):
    return len(await journal.records(types="calliope.workflow.ended").run_collect()) == count


@pytest.mark.slow
async def test_a_lost_key_is_no_erasure_until_it_is_given_up(tmp_path):
    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "keys.db") as journal:
        pass
    shutil.copy(tmp_path / "keys.db", tmp_path / "old keys.db")
    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "keys.db") as journal:
        await shop_on(journal).start("1", single, "insulin", person="ada")

    async with (
        Journal.open(tmp_path / "shop.db", keys=tmp_path / "old keys.db") as journal,
        (shop := shop_on(journal)).running(),
    ):
        assert "Restore the keys" in (await reaches(shop, "1", "parked")).error
        assert (await remains_of(journal, "ada")).lost_keys == 1
        await give_up_keys(journal, *await lost_keys(journal))
        await until(lambda: _has_ends(journal, 1))
    assert effects == []


async def test_a_person_needs_keys(memory_journal):
    with pytest.raises(KeyStoreError, match="keys="):
        await shop_on(memory_journal).start("1", single, "insulin", person="ada")


@pytest.mark.filterwarnings("ignore:.*utcfromtimestamp:DeprecationWarning:opentelemetry")  # `to_json` of an old SDK
async def test_steps_belong_to_the_trace_of_their_start_and_show_no_personal_data(tmp_path, monkeypatch):
    async def fail(secret: str) -> None:
        raise KeyError(secret)

    async def failing(run: WorkflowRun) -> None:
        await run.step(fail, "insu" + run.id, attempts=1)

    (provider := TracerProvider()).add_span_processor(SimpleSpanProcessor(exporter := InMemorySpanExporter()))
    monkeypatch.setattr(Recording, "recorder", Telemetry(provider))
    async with Journal.open("memory://", keys=tmp_path / "keys.db") as journal:
        shop = shop_on(journal, failing)
        with provider.get_tracer("test").start_as_current_span("request") as request:
            await shop.start("lin", failing, person="ada")
        async with shop.running():
            with pytest.raises(WorkflowFailedError, match="insulin"):
                await shop.result("lin")
        assert "insulin" not in (await shop.status("lin")).error

    (step,) = [each for each in exporter.get_finished_spans() if each.name == "step"]
    assert (step.context.trace_id, step.attributes["calliope.step"]) == (request.context.trace_id, "fail")
    assert (step.status.is_ok, "insulin" in step.to_json()) == (False, False)


def test_a_program_without_await_runs_workflows(tmp_path):
    with SyncJournal.open(tmp_path / "shop.db") as journal, journal.running(shop_on):
        shop = journal.attach(shop_on)
        shop.call(Workflows.start, "1", order, "lamp")
        shop.call(Workflows.signal, "1", Packed("ada"))

        assert shop.call(Workflows.result, "1") == "charge lamp done, packed by ada"
        assert [each.id for each in shop.iterate(Workflows.all, state="succeeded")] == ["1"]


@pytest.mark.slow
@for_each_sample("workflows-1.tar.gz")
async def test_stored_workflows_go_on(sample, tmp_path):
    shutil.unpack_archive(sample, tmp_path, filter="data")
    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "keys.db") as journal:
        shop = write_workflows.shop_on(journal)
        states = {each.id: each.state async for each in shop.all() if each.parent is None}
        assert states == {"cancelled": "cancelled", "parked": "parked", "personal": "waiting", "waiting": "waiting"}
        async with shop.running():
            await shop.retry("parked")
            for each in ("parked", "personal", "waiting"):
                await shop.signal(each, write_workflows.Approved("grace"))

                assert await shop.result(each) == write_workflows.RESULT
    assert write_workflows.take_calls() == ["price", "price"]  # only the parked step, and its child's


@pytest.mark.slow
@for_each_sample("workflow-marks-1.tar.gz")
async def test_stored_workflows_with_marks_go_on_and_keep_the_ids_of_their_steps(sample, tmp_path):
    shutil.unpack_archive(sample, tmp_path, filter="data")
    begun = dict(map(str.split, (tmp_path / "step-ids.txt").read_text().splitlines()))
    (calls := write_workflow_marks.calls).clear()
    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "keys.db") as journal:
        shop = write_workflow_marks.shop_on(journal)
        assert (await shop.progress("run", write_workflow_marks.Billed)).count == 1
        assert [each.id async for each in shop.all(parent="run")] == ["run ada", "run alan", "run grace"]
        async with shop.running():
            assert await shop.result("run") == [15, 16, 17, 18]

    assert sorted(calls) == [("alan", begun["alan"]), ("edsger", dict(calls)["edsger"]), ("grace", begun["grace"])]
