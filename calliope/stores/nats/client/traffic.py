"""Distinguishes a slow network from a server that hangs.

A request of 50 MiB takes four seconds at 100 Mbit/s, and so does one event of 500 KiB at 1 Mbit/s. So the time until an
answer says little; whether data moves says more. A server answers a PING after it has received everything sent before,
and after all its earlier answers. While the PONG is awaited, bytes that arrive or leave show that the server is alive.
Bytes that have left may wait in buffers on the way, where no movement can be seen. For those, the wait includes the
time that they take on the slowest supported network.
"""

import asyncio
import time

import nats.errors
from nats.aio.client import Client

from calliope.stores.nats.client.one_connection_loop import OneConnectionLoop
from calliope.stores.retry import Pauses

HANG_SECONDS = 4.0
"""How long no data may move before the server counts as hanging."""

SLOWEST_BYTES_A_SECOND = 64 * 1024
"""The slowest supported network."""

PING_SECONDS_MAX = 24 * 3_600
"""Longer than any wait for a PONG: if no data moves, the wait ends long before."""

VOLUME_BYTES = 64 * 1024
"""How many bytes must move before the time of a request is extended. Small messages of others do not count."""

LOOK_SECONDS = 0.1
"""How often to check whether data moves."""


class SilentServerError(TimeoutError):
    """The server receives nothing and sends nothing."""


async def settled(client: Client, size: int, pauses: Pauses) -> None:
    """Return when the server has received everything that was sent, and all its answers have arrived.

    Args:
        client: the connection.
        size: the size of the largest message that may be on its way.
        pauses: the remaining time. It is extended while large messages move.

    Raises:
        SilentServerError: no data moves.
        TimeoutError: the time is over.
        nats.errors.Error: the connection is lost.
    """
    patience = HANG_SECONDS + size / SLOWEST_BYTES_A_SECOND
    pong: asyncio.Task[None] | None = None
    moved_at, before, volume = time.monotonic(), _counters(client), 0
    try:
        while pong is None or not pong.done():
            if pong is None and not client.pending_data_size:  # nats-py sends a PING before buffered data
                pong = asyncio.create_task(client.flush(PING_SECONDS_MAX))
            await (asyncio.sleep(LOOK_SECONDS) if pong is None else asyncio.wait([pong], timeout=LOOK_SECONDS))
            if not client.is_connected:
                raise nats.errors.ConnectionClosedError
            now = _counters(client)
            if now != before:
                volume += sum([abs(count - earlier) for count, earlier in zip(now, before, strict=True)])
                moved_at, before = time.monotonic(), now
                if volume >= VOLUME_BYTES:
                    volume = 0
                    pauses.extend()
            elif time.monotonic() - moved_at > patience:
                raise SilentServerError("the server does not react")
            elif pauses.over:
                raise TimeoutError("no answer")
        await pong
    finally:
        if pong is not None:
            pong.cancel()


def _counters(client: Client) -> tuple[int, ...]:
    """Return byte counts that change whenever data arrives or leaves."""
    loop = asyncio.get_running_loop()
    counted = (loop.received_bytes, loop.unsent_bytes) if isinstance(loop, OneConnectionLoop) else ()
    return client.stats["in_bytes"], client.pending_data_size, *counted
