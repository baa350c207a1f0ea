"""The WebSocket transport with its default limits, on slow, dead and quiet links."""

import asyncio
import re
import ssl
import sys
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trustme

from replication.errors import ConnectionLostError
from replication.transports import websocket_connection
from replication.transports.framing import FRAME_BYTES_MAX, SENT_FRAME_BYTES_MAX
from replication.transports.room import Room
from replication.transports.seal import MAC_BYTES
from replication.transports.websocket_connection import Patience
from replication.wire import MESSAGE_BYTES_MAX
from tests.integration.lines.virtual_sockets import in_virtual_time, now, relay_to
from tests.integration.nodes.websocket_ends import dialling, listening

pytestmark = pytest.mark.slow

DEFAULTS = {"patience": Patience(), "secret": "secret"}


@asynccontextmanager
async def linked(*, tls: bool = False, quiet: bool = False, window: bool = False, reads: bool = True, **link: float):
    """Yield the listener, the dialler's connection, and the relay between them."""
    server = client = None
    if tls:
        authority = trustme.CA()
        server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        authority.issue_cert("127.0.0.1").configure_cert(server)
        authority.configure_trust(client)
    async with (
        listening(tls_server=server, reads=reads, **DEFAULTS) as berlin,
        relay_to(berlin.transport.address, **link) as relay,
        dialling(tls_client=client, **DEFAULTS) as paris,
    ):
        connection = await paris.connect(relay.address)
        await asyncio.sleep(1)
        connection.line.is_quiet = berlin.connections[0].line.is_quiet = quiet
        connection.line.has_window = berlin.connections[0].line.has_window = window
        yield berlin, connection, relay


async def end_of(connection) -> str:
    with pytest.raises(ConnectionLostError) as lost:
        await connection.receive()
    return str(lost.value)


async def arrival(berlin) -> bytes:
    """Return the next message; fail as soon as a connection ends."""
    while berlin.arrived.empty():
        assert berlin.ended == []
        await asyncio.sleep(1)
    return berlin.arrived.get_nowait()


@pytest.mark.parametrize("quiet", [False, True])
@pytest.mark.parametrize("tls", [False, True])
@in_virtual_time
async def test_a_large_message_crosses_a_slow_link_in_both_directions(tls, quiet):
    async with linked(tls=tls, quiet=quiet, bytes_a_second=2500) as (berlin, connection, _):
        reading, began = asyncio.create_task(connection.receive()), now()
        await connection.send(bytes(400_000))
        assert len(await arrival(berlin)) == 400_000
        await berlin.connections[0].send(bytes(400_000))
        assert len(await reading) == 400_000
        assert now() - began < 1.05 * 800_000 / 2500


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux counts the bytes below TLS")
@pytest.mark.parametrize("tls", [False, True])
@in_virtual_time
async def test_the_large_frames_of_an_old_sender_arrive_at_4_kbit(tls, monkeypatch):
    monkeypatch.setattr(websocket_connection, "SENT_FRAME_BYTES_MAX", FRAME_BYTES_MAX)
    async with linked(tls=tls, bytes_a_second=500) as (berlin, connection, _):
        await connection.send(bytes(300_000))
        assert len(await arrival(berlin)) == 300_000


@in_virtual_time
async def test_a_sender_waits_while_it_hears_a_peer_that_does_not_read_but_not_for_ever():
    async with linked(reads=False) as (_, connection, _):
        connection._patience, began = Patience(frame=300.0), now()
        await connection.send(bytes(MESSAGE_BYTES_MAX))
        assert "has not read for 300.0 s" in await end_of(connection)
        assert now() - began >= 300


@pytest.mark.parametrize("quiet", [False, True])
@in_virtual_time
async def test_with_a_window_a_ping_never_waits_long_behind_messages_in_both_directions(quiet):
    async with linked(window=True, quiet=quiet, bytes_a_second=2500) as (berlin, connection, _):
        reading, began = asyncio.create_task(connection.receive()), now()
        far = berlin.connections[0]
        await connection.send(bytes(400_000))
        await far.send(bytes(400_000))
        while not reading.done():
            await asyncio.sleep(1)
            for sender, receiver in (connection, far), (far, connection):
                assert sender._sealing._number - receiver._opening._number <= 5  # with receipts
        assert len(await reading) == len(await arrival(berlin)) == 400_000
        assert now() - began < 1.3 * 400_000 / 2500


@in_virtual_time
async def test_a_window_opens_on_a_fast_link_and_takes_no_frame_for_a_receipt():
    async with linked(window=True, delay_seconds=0.01) as (berlin, connection, _):
        reading = asyncio.create_task(end_of(connection))
        payload_bytes = SENT_FRAME_BYTES_MAX - MAC_BYTES
        for size in (0, 1, payload_bytes - 4, payload_bytes - 3, 600 * payload_bytes - 3):
            began = now()
            await connection.send(bytes(size))
            assert len(await berlin.arrived.get()) == size
        assert now() - began < 2  # with the smallest window it would take six seconds
        await connection.aclose()
        await reading


@in_virtual_time
async def test_a_handshake_with_tls_succeeds_over_long_round_trips():
    async with linked(tls=True, delay_seconds=1.0, bytes_a_second=2500) as (berlin, connection, _):
        assert now() > 10
        await connection.send(b"hello")
        assert await arrival(berlin) == b"hello"


