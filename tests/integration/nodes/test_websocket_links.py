import anyio
import pytest

from calliope.flow import Backoff
from replication.connections.links import Links
from replication.errors import ConnectionLostError
from replication.transports.protocol import Connection
from tests.helpers.waiting import until
from tests.integration.nodes.websocket_ends import SECONDS, transport

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

QUICK = Backoff(first_seconds=0.02, longest_seconds=0.1)


class Replica:
    """Links over WebSockets that record which peers connected and left, and that return received messages."""

    def __init__(self, replica_id: str, listen: str = "127.0.0.1:0") -> None:
        self.transport = transport(replica_id, listen=listen, secret="Schlüssel")
        self.links = Links(self.transport, replica_id, self.serve, dialling=QUICK)
        self.history: list[str] = []
        self.arrived: list[bytes] = []

    async def serve(self, connection: Connection) -> None:
        self.note(f"+{connection.replica_id}")
        try:
            while True:
                self.arrived.append(await connection.receive())
        except ConnectionLostError:
            self.note(f"-{connection.replica_id}")

    def note(self, what: str) -> None:
        self.history.append(what)

    def diallers(self) -> list[str]:
        return [link.dialled_by for link in self.links._serving.links.values()]


async def test_two_peers_that_dial_each_other_at_once_keep_one_two_way_connection():
    berlin, paris = Replica("berlin"), Replica("paris")
    async with anyio.create_task_group() as group:
        await group.start(berlin.links.run)
        await group.start(paris.links.run)
        paris.links.add(berlin.transport.address)
        berlin.links.add(paris.transport.address)
        for replica in (berlin, paris):  # both keep the connection that the smaller id opened
            await until(lambda replica=replica: replica.diallers() == ["berlin"])
        assert list(berlin.links.connections) == ["paris"]
        assert list(paris.links.connections) == ["berlin"]
        await berlin.links.connections["paris"].send(b"to paris")
        await paris.links.connections["berlin"].send(b"to berlin")
        await until(lambda: paris.arrived == [b"to paris"])
        await until(lambda: berlin.arrived == [b"to berlin"])
        closing_at = anyio.current_time()
        group.cancel_scope.cancel()
    assert anyio.current_time() - closing_at < SECONDS  # it did not wait for a limit of the transport


async def test_a_peer_that_was_restarted_is_connected_again_at_its_address(closed_address):
    berlin, paris = Replica("berlin"), Replica("paris", listen=closed_address)
    async with anyio.create_task_group() as group:
        await group.start(berlin.links.run)
        async with anyio.create_task_group() as first_run:
            await first_run.start(paris.links.run)
            berlin.links.add(paris.transport.address)
            await until(lambda: paris.history == ["+berlin"])
            first_run.cancel_scope.cancel()
        await until(lambda: berlin.history == ["+paris", "-paris"])
        again = Replica("paris", listen=paris.transport.address)
        await group.start(again.links.run)
        await until(lambda: again.history == ["+berlin"])
        await until(lambda: berlin.history == ["+paris", "-paris", "+paris"])
        group.cancel_scope.cancel()
