"""Many orders at once in `examples/shop`: each is completed or cancelled, and the views match the journal."""

from pathlib import Path

import pytest

from examples.shop.http_interface import ViewEndpoint
from tests.acceptance.shop_customers import Customers, Habit
from tests.acceptance.shop_folds import folded, shown, stories
from tests.acceptance.shop_in_process import ShopInProcess, shop_in_process
from tests.helpers.scale import scaled

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.mark.parametrize(
    "count", [100, pytest.param(scaled(10_000), marks=[pytest.mark.soak, pytest.mark.release_check])]
)
async def test_every_order_is_completed_or_cancelled_and_the_views_match_the_journal(tmp_path, count):
    async with shop_in_process(tmp_path) as shop:
        customers = Customers(shop, count)
        await customers.buy()
        await views_reach(customers.position, shop)

        expected = customers.expected
        assert await stories(shop.journal) == {
            "completed": expected[Habit.PAYS],
            "refunded": expected[Habit.PAYS_LATE],
            "cancelled": expected[Habit.NEVER_PAYS] + expected[Habit.WITHDRAWS],
        }
        await check_views(shop, tmp_path)


async def views_reach(position: int, shop: ShopInProcess) -> None:
    for subsystem in shop.subsystems.values():
        for endpoint in subsystem.endpoints:
            if isinstance(endpoint, ViewEndpoint):
                await endpoint.projection.wait_for(position)


async def check_views(shop: ShopInProcess, directory: Path) -> None:
    for part in shop.subsystems:
        rows = shown(part, directory)
        assert rows
        assert rows == await folded(part, shop.journal)
