"""A message for a free WebSocket leaves within the call. Any other message waits in its queue, and none overtakes."""

import asyncio

import pytest

from replication.core.settings import Settings
from replication.engine.greeting import Greeter
from replication.errors import ConnectionLostError
from tests.helpers.waiting import until
from tests.integration.nodes.websocket_ends import SECONDS, dialling, impatient, listening

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def ends():
    patience = impatient(alive=600.0)  # a sign of life would occupy the connection
    async with listening(patience=patience) as berlin, dialling(patience=patience) as paris:
        yield berlin, await paris.connect(berlin.transport.address)


async def test_the_first_message_of_a_turn_leaves_at_once_and_the_others_share_a_frame(ends):
    berlin, connection = ends
    frames, send_frame = [], connection._send_frame
    connection._send_frame = lambda payload: frames.append(payload) or send_frame(payload)
    async with asyncio.timeout(SECONDS):
        connection.free_sender()(b"0")
        assert len(frames) == 1
        assert connection.free_sender() is None
        for message in (b"1", b"2", b"3"):
            await connection.send(message)
        assert [await berlin.arrived.get() for _ in range(4)] == [b"0", b"1", b"2", b"3"]
        assert len(frames) == 2
        await until(connection.free_sender)


async def test_a_connection_can_end_within_a_send(ends):
    async def fail(_):
        raise ConnectionResetError("reset")

    _, connection = ends
    connection._send_frame = fail
    await connection.send(b"lost")
    assert connection.free_sender() is None
    with pytest.raises(ConnectionLostError, match="reset"):
        await connection.send(b"refused")
    async with asyncio.timeout(SECONDS):
        await connection.aclose()


async def test_a_connection_is_not_free_for_another_event_loop(ends):
    async def ask():
        return connection.free_sender()

    _, connection = ends
    assert await ask() is not None
    assert await asyncio.to_thread(asyncio.run, ask()) is None


async def test_a_connection_is_not_free_while_a_greeting_is_due(ends):
    _, connection = ends
    assert Greeter(connection, Settings()).free_sender() is not None
    assert Greeter(connection, Settings(ordered=False)).free_sender() is None  # it repeats its greeting
