"""The socket between a worker and the node's worker."""

import asyncio
import socket

import anyio
import pytest
from anyio.abc import UNIXSocketStream

from replication.asgi.channel import Channel

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def test_a_call_that_is_cancelled_as_the_other_worker_ends_causes_no_error_in_the_loop(monkeypatch):
    loop, errors, (ours, theirs) = asyncio.get_running_loop(), [], socket.socketpair()
    monkeypatch.setattr(loop, "call_exception_handler", errors.append)
    channel = Channel(await UNIXSocketStream.from_socket(ours))
    receiving = asyncio.create_task(channel.receive())
    await anyio.wait_all_tasks_blocked()
    theirs.close()
    loop.call_soon(receiving.cancel)  # it runs after the loop has found the socket ready
    await asyncio.wait([receiving])
    await channel.aclose()
    assert (receiving.cancelled(), errors) == (True, [])


async def test_closing_ends_a_waiting_receiver_and_refuses_later_ones():
    ours, theirs = socket.socketpair()
    with theirs:
        channel = Channel(await UNIXSocketStream.from_socket(ours))
        receiving = asyncio.create_task(channel.receive())
        await anyio.wait_all_tasks_blocked()
        for receive in (lambda: receiving, channel.receive):
            await channel.aclose()
            with anyio.fail_after(60), pytest.raises(anyio.ClosedResourceError):
                await receive()
