"""The agenda waits by two clocks, and one of them may stand still."""

import anyio
import pytest

from calliope.domain.reacting.agenda import Agenda
from calliope.flow.clock import settle
from calliope.testing import ManualClock

pytestmark = pytest.mark.anyio


class CountingClock(ManualClock):
    sleeps = 0

    async def sleep(self, seconds: float) -> None:
        self.sleeps += 1
        await super().sleep(seconds)


@pytest.mark.slow
async def test_the_agenda_rests_while_the_wall_clock_stands_still() -> None:
    clock, wall = CountingClock(), [0]
    agenda: Agenda[str] = Agenda(lambda: wall[0], clock)
    agenda.put("tea", 1)
    found = []

    async def wait() -> None:
        found.extend(await agenda.next_due(1))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(wait)
        await clock.advance(60)
        assert (found, clock.sleeps < 25) == ([], True)
        wall[0] = 1
        await clock.advance(10)
        await settle()
        assert found == ["tea"]


@pytest.mark.slow
async def test_early_pauses_do_not_delay_a_key_that_is_due_later() -> None:
    clock = CountingClock()
    agenda: Agenda[str] = Agenda(lambda: int(clock.now() * 0.999 * 1_000_000), clock)  # it loses 3.6 s in an hour
    agenda.put("tea", 3_600_000_000)
    times = []

    async def wait() -> None:
        await agenda.next_due(1)
        times.append(clock.now())

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(wait)
        await clock.advance(3_700)
    assert times == [pytest.approx(3_600 / 0.999, abs=0.02)]
