"""The shell, on every store and event loop."""

from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from unittest.mock import AsyncMock
from uuid import UUID

import anyio
import pytest

from calliope import EventEncodingError, IdReusedError, with_metadata
from calliope.domain import (
    ParkedEvents,
    Retention,
    StepFailedError,
    UnknownWorkflowError,
    WorkflowEndedError,
    WorkflowFailedError,
    WorkflowParkedError,
    WorkflowRun,
    Workflows,
    current_step_id,
    in_thread,
)
from calliope.domain.workflows.events import Resolved
from calliope.domain.workflows.operating import list_workflows, workflow_records
from calliope.domain.workflows.values.stored import VALUE_BYTES_MAX
from calliope.inspection.followers import followers_of
from tests.helpers.waiting import until
from tests.unit.domain.workflows.shops import (
    Packed,
    SoldOut,
    Vote,
    do,
    effects,
    family,
    held,
    order,
    reaches,
    shop_on,
    single,
)

pytestmark = pytest.mark.anyio


async def test_a_workflow_goes_on_at_the_next_worker_and_repeats_no_step(journal):
    async with (first := shop_on(journal)).running():
        assert await first.start("1", order, "lamp")
        status = await reaches(first, "1", "waiting")
    await first.signal("1", Vote(1))
    await first.signal("1", Packed("ada"))

    async with (second := shop_on(journal)).running():
        assert await second.result("1", order) == "charge lamp done, packed by ada"
    assert effects == ["charge lamp", "ship lamp"]
    assert (status.function, status.due, (await second.status("1")).unread_signals) == ("order", None, 1)


async def test_the_step_of_a_cancelled_worker_is_repeated_under_its_key(journal):
    async def pay() -> str:
        effects.append(current_step_id())
        await until(lambda: len(effects) > 1)
        return current_step_id()

    async def payment(run: WorkflowRun) -> str:
        return await run.step(pay)

    shop = shop_on(journal, payment)
    await shop.start("1", payment)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(shop.run)
        await until(lambda: effects)
        tasks.cancel_scope.cancel()

    async with shop.running():
        assert [await shop.result("1")] * 2 == effects


async def test_an_id_is_started_once_and_only_in_one_way(journal):
    shop, uuid = shop_on(journal), UUID(int=7)
    async with shop.running(), anyio.create_task_group() as tasks:
        for each in (uuid, str(uuid), uuid):
            tasks.start_soon(shop.execute, each, single, "pay")

    assert (effects, await shop.start(uuid, "single", "pay")) == (["pay"], False)
    for function, argument in ((single, "other"), (order, "pay")):
        with pytest.raises(IdReusedError):
            await shop.start(uuid, function, argument)


async def test_a_program_without_the_functions_starts_by_name_and_gets_plain_results(journal):
    web = Workflows(journal, "shop")
    await web.start("sold", "single", "sold out")
    async with shop_on(journal).running():
        assert await web.execute("1", "single", "pay") == "pay done"
        with pytest.raises(SoldOut):
            await web.result("sold")
    assert (await web.status("sold")).error == "SoldOut: sold out"


async def test_a_repeated_signal_counts_once_and_a_late_one_is_refused(journal):
    shop = shop_on(journal)
    with pytest.raises(UnknownWorkflowError):
        await shop.signal("1", Packed())
    await shop.start("1", order, "lamp")
    for _ in range(2):
        await shop.signal("1", Packed("ada"), signal_id="request-1")
    async with shop.running():
        await shop.result("1")

    await shop.signal("1", Packed("ada"), signal_id="request-1")
    with pytest.raises(WorkflowEndedError):
        await shop.signal("1", Packed("grace"))
    assert ((await shop.status("1")).unread_signals, await shop.cancel("1")) == (0, False)


async def test_children_need_no_room_while_they_wait_and_are_cancelled_with_their_parent(journal):
    shop = shop_on(journal, parallelism=1)
    async with shop.running():
        await shop.start("all", family, ["lamp", "desk"])
        await until(lambda: len(effects) == 2)
        assert await shop.cancel("all")
        with pytest.raises(WorkflowFailedError, match="was cancelled"):
            await shop.result("all")

    assert sorted(effects) == ["charge desk", "charge lamp", "refund desk", "refund lamp"]
    assert [each.parent async for each in shop.all()].count("all") == 2


async def endless(run: WorkflowRun) -> None:
    while True:
        await run.step(do, "turn")


async def test_a_workflow_that_never_pauses_can_be_cancelled(journal):
    async with (shop := shop_on(journal, endless)).running():
        await shop.start("1", endless)
        await until(lambda: len(effects) > 20)
        await shop.cancel("1")
        await reaches(shop, "1", "cancelled")


