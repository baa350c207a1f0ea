"""`TransportContract`: tests for authors of transports. They need pytest (extra `testing`).

    class TestMyTransport(TransportContract):
        async def open_transport(self, replica_id, cluster):
            return MyTransport(replica_id, cluster, listen="127.0.0.1:0")

The fixture `anyio_backend` chooses the event loops on which the tests run.
"""
# ruff: noqa: D102 - the name of a test is a sentence

from collections.abc import AsyncIterator

import anyio
import pytest

from calliope.runtime.waking import wait_forever
from replication.errors import ConnectionLostError, PeerRefusedError
from replication.transports.protocol import Connection, Transport

__all__ = ["TransportContract"]

PATIENCE_SECONDS = 20.0
"""The time after which a test that waits for a message fails."""


class Listener:
    """A transport that listens, and the connections that it accepted.

    Attributes:
        transport: the transport.
        replica_id: its replica.
    """

    def __init__(self, transport: Transport, replica_id: str) -> None:
        self.transport = transport
        self.replica_id = replica_id
        self._send, self._accepted = anyio.create_memory_object_stream[Connection](16)

    async def accept(self, connection: Connection) -> None:
        """Keep a connection open until it ends."""
        await self._send.send(connection)
        await wait_forever()

    async def accepted(self) -> Connection:
        """Return the next connection that another replica opened."""
        with anyio.fail_after(PATIENCE_SECONDS):
            return await self._accepted.receive()

    async def aclose(self) -> None:
        """Close the transport."""
        await self.transport.aclose()
        self._send.close()
        self._accepted.close()


class Network:
    """The replicas of one test.

    Args:
        contract: creates their transports.
    """

    def __init__(self, contract: TransportContract) -> None:
        self._contract = contract
        self._listeners: list[Listener] = []

    async def listen(self, replica_id: str, cluster: str = "contract") -> Listener:
        """Start the transport of a replica."""
        listener = Listener(await self._contract.open_transport(replica_id, cluster), replica_id)
        self._listeners.append(listener)
        await listener.transport.start(listener.accept)
        return listener

    async def connect(self, dialler: Listener, listener: Listener) -> tuple[Connection, Connection]:
        """Open a connection and return both ends, first that of the replica that opened it."""
        with anyio.fail_after(PATIENCE_SECONDS):
            near = await dialler.transport.connect(listener.transport.address)
        return near, await listener.accepted()

    async def aclose(self) -> None:
        """Close all transports."""
        for listener in self._listeners:
            await listener.aclose()


async def next_of(connection: Connection) -> bytes:
    """Return the next message of a connection."""
    with anyio.fail_after(PATIENCE_SECONDS):
        return await connection.receive()


async def rest_of(connection: Connection) -> list[bytes]:
    """Return all messages that arrive before a connection ends."""
    messages = []
    while True:
        try:
            messages.append(await next_of(connection))
        except ConnectionLostError:
            return messages


