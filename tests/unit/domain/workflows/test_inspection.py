"""What operators learn about workflows without a worker: counts, steps, and whether new code can continue them."""

from dataclasses import dataclass

import pytest

from calliope import Journal, event
from calliope.inspection.code_check import check_code
from calliope.inspection.open_workflows import OpenWorkflows
from calliope.inspection.workflow_steps import steps_of
from tests.unit.domain.workflows import operated
from tests.unit.domain.workflows.shops import Packed, family, order, reaches

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.mark.slow
async def test_open_and_parked_workflows_are_followed_also_from_a_checkpoint(journal):
    async def seen(by):
        ids = (await by.current())["shop"]
        return ids.open, ids.parked

    shop, early = operated.workflows_on(journal), OpenWorkflows(journal)
    async with shop.running():
        await operated.fill(shop)
        assert await seen(early) == ({"order:1", "stuck"}, {"stuck"})
    assert await seen(late := OpenWorkflows(journal)) == ({"order:1", "stuck"}, {"stuck"})
    await shop.retry("stuck")
    assert await seen(early) == ({"order:1", "stuck"}, set())
    operated.rates[operated.HOSTILE] = 3
    async with shop.running():
        await shop.signal("order:1", Packed())
        await reaches(shop, "stuck", "succeeded")
        await reaches(shop, "order:1", "succeeded")
    assert await seen(early) == await seen(late) == (set(), set())


async def test_steps_show_children_and_signals():
    async with Journal.open("memory://") as journal, (shop := operated.workflows_on(journal)).running():
        await shop.start("all", family, ["desk"])
        await reaches(shop, "all", "waiting")
        (child,) = [each.id async for each in shop.all() if each.parent]
        await shop.signal(child, Packed("Ada"))
        await reaches(shop, "all", "succeeded")
        assert [each.values for each in await steps_of(journal, "shop", child) if each.name == "signal"] == [
            [{"by": "Ada"}]
        ]
        assert (await steps_of(journal, "shop", "all"))[-1].values == [["charge desk done, packed by Ada"]]


@pytest.mark.slow
async def test_the_values_of_a_person_are_never_shown_and_are_replayed_only_with_keys(tmp_path):
    async with Journal.open(tmp_path / "j.db", keys=tmp_path / "keys.db") as journal:
        async with (shop := operated.workflows_on(journal)).running():
            await shop.start("1", order, "desk", person="ada")
            await reaches(shop, "1", "waiting")
        assert [each.values for each in await steps_of(journal, "shop", "1")] == [None, None]
        assert not await check_code(journal, operated.changed_workflows_on(journal))
    async with Journal.open(tmp_path / "j.db", read_only=True) as journal:
        found = await check_code(journal, operated.changed_workflows_on(journal))
        assert "not checked: 1 open workflow of 'shop' with a person" in repr(found)


async def test_a_signal_that_is_not_received_yet_is_checked_with_its_class():
    @event("workflows.packed")
    @dataclass
    class Changed:
        by: int

    async with Journal.open("memory://") as journal:
        shop = operated.workflows_on(journal)
        await shop.start("1", order, "desk")
        await shop.signal("1", Packed("Ada"))
        assert await check_code(journal, Packed, shop)
        assert "does not fit" in repr(await check_code(journal, Changed))