@in_virtual_time
async def test_a_stranger_that_trickles_is_cut_off():
    async with listening(**DEFAULTS) as berlin:
        reader, writer = await asyncio.open_connection(*berlin.transport.address.split(":"))
        writer.write(b"GET /calliope HTTP/1.1\r\nName: ")
        await asyncio.sleep(0.5)
        while not reader.at_eof() and not reader.exception():
            writer.write(b"x")
            await asyncio.sleep(1)
        writer.close()
        assert now() < 22


@in_virtual_time
async def test_parts_of_a_message_are_reported_and_signs_of_life_are_not():
    async with linked(bytes_a_second=2500) as (berlin, connection, _):
        line = berlin.connections[0].line
        await asyncio.sleep(12)
        assert not line.has_advanced()
        await connection.send(bytes(100_000))
        await asyncio.sleep(2)
        assert (line.has_advanced(), line.has_advanced()) == (True, False)


@in_virtual_time
async def test_a_connection_that_ends_within_a_slow_message_is_reported(caplog):
    async with linked(bytes_a_second=2500) as (berlin, connection, relay):
        await connection.send(bytes(400_000))
        await asyncio.sleep(40)
        for task in relay.tasks:
            task.cancel()
        await berlin.has_ended.wait()
    assert re.search(r"ended after 3\d s within one message, at \d{5} of 400000 bytes", caplog.text)


@in_virtual_time
async def test_a_trickler_keeps_its_room_only_until_another_message_waits_for_it():
    async with listening(**DEFAULTS) as berlin, AsyncExitStack() as stack:

        async def connected(name: str, **link: float):
            relay = await stack.enter_async_context(relay_to(berlin.transport.address, **link))
            return await (await stack.enter_async_context(dialling(name, **DEFAULTS))).connect(relay.address)

        berlin.transport._room = Room(1_000_000)
        await (await connected("mallory", bytes_a_second=100)).send(bytes(1_000_000))
        await asyncio.sleep(600)
        assert berlin.ended == []
        await (await connected("paris")).send(bytes(300_000))
        began = now()
        assert len(await berlin.arrived.get()) == 300_000
        assert now() - began <= 120
        assert "mallory sent less than 65536 bytes" in berlin.ended[0]


@in_virtual_time
async def test_slow_messages_take_turns_in_the_room_and_none_is_lost():
    async with listening(**DEFAULTS) as berlin, relay_to(berlin.transport.address, bytes_a_second=2500) as relay:
        berlin.transport._room = Room(500_000)
        async with dialling("paris", **DEFAULTS) as paris, dialling("rome", **DEFAULTS) as rome:
            for byte, transport in ((b"p", paris), (b"r", rome)):
                connection = await transport.connect(relay.address)
                await connection.send(byte * 500_000)
                await connection.send(byte * 500_000)
            order = [(await arrival(berlin))[:1] for _ in range(4)]
    assert order[:2] == [b"p", b"r"]


@in_virtual_time
async def test_a_message_that_continues_only_with_signs_of_life_ends_its_connection():
    async with linked() as (berlin, connection, _):
        await connection._send_frame(MESSAGE_BYTES_MAX.to_bytes(4, "big"))
        await berlin.has_ended.wait()
        assert "sent only signs of life" in berlin.ended[0]
        assert now() < 130


@pytest.mark.parametrize("quiet", [False, True])
@in_virtual_time
async def test_an_idle_connection_survives_a_proxy_that_closes_after_a_minute(quiet):
    async with linked(quiet=quiet, idle_seconds=60) as (berlin, connection, _):
        reading = asyncio.create_task(connection.receive())
        await asyncio.sleep(600)
        await berlin.connections[0].send(b"still here")
        assert await reading == b"still here"


@pytest.mark.parametrize(("quiet", "at_dialler", "at_listener"), [(False, 15, 15), (True, 70, 180)])
@in_virtual_time
async def test_a_dead_link_is_noticed_in_time_and_logged(quiet, at_dialler, at_listener, caplog):
    caplog.set_level("INFO" if quiet else "WARNING")
    async with linked(quiet=quiet) as (berlin, connection, relay):
        relay.is_dead, began = True, now()
        assert "berlin was silent" in await end_of(connection)
        assert now() - began <= at_dialler + 0.1
        await berlin.has_ended.wait()
        assert now() - began <= at_listener + 0.1
    assert f"the connection to paris is closed: it was silent for {at_listener} s" in caplog.text


@in_virtual_time
async def test_a_sender_notices_a_dead_quiet_link_as_soon_as_any_other():
    async with linked(quiet=True) as (_, connection, relay):
        ending = asyncio.create_task(end_of(connection))
        await connection.send(b"answered")
        await asyncio.sleep(30)
        assert not ending.done()
        relay.is_dead, began = True, now()
        await connection.send(b"lost")
        await ending
        assert now() - began == pytest.approx(15, abs=0.1)


@in_virtual_time
async def test_the_pings_of_a_proxy_do_not_hide_a_dead_peer():
    async with linked() as (_, connection, relay):
        ending = asyncio.create_task(end_of(connection))
        relay.is_dead, began = True, now()
        while not ending.done():
            relay.to_diallers[0].write(b"\x89\x04ping")
            await asyncio.sleep(2)
        assert now() - began < 18