class TransportContract:
    """Tests everything that `Transport` and `Connection` promise. Write a subclass with `open_transport`."""

    pytestmark = pytest.mark.anyio

    async def open_transport(self, replica_id: str, cluster: str) -> Transport:
        """Return a transport that has not been started. After its start, it must listen at its own address."""
        raise NotImplementedError

    @pytest.fixture
    async def network(self, anyio_backend: object) -> AsyncIterator[Network]:
        """The replicas of a test; their transports are closed after it."""
        network = Network(self)
        yield network
        await network.aclose()

    @pytest.fixture
    async def ends(self, network: Network) -> tuple[Connection, Connection]:
        """Both ends of a connection from Berlin to Paris."""
        return await network.connect(await network.listen("berlin"), await network.listen("paris"))

    async def test_both_ends_know_the_other(self, network: Network) -> None:
        berlin, paris = await network.listen("berlin"), await network.listen("paris")
        near, far = await network.connect(berlin, paris)
        assert (near.replica_id, near.peer_address) == ("paris", paris.transport.address)
        assert (far.replica_id, far.peer_address) == ("berlin", berlin.transport.address)

    async def test_messages_arrive_whole_and_in_order_in_both_directions(
        self, ends: tuple[Connection, Connection]
    ) -> None:
        sent = [bytes([number]) * size for number, size in enumerate((1, 0, 1_000, 300_000, 2, 1_000_000, 3))]
        for sender, receiver in (ends, ends[::-1]):
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(_send_all, sender, sent)
                assert [await next_of(receiver) for _ in sent] == sent

    async def test_a_slow_reader_gets_everything(self, ends: tuple[Connection, Connection]) -> None:
        near, far = ends
        sent = [number.to_bytes(2, "big") * 8_000 for number in range(500)]
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(_send_all, near, sent)
            for expected in sent:
                assert await next_of(far) == expected
                await anyio.lowlevel.checkpoint()

    async def test_a_reader_that_is_cancelled_loses_no_message(self, ends: tuple[Connection, Connection]) -> None:
        near, far = ends
        arrived, sent = list[bytes](), [bytes([number]) for number in range(20)]
        for message in sent:
            with anyio.CancelScope() as scope:
                scope.cancel()
                arrived.append(await far.receive())  # it may return a message that has already arrived
            await near.send(message)
        while len(arrived) < len(sent):
            arrived.append(await next_of(far))
        assert arrived == sent

    async def test_the_other_end_learns_that_a_connection_was_closed(self, ends: tuple[Connection, Connection]) -> None:
        near, far = ends
        sent = [bytes([number]) for number in range(10)]
        await _send_all(near, sent)
        await near.aclose("enough")
        await near.aclose()
        arrived = await rest_of(far)
        assert arrived == sent[: len(arrived)]  # the last messages may be lost, but none in between
        for end in ends:
            with pytest.raises(ConnectionLostError):
                await _send_until_lost(end)

    async def test_nothing_that_was_sent_on_a_connection_arrives_on_a_later_one(self, network: Network) -> None:
        berlin, paris = await network.listen("berlin"), await network.listen("paris")
        for number in range(5):
            near, far = await network.connect(berlin, paris)
            for sender, receiver in ((near, far), (far, near)):
                await sender.send(b"first of %d" % number)
                assert await next_of(receiver) == b"first of %d" % number
                await _send_all(sender, [b"never read"] * 10)
            await (near if number % 2 else far).aclose()

    async def test_closing_a_transport_ends_its_connections(self, network: Network) -> None:
        berlin, paris = await network.listen("berlin"), await network.listen("paris")
        near, far = await network.connect(berlin, paris)
        await paris.transport.aclose()
        await paris.transport.aclose()
        for end in (near, far):
            assert await rest_of(end) == []
        with pytest.raises(ConnectionLostError):
            await berlin.transport.connect(paris.transport.address)
        with pytest.raises(ConnectionLostError):
            await paris.transport.connect(berlin.transport.address)

    async def test_a_replica_of_another_cluster_is_refused(self, network: Network) -> None:
        berlin, rome = await network.listen("berlin"), await network.listen("rome", cluster="other")
        with pytest.raises(PeerRefusedError) as refused:
            await berlin.transport.connect(rome.transport.address)
        assert not refused.value.is_ourselves

    async def test_a_replica_with_the_same_id_is_refused(self, network: Network) -> None:
        one, two = await network.listen("berlin"), await network.listen("berlin")
        with pytest.raises(PeerRefusedError) as refused:
            await one.transport.connect(two.transport.address)
        assert not refused.value.is_ourselves

    async def test_a_replica_that_reaches_itself_is_told_so(self, network: Network) -> None:
        berlin = await network.listen("berlin")
        with pytest.raises(PeerRefusedError) as refused:
            await berlin.transport.connect(berlin.transport.address)
        assert refused.value.is_ourselves


async def _send_all(connection: Connection, messages: list[bytes]) -> None:
    for message in messages:
        await connection.send(message)


async def _send_until_lost(connection: Connection) -> None:
    """Send until the transport notices that the connection has ended."""
    with anyio.fail_after(PATIENCE_SECONDS):
        while True:
            await connection.send(b"too late")
            await anyio.sleep(0.001)
