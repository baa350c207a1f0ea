"""`SeverableTransport`: a network connection that can be cut and restored, as if its cable was pulled.

While it is cut, it has no connections, its port is closed, and it makes no new connections. The node is not informed
and continues to work alone.
"""

from replication import ConnectionLostError
from replication.transports import Accept, Connection
from replication.transports.websocket import WebSocketTransport


class SeverableTransport:
    """A `replication.transports.protocol.Transport` over WebSockets that can be cut.

    Args:
        replica_id: the id of this replica.
        cluster: the name of the cluster.
        listen: "host:port". Port 0 selects a free port, which stays the same after a cut.
        is_severed: whether it is cut from the start.

    Attributes:
        address: the address on which it listens when it is not cut.
    """

    def __init__(self, replica_id: str, *, cluster: str, listen: str, is_severed: bool = False) -> None:
        self.address = ""
        self._replica_id = replica_id
        self._cluster = cluster
        self._accept: Accept
        self._inner = self._made(listen)
        self._is_severed = is_severed

    @property
    def refusals(self) -> int:
        """The number of refused peers since the network was last restored; see the protocol."""
        return self._inner.refusals

    async def start(self, accept: Accept) -> None:
        """Start listening; see the protocol."""
        self._accept = accept
        await self._inner.start(accept)
        self.address = self._inner.address
        if self._is_severed:  # it has listened only to get its port
            await self.sever()

    async def connect(self, address: str) -> Connection:
        """Connect to an address. This fails at once while the network is cut.

        Raises:
            ConnectionLostError, PeerRefusedError: see the protocol.
        """
        if self._is_severed:
            raise ConnectionLostError("the network is severed")
        return await self._inner.connect(address)

    async def aclose(self) -> None:
        """Close all connections and stop listening."""
        await self._inner.aclose()

    async def sever(self) -> None:
        """Cut the network. When this returns, no more data is sent or received."""
        self._is_severed = True
        await self._inner.aclose()

    async def mend(self) -> None:
        """Restore the network on the same address. The nodes then reconnect.

        Raises:
            ListenError: another program uses the port now.
        """
        self._inner = self._made(self.address)
        await self._inner.start(self._accept)
        self._is_severed = False

    def _made(self, listen: str) -> WebSocketTransport:
        return WebSocketTransport(self._replica_id, cluster=self._cluster, listen=listen)
