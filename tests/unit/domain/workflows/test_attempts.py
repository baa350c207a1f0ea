"""What the end of an attempt means, what a function sees of its process, and what a worker checks before it acts."""

import decimal
import gc
from contextvars import ContextVar
from dataclasses import dataclass
from decimal import Decimal
from types import SimpleNamespace

import anyio
import pytest

from calliope import IdReusedError, Journal
from calliope.domain import WorkflowCancelled, WorkflowParkedError, WorkflowRun, Workflows, current_attempt
from calliope.domain.workflows.events import Claimed
from calliope.domain.workflows.storage.writing import WorkflowStreams
from calliope.domain.workflows.worker.parts import is_store_away
from calliope.domain.workflows.worker.watching import Watch
from calliope.testing import ManualClock
from replication.errors import QuorumTimeoutError, ReplicaRemovedError
from tests.helpers.waiting import until
from tests.unit.domain.workflows.desks import Desk
from tests.unit.domain.workflows.shops import (
    HOUR,
    Packed,
    SoldOut,
    Vote,
    do,
    effects,
    held,
    order,
    shop_on,
    timed_by,
)

pytestmark = pytest.mark.anyio


async def in_tasks(with_bug: bool) -> None:
    effects.append("attempt")
    async with anyio.create_task_group(), anyio.create_task_group():
        raise ExceptionGroup("", [SoldOut("no"), KeyError()]) if with_bug else SoldOut("no")


async def grouped(run: WorkflowRun, with_bug: bool) -> None:
    try:
        await run.step(in_tasks, with_bug)
    except* SoldOut:
        raise


async def test_a_rejection_inside_a_task_group_is_an_answer_unless_another_error_is_beside_it(memory_journal):
    async with (shop := shop_on(memory_journal, grouped, attempts=2)).running():
        with pytest.raises(SoldOut):
            await shop.execute("1", grouped, False)
        assert len(effects) == 1
        with pytest.raises(WorkflowParkedError):
            await shop.execute("2", grouped, True)


async def request(status: int) -> int:
    if current_attempt() < 5:
        (error := RuntimeError()).response = SimpleNamespace(status_code=status)
        raise LookupError from error
    return status


async def requesting(run: WorkflowRun, status: int) -> int:
    return await run.step(request, status)


@pytest.mark.slow
async def test_a_busy_service_uses_no_attempt_and_a_broken_one_does(memory_journal):
    async with (shop := shop_on(memory_journal, requesting, attempts=2)).running():
        assert [await shop.execute(str(each), requesting, each) for each in (429, 503)] == [429, 503]
        with pytest.raises(WorkflowParkedError):
            await shop.execute("500", requesting, 500)


def test_a_worker_waits_for_a_quorum_but_not_at_a_removed_replica():
    assert is_store_away(QuorumTimeoutError(2, ["a"]))
    assert not is_store_away(ReplicaRemovedError("a", 2, ["a"]))


_tenant = ContextVar("tenant", default="none")


async def tenants(run: WorkflowRun) -> list[str]:
    async def bill(name: str) -> str:
        _tenant.set(name)
        await run.step(do, name)
        return _tenant.get()

    seen = await run.gather(bill("a"), bill("b"))
    return [*seen, _tenant.get(), str(Decimal("0.5").quantize(1)), str(gc.isenabled())]


def test_branches_have_their_own_variables_the_rounding_of_the_program_and_no_collector():
    with decimal.localcontext(rounding=decimal.ROUND_HALF_UP):
        at = Desk(tenants)
    at.finish("a")
    at.finish("b")

    assert (at.result(), gc.isenabled()) == (["a", "b", "none", "1", "False"], True)


def test_a_cancellation_that_passes_except_star_ends_the_workflow_and_not_the_worker():
    async def main(run: WorkflowRun) -> None:
        try:
            await run.receive(Packed)
        except* WorkflowCancelled:
            raise

    (at := Desk(main)).cancel()

    assert at.leaving.state == "cancelled"


@pytest.fixture
def _deaf(monkeypatch):
    """The worker's board hears nothing, as in the moment after a freeze."""

    async def note(_watch, _records):
        pass

    monkeypatch.setattr(Watch, "_note", note)


async def two(run: WorkflowRun) -> None:
    await run.step(do, "second")


@pytest.mark.slow
@pytest.mark.usefixtures("_deaf")
async def test_a_worker_that_was_frozen_begins_no_step_of_a_workflow_that_it_has_lost(memory_journal):
    now, permit_taker = [0], "first"
    held.add(permit_taker)

    async def both(run: WorkflowRun) -> None:
        await run.gather(run.step(do, permit_taker), run.step(do, "beside"))

    held.add("beside")
    async with (shop := shop_on(memory_journal, both, two, parallelism=2, wall_clock=lambda: now[0])).running():
        await shop.start("1", both)
        await until(lambda: len(effects) == 2)
        await shop.start("2", two)  # it is claimed, and its step waits for a permit
        await anyio.wait_all_tasks_blocked()
        await WorkflowStreams(memory_journal, "shop").stream("2", is_replicated=False).persist(Claimed("other", ()))
        now[0] += 8_000_000
        held.clear()
        await shop.result("1")

    assert "second" not in effects


@pytest.mark.slow
@pytest.mark.usefixtures("_deaf")
async def test_a_signal_that_was_stored_in_time_is_received_although_the_worker_has_not_heard_of_it(memory_journal):
    async def asking(run: WorkflowRun) -> str:
        deadline = run.now() + HOUR
        return (await run.gather(run.step(do, "ask"), run.receive(Packed, timeout=deadline)))[1].by

    held.add("ask")
    async with (shop := shop_on(memory_journal, asking, **timed_by(clock := ManualClock()))).running():
        await shop.start("1", asking)
        await until(lambda: effects)
        await shop.signal("1", Packed("ada"))
        await clock.advance(3_601)
        held.clear()

        assert await shop.result("1") == "ada"


@dataclass
class Other:
    choice: int


async def test_an_id_that_is_used_again_for_another_class_is_refused(memory_journal):
    await (shop := Workflows(memory_journal, "shop")).start("1", "order", Vote(1))
    await shop.signal("1", Vote(1), signal_id="once")
    with pytest.raises(IdReusedError):
        await shop.start("1", "order", Other(1))
    with pytest.raises(IdReusedError):
        await shop.signal("1", Other(1), signal_id="once")


@pytest.mark.slow
@pytest.mark.parametrize("sender_count", [1, 16])
async def test_only_senders_that_overlap_pause_so_that_a_worker_can_write(tmp_path, monkeypatch, sender_count):
    async def pause(_seconds):
        paused.append(anyio.get_current_task().id)

    async def send():
        for _ in range(128 // sender_count):
            await shop.signal("1", Vote(1))

    monkeypatch.setattr("calliope.domain.workflows.storage.writing.sleep", pause)
    async with Journal.open(tmp_path / "shop.db") as journal, anyio.create_task_group() as tasks:
        paused, shop = [], shop_on(journal)
        await shop.start("1", order, "lamp")
        for _ in range(sender_count):
            tasks.start_soon(send)

    assert len(set(paused)) > 8 if sender_count > 1 else not paused
