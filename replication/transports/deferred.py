"""`DeferredTransport`: a node without addresses loads the network code only if it dials after all."""

from collections.abc import Callable
from typing import Any

from replication.transports.protocol import Accept, Connection


class DeferredTransport:
    """Stands for a `WebSocketTransport` that does not listen, and makes it at its first use."""

    def __init__(self, cluster: str, make: Callable[[], Any]) -> None:
        self.address = ""
        self.cluster = cluster
        self.may_use_proxy: Callable[[str], bool] = lambda address: True
        self._make = make
        self._made: Any = None

    @property
    def refusals(self) -> int:
        """See `Transport`."""
        return 0 if self._made is None else int(self._made.refusals)

    async def start(self, accept: Accept) -> None:
        """Do nothing: there is no address to listen at."""

    async def connect(self, address: str) -> Connection:
        """See `Transport`."""
        connection: Connection = await self._transport().connect(address)
        return connection

    async def replace_credentials(self, *credentials: object) -> None:
        """See `WebSocketTransport`."""
        await self._transport().replace_credentials(*credentials)

    async def aclose(self) -> None:
        """See `Transport`."""
        if self._made is not None:
            await self._made.aclose()

    def _transport(self) -> Any:
        if self._made is None:
            self._made = self._make()
            self._made.may_use_proxy = self.may_use_proxy
        return self._made
