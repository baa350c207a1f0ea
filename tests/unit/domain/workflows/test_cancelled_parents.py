"""Children begin no step while the cancellation of an ancestor is on its way to them."""

import pytest

from calliope import Journal
from calliope.domain import WorkflowCancelled, WorkflowRun, Workflows
from calliope.domain.workflows.core.board import Board
from calliope.domain.workflows.core.history import History
from calliope.domain.workflows.events import Claimed, Released, Requested, Started
from tests.helpers.waiting import until
from tests.unit.domain.workflows.shops import Packed, do, effects, held, order, reaches, shop_on, single

ITEMS = "abcdef"


async def orders(run: WorkflowRun) -> None:
    await run.gather(*[run.child(order, item, id=item) for item in ITEMS])


async def month(run: WorkflowRun) -> None:
    await run.child(orders, id="orders")


async def undone_by_a_child(run: WorkflowRun) -> None:
    try:
        await run.receive(Packed)
    except WorkflowCancelled:
        await run.gather(run.child(single, "undo", id="undo"), run.step(do, "close"))
        raise


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize("function", [orders, month])
async def test_children_that_are_ready_begin_no_step_after_the_cancellation_of_an_ancestor(journal, function):
    shop = shop_on(journal, orders, month, parallelism=2)
    async with shop.running():
        await shop.start("1", function)
        await until(lambda: len(effects) == len(ITEMS))
        for item in ITEMS:
            await reaches(shop, item, "waiting")
    effects.clear()
    await shop.cancel("1")
    for item in ITEMS:
        await shop.signal(item, Packed())

    async with shop.running():
        await reaches(shop, "1", "cancelled")

    assert sorted(effects) == [f"refund {item}" for item in ITEMS]


@pytest.mark.anyio
async def test_a_child_that_compensates_runs_when_its_parent_waits():
    held.add("close")
    async with Journal.open("memory://") as journal, (shop := shop_on(journal, undone_by_a_child)).running():
        await shop.start("1", undone_by_a_child)
        await shop.cancel("1")
        await until(lambda: "close" in effects)
        held.clear()
        await reaches(shop, "1", "cancelled")

    assert sorted(effects) == ["close", "undo"]


@pytest.mark.anyio
async def test_a_worker_that_lacks_the_function_of_a_cancelled_parent_runs_its_children():
    async with Journal.open("memory://") as journal:
        async with (shop := shop_on(journal, orders)).running():
            await shop.start("1", orders)
            await until(lambda: len(effects) == len(ITEMS))
        await shop.cancel("1")
        await shop.signal("a", Packed())

        async with Workflows(journal, "shop", {"order": order}).running():
            await reaches(shop, "a", "succeeded")


def test_the_board_holds_a_child_back_until_the_owner_has_left_its_cancelled_parent():
    board, child, states = Board("me", lambda _: True), History(Started("child", b"", 0, parent="1")), []
    for number, change in enumerate(
        [Started("main", b"", 0), Requested("cancel"), Claimed("other"), Released(None)], 1
    ):
        board.note("1", change, number)
        states.append(board.holds_back("2", child, lambda: states.append("woken")))

    assert states == [False, True, True, "woken", "woken", False]


def test_a_child_stays_held_back_if_a_worker_stops_while_it_passes_the_cancellation_on():
    board, child = Board("me", lambda _: True), History(Started("child", b"", 0, parent="1"))
    changes = [Started("main", b"", 0), Requested("cancel"), Claimed("old"), Released(0), Claimed("me"), Released(None)]
    states = []
    for number, change in enumerate(changes, 1):
        board.note("1", change, number)
        states.append(board.holds_back("2", child, lambda: None))

    assert states == [False, True, True, True, True, False]
