"""If a transport loses messages, a node repeats them after the measured round-trip time, not only in gossip rounds."""

import anyio
import pytest

from crdts import GCounter
from replication import Node, wire
from replication.core.messages import Entries
from replication.core.settings import Settings
from replication.transports.memory import MemoryConnection, MemoryNetwork, MemoryTransport

pytestmark = pytest.mark.anyio

NEVER = 3600.0
SETTINGS = Settings(ordered=False, gossip_interval_seconds=NEVER, resend_after_seconds=NEVER)


@pytest.fixture
def anyio_backend() -> str:
    """Return one event loop; other tests run nodes on the other one."""
    return "asyncio"


class LossyConnection:
    """Loses the first message with entries."""

    def __init__(self, connection: MemoryConnection) -> None:
        self._connection = connection
        self.lost = 0

    def __getattr__(self, name: str) -> object:
        return getattr(self._connection, name)

    async def send(self, message: bytes) -> None:
        if not self.lost and isinstance(wire.decode(message), Entries):
            self.lost += 1
            return
        await self._connection.send(message)


class LossyTransport(MemoryTransport):
    async def connect(self, address: str) -> LossyConnection:
        self.connection = LossyConnection(await super().connect(address))
        return self.connection


async def test_a_lost_operation_is_repeated_before_the_next_gossip_round():
    async with MemoryNetwork() as network:
        transport = network.transport("van", address="van")
        lossy = LossyTransport(network, transport.identity, "van")
        depot = Node.open(
            "memory://", replica_id="depot", transport=network.transport("depot", address="depot"), settings=SETTINGS
        )
        van = Node.open("memory://", replica_id="van", transport=lossy, peers=["depot"], settings=SETTINGS)
        async with depot, van:
            with anyio.fail_after(60):
                await van.replicator.update("trips", GCounter, GCounter.increment, replicas=2)
            assert lossy.connection.lost == 1
            assert (await depot.replicator.get("trips", GCounter)).value == 1
