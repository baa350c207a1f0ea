"""The transport of a node: WebSockets, or one of the caller's own."""

import sys
from collections.abc import Iterable, Mapping
from typing import Any

from calliope.limits import checked_text
from calliope.stores.versioned import checked_replica_id
from replication.addresses import ADDRESS_BYTES_MAX, parsed_peer
from replication.transports.deferred import DeferredTransport
from replication.transports.handshake import identity
from replication.transports.protocol import Transport
from replication.transports.proxies import Proxies
lazy from replication.transports import websocket  # aiohttp takes as long to import as all the rest


def websocket_transport(replica_id: str, cluster: str, peers: Iterable[str], options: Mapping[str, Any]) -> Transport:
    """Return a `WebSocketTransport` with these options, after checking that it can dial the peers."""

    def make() -> Transport:
        return websocket.WebSocketTransport(replica_id, cluster=cluster, **options)

    dialled = [*map(parsed_peer, peers)]
    checked_replica_id(replica_id)
    if dialled or any(option is not None for name, option in options.items() if name not in ("secret", "proxy")):
        return make()
    identity(replica_id, cluster, options["secret"])  # a mistake in these must not wait for the first connection
    Proxies(options["proxy"], {})
    return DeferredTransport(cluster, make)


def checked_transport(transport: Transport, options: Mapping[str, object]) -> Transport:
    """Return a transport of the caller's own. Each option of the WebSocket transport must then be None."""
    if not isinstance(transport, Transport):
        raise TypeError(f"transport must implement replication.transports.Transport, not {transport!r:.100}")
    if given := [name for name, option in options.items() if option is not None]:
        raise ValueError(
            f"{', '.join(given)} must be left out with a transport of your own: it has its own settings for them"
        )
    return transport


def is_websocket(transport: Transport) -> bool:
    """Return whether a transport is a `WebSocketTransport`, or stands for one."""
    if isinstance(transport, DeferredTransport):
        return True
    return "replication.transports.websocket" in sys.modules and isinstance(transport, websocket.WebSocketTransport)


def checked_address(transport: Transport, address: str) -> str:
    """Return an address if the transport can dial it."""
    if is_websocket(transport):
        parsed_peer(address)
    return checked_text("address", address, ADDRESS_BYTES_MAX)
