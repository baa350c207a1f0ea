"""The thread of a NATS store."""

import asyncio
import threading
from contextlib import suppress

import pytest

from calliope.stores.nats.client.thread_calls import NatsThread


@pytest.mark.slow
def test_the_thread_ends_although_a_task_drops_its_first_cancellation():
    async def stubborn():
        has_begun.set()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(60)
        await asyncio.sleep(60)
        outlasted.append(True)

    thread, has_begun, outlasted = NatsThread(), threading.Event(), []
    thread.loop.call_soon_threadsafe(thread.spawn, stubborn())
    assert has_begun.wait(60)
    thread.stop()
    assert not outlasted