async def test_a_stop_stores_the_running_step_and_begins_no_other(journal):
    async def two(run: WorkflowRun) -> None:
        await run.step(do, "first")
        await run.step(do, "second")

    shop = shop_on(journal, two)
    held.add("first")
    async with shop.running():
        await shop.start("1", two)
        await until(lambda: effects)
        held.clear()
    assert (effects, (await shop.status("1")).state) == (["first"], "running")

    async with shop.running():
        await shop.result("1")
    assert effects == ["first", "second"]


@dataclass
class Receipt:
    amount: Decimal


async def flaky(what: str) -> Receipt:
    effects.append(what)
    if what in held:
        raise KeyError("rate")
    return Receipt(Decimal("1.50")) if what != "mistyped" else "no receipt"


async def careless(run: WorkflowRun, what: str) -> Receipt:
    return await run.step(flaky, what)


@pytest.mark.slow
async def test_parked_workflows_are_listed_retried_and_skipped(journal):
    shop, parked = shop_on(journal, careless, attempts=2), ParkedEvents(journal)
    held.add("broken")
    async with shop.running():
        for what in ("broken", "mistyped"):
            with pytest.raises(WorkflowParkedError, match="step flaky"):
                await shop.execute(what, careless, what)
        broken, mistyped = await parked.all()
        (follower,) = await followers_of(journal)
        held.clear()
        await parked.retry(broken)
        await parked.skip(mistyped)

        assert await shop.result("broken") == Receipt(Decimal("1.50"))
        await reaches(shop, "mistyped", "failed")
    assert (broken.follower, broken.process_id, broken.attempts) == ("workflow:shop", "broken", 2)
    assert (follower.kind, len(follower.parked), len(follower.workers)) == ("workflow", 2, 1)
    assert (effects, await parked.all()) == (["broken", "broken", "mistyped", "broken"], [])
    with pytest.raises(ValueError, match="is not parked"):
        await parked.skip(broken)


async def test_new_code_mends_a_workflow_that_other_code_has_parked(journal):
    async def buggy(run: WorkflowRun, what: str) -> str:
        return (await run.step(do, what)).missing

    async with (old := Workflows(journal, "shop", {"single": buggy})).running():
        with pytest.raises(WorkflowParkedError, match="AttributeError"):
            await old.execute("1", buggy, "pay")
        async with (new := shop_on(journal)).running():
            assert (await new.result("1"), effects) == ("pay done", ["pay"])


@pytest.mark.slow
async def test_the_status_of_a_long_workflow_comes_from_the_ends_of_its_stream(journal):
    async def long(run: WorkflowRun) -> None:
        await run.gather(*[run.step(do, str(each)) for each in range(100)])
        await run.receive(Packed, timeout=timedelta(days=1))

    async with (shop := shop_on(journal, long)).running():
        await shop.start("1", long)
        await reaches(shop, "1", "waiting")
    for choice in range(12):
        await shop.signal("1", Vote(choice))

    (status,) = await list_workflows(journal).run_collect()
    assert (status.name, status.id, status.state, status.unread_signals) == ("shop", "1", "running", 12)
    assert sum(isinstance(each.data, Resolved) for each in await workflow_records(journal, "shop", "1")) == 100


@pytest.mark.slow
async def test_retention_deletes_ended_workflows_and_children_only_with_their_parent(journal):
    async def parent(run: WorkflowRun) -> None:
        await run.child(single, "child")
        await run.receive(Packed)

    async def left():
        await Retention(journal, keep_finished=timedelta(0)).apply()
        return sorted([each.function async for each in shop.all()])

    async with (shop := shop_on(journal, parent)).running():
        await shop.execute("done", single, "first")
        await shop.start("parent", parent)
        await until(lambda: shop.all(state="succeeded").filter(lambda each: each.parent).run_collect())
        assert await left() == ["parent", "single"]
        assert await shop.execute("done", single, "second") == "second done"
        await shop.signal("parent", Packed())
        await shop.result("parent")
    assert (await left(), effects) == ([], ["first", "child", "second"])


async def test_a_timeout_and_a_race_interrupt_a_step_and_a_blocking_one_gets_its_key(memory_journal):
    def blocking() -> str:
        return current_step_id()

    async def impatient(run: WorkflowRun) -> list[str]:
        late = await run.race(run.step(do, "hang"), run.step(in_thread(blocking)))
        try:
            return [await run.step(do, "hang", attempts=2, timeout_seconds=0.01)]
        except StepFailedError as error:
            return [late, str(error)]

    held.add("hang")
    async with (shop := shop_on(memory_journal, impatient)).running():
        key, error = await shop.execute("1", impatient)

    assert (len(key), error) == (32, "step do: TimeoutError: the attempt took longer than timeout_seconds (0.01)")


