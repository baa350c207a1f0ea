"""What `calliope/domain/reacting/grace.py` assumes of anyio, and anyio does not promise."""

import asyncio
from contextlib import suppress

import anyio
import pytest

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


class Watched(asyncio.Task):
    def __init__(self, work):
        self.messages = []
        super().__init__(work, loop=asyncio.get_running_loop())

    def cancel(self, msg=None):
        self.messages.append(str(msg))
        return super().cancel(msg)


async def test_a_scope_calls_cancel_with_its_reason_once_no_shield_is_left():
    scope = anyio.CancelScope()

    async def work():
        with scope:
            with anyio.CancelScope(shield=True):
                scope.cancel("our reason")
                with anyio.move_on_after(0):
                    await anyio.sleep(60)
                (of_the_timeout,) = task.messages
                assert "our reason" not in of_the_timeout
            await anyio.sleep(60)

    await (task := Watched(work()))
    assert ["our reason" in message for message in task.messages] == [False, True]


async def test_a_shield_that_is_raised_within_cancel_stops_the_repetitions():
    scope, shelter = anyio.CancelScope(), anyio.CancelScope()

    class Sheltered(Watched):
        def cancel(self, msg=None):
            shelter.shield = True
            return super().cancel(msg)

    async def work():
        with scope, shelter:
            scope.cancel()
            with suppress(asyncio.CancelledError):
                await anyio.sleep(60)
            for _ in range(10):
                await asyncio.sleep(0)
            shelter.shield = False
            assert len(task.messages) == 1
            await anyio.sleep(60)

    await (task := Sheltered(work()))
    assert (len(task.messages), scope.cancelled_caught) == (2, True)
