"""A worker of workflows keeps running while its server goes back."""

import pytest

from calliope.domain import WorkflowRun, Workflows, current_step_id
from tests.helpers.waiting import until
from tests.unit.domain.workflows.shops import Packed, reaches

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def test_a_worker_forgets_what_the_server_has_lost_and_repeats_its_steps_under_their_keys(servers):
    calls = []

    async def do(what: str) -> None:
        calls.append((what, current_step_id()))

    async def order(run: WorkflowRun) -> str:
        await run.step(do, "charge")
        first = await run.receive(Packed)
        await run.step(do, "ship")
        return first.by + (await run.receive(Packed)).by

    async with servers.open() as journal:
        async with (shop := Workflows(journal, "shop", {"order": order})).running():
            await shop.start("1", order)
            await reaches(shop, "1", "waiting")
        await servers.back_up()
        async with shop.running():
            await shop.signal("1", Packed("lost"))
            await reaches(shop, "1", "waiting")
            await servers.go_back()
            await until(lambda: journal.store.tail.setbacks)
            for by in ("a", "b"):
                await shop.signal("1", Packed(by))

            assert await shop.result("1") == "ab"
    assert [what for what, _ in calls] == ["charge", "ship", "ship"]
    assert calls[1] == calls[2]
