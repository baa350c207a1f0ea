"""Both transports of the library keep the promises of `Transport` and `Connection`."""

from collections.abc import AsyncIterator

import pytest

from replication.testing.transport_contract import TransportContract
from replication.transports.memory import MemoryNetwork
from replication.transports.protocol import Transport
from replication.transports.websocket import WebSocketTransport
from replication.transports.websocket_connection import Patience


class TestMemoryTransport(TransportContract):
    @pytest.fixture(autouse=True)
    async def joined(self, anyio_backend) -> AsyncIterator[None]:
        async with MemoryNetwork() as self.joining:
            self.count = 0
            yield

    async def open_transport(self, replica_id: str, cluster: str) -> Transport:
        self.count += 1
        return self.joining.transport(replica_id, address=f"place {self.count}", cluster=cluster)


@pytest.mark.event_loops("asyncio")  # for aiohttp
class TestWebSocketTransport(TransportContract):
    async def open_transport(self, replica_id: str, cluster: str) -> Transport:
        patience = Patience(closing=0.02)
        return WebSocketTransport(replica_id, cluster=cluster, listen="127.0.0.1:0", secret="ours", patience=patience)


@pytest.mark.anyio
async def test_a_memory_network_lets_the_error_of_its_block_through() -> None:
    with pytest.raises(LookupError):
        async with MemoryNetwork():
            raise LookupError
