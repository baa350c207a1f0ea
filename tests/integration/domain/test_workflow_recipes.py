"""The recipes for workflows keep what their page promises. The progress bar has its test in a browser."""

import asyncio
import time
from datetime import UTC, datetime, timedelta

import anyio
import pytest

from calliope import Journal
from calliope.domain import WorkflowEndedError, Workflows
from calliope.testing import ManualClock
from tests.helpers.manual import module_of, program_with, replaced
from tests.helpers.waiting import until
from tests.unit.domain.workflows.shops import reaches

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

PAGE = "docs/domain/workflow-recipes.md"


async def test_two_workers_keep_the_rate_also_with_a_failed_attempt():
    noting = "calls.append(time.time())\n    if len(calls) == 1:\n        raise ValueError\n    return f"
    recipe = module_of(replaced(program_with("call_provider", PAGE), "return f", noting))
    recipe.calls, recipe.time = [], time
    async with Journal.open("memory://") as journal:
        one, other = recipe.billing_on(journal), recipe.billing_on(journal)
        async with one.running(), other.running():
            assert await one.execute("march", recipe.bill, [100] * 11) == 11
    assert len(recipe.calls) == 12
    assert min(later - earlier for earlier, later in zip(recipe.calls, recipe.calls[5:], strict=False)) > 0.99


async def test_each_request_gets_its_own_answer_and_a_repetition_the_same():
    recipe = module_of(replaced(program_with("class Booked", PAGE), "timeout(10)", "timeout(None)"))
    async with Journal.open("memory://") as journal:
        worker, caller = Workflows(journal, "hall", {"concert": recipe.concert}), Workflows(journal, "hall")
        await caller.start("concert", "concert", 5)
        requests = asyncio.gather(*[recipe.book(caller, str(number)) for number in range(6)])

        async def all_are_sent():
            return (await caller.status("concert")).unread_signals == 6

        await until(all_are_sent)
        async with worker.running():
            seats = await requests
        assert sorted(seats, key=str) == [1, 2, 3, 4, 5, None]
        assert [await recipe.book(caller, str(number)) for number in range(6)] == seats
        with pytest.raises(WorkflowEndedError):
            await recipe.book(caller, "late")


async def test_each_period_is_charged_once_across_restarts(capsys):
    timed = '{"period": self.period}, clock=clock, wall_clock=lambda: int(clock.now() * 1e6))'
    recipe = module_of(replaced(program_with("class Subscriptions", PAGE), '{"period": self.period})', timed))
    recipe.clock = clock = ManualClock()
    async with Journal.open("memory://") as journal:
        await recipe.Subscriptions(journal).begin("ada", 1, datetime.fromtimestamp(clock.now(), UTC))
        for period in (1, 2, 3):
            async with (workflows := recipe.Subscriptions(journal).workflows).running():
                await reaches(workflows, f"ada/{period}", "succeeded")
                await anyio.wait_all_tasks_blocked()
            assert capsys.readouterr().out == f"charged ada for period {period}\n"
            await clock.advance(timedelta(days=30).total_seconds())
        assert [each.id async for each in workflows.all()] == ["ada/1", "ada/2", "ada/3"]
