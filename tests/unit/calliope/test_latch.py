"""`Latch`: wakes every waiting task, at once or over several turns."""

import anyio
import pytest
from anyio.lowlevel import checkpoint

from calliope.runtime.latch import WOKEN_IN_A_TURN, Latch

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("wake", [Latch.set, Latch.set_gradually])
@pytest.mark.parametrize("count", [3, 2 * WOKEN_IN_A_TURN + 3])
async def test_all_tasks_wake_although_others_are_cancelled(wake, count):
    async def wait(number):
        with scopes[number]:
            await latch.wait()
            woken.add(number)

    latch, woken, scopes = Latch(), set(), [anyio.CancelScope() for _ in range(count)]
    with anyio.fail_after(60):
        async with anyio.create_task_group() as tasks:
            for number in range(count):
                tasks.start_soon(wait, number)
            await anyio.wait_all_tasks_blocked()
            scopes[0].cancel()
            assert not woken
            assert not latch.is_set()
            wake(latch)
            assert latch.is_set()
            scopes[-2].cancel()
    assert woken | {count - 2} == set(range(1, count))


async def test_a_wait_for_a_set_latch_can_be_cancelled():
    latch = Latch()
    latch.set()
    with anyio.CancelScope() as scope:
        scope.cancel()
        await latch.wait()
    assert scope.cancelled_caught


@pytest.mark.event_loops("asyncio")
async def test_other_tasks_run_while_a_crowd_wakes_gradually():
    async def wait():
        await latch.wait()
        woken.append(None)

    latch, woken = Latch(), []
    async with anyio.create_task_group() as tasks:
        for _ in range(3 * WOKEN_IN_A_TURN):
            tasks.start_soon(wait)
        await anyio.wait_all_tasks_blocked()
        latch.set_gradually()
        await checkpoint()
        assert len(woken) == WOKEN_IN_A_TURN