async def test_a_step_that_cannot_be_cancelled_is_reported_and_its_late_result_counts(memory_journal, caplog):
    async def like_a_thread() -> str:
        with anyio.CancelScope(shield=True):
            await until(lambda: "step like_a_thread was cancelled after timeout_seconds (0.01), but" in caplog.text)
        return "late"

    async def impatient(run: WorkflowRun) -> str:
        return await run.step(like_a_thread, attempts=1, timeout_seconds=0.01)

    async with (shop := shop_on(memory_journal, impatient)).running():
        assert await shop.execute("1", impatient) == "late"


async def test_steps_and_children_write_with_the_correlation_id_of_the_start(memory_journal):
    async def write() -> None:
        await memory_journal.event_stream("votes", Vote).persist(Vote(1))

    async def inner(run: WorkflowRun) -> None:
        await run.step(write)

    async def outer(run: WorkflowRun) -> None:
        await run.child(inner)

    async with (shop := shop_on(memory_journal, inner, outer)).running():
        with with_metadata(correlation_id="request-17", user="ada"):
            await shop.execute("1", outer)

    vote = await memory_journal.event_stream("votes", Vote).records().run_first()
    assert vote.metadata.keys() == {"correlation_id", "causation_id"}
    assert vote.metadata["correlation_id"] == "request-17"


async def test_a_result_that_is_too_large_parks_its_workflow_and_is_not_paid_again(memory_journal):
    async def fetch(size: int) -> bytes:
        effects.append("fetch")
        return bytes(size)

    async def large(run: WorkflowRun, size: int) -> bytes:
        return await run.step(fetch, size)

    async with (shop := shop_on(memory_journal, large)).running():
        assert len(await shop.execute("fits", large, VALUE_BYTES_MAX - 100)) == VALUE_BYTES_MAX - 100
        with pytest.raises(WorkflowParkedError, match="pass its id"):
            await shop.execute("1", large, VALUE_BYTES_MAX)
    assert effects == ["fetch"] * 2


async def test_methods_are_workflows_and_steps_and_a_test_can_mock_a_step(memory_journal):
    class Shop:
        async def charge(self, amount: Decimal) -> Receipt:
            return Receipt(amount)

        async def order(self, run: WorkflowRun, amount: Decimal) -> tuple[Receipt, str]:
            return await run.gather(run.step(self.charge, amount), run.step(mail, "thanks"))

    mail, shop = AsyncMock(return_value="sent"), Shop()
    async with (workflows := Workflows(memory_journal, "shop", {"order": shop.order})).running():
        assert await workflows.execute("1", shop.order, Decimal(2)) == (Receipt(Decimal(2)), "sent")
    mail.assert_awaited_once_with("thanks")


WRONG = {
    "empty id": (lambda shop: shop.start("", single, "x"), ValueError),
    "long id": (lambda shop: shop.start("x" * 500, single, "x"), ValueError),
    "number as id": (lambda shop: shop.status(17), TypeError),
    "unknown function": (lambda shop: shop.start("2", careless, "x"), TypeError),
    "missing argument": (lambda shop: shop.start("2", single), TypeError),
    "mistyped argument": (lambda shop: shop.start("2", single, 5), EventEncodingError),
    "large argument": (lambda shop: shop.start("2", single, "x" * VALUE_BYTES_MAX), ValueError),
    "empty person": (lambda shop: shop.start("2", single, "x", person=""), ValueError),
    "text as signal": (lambda shop: shop.signal("1", "packed"), TypeError),
    "class as signal": (lambda shop: shop.signal("1", Packed), TypeError),
    "unknown state": (lambda shop: shop.all(state="done").run_collect(), ValueError),
}


@pytest.mark.parametrize("name", WRONG)
async def test_a_wrong_argument_is_refused_and_writes_nothing(memory_journal, name):
    shop, (call, error) = shop_on(memory_journal), WRONG[name]
    await shop.start("1", order, "lamp")

    with pytest.raises(error):
        await call(shop)
    assert await memory_journal.head() == 1


@pytest.mark.parametrize("option", [{"attempts": 0}, {"rejections": [KeyError]}, {"replicas": 2}, {"backoff": 1}])
async def test_a_wrong_option_is_refused(memory_journal, option):
    with pytest.raises((TypeError, ValueError), match=next(iter(option))):
        shop_on(memory_journal, **option)
