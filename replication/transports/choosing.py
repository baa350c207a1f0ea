"""The transport of a node: WebSockets, or one of the caller's own."""

import sys
from collections.abc import Iterable, Mapping
from importlib import import_module

from calliope.limits import checked_text
from calliope.stores.versioned import checked_replica_id
from replication.addresses import ADDRESS_BYTES_MAX, parsed_peer
from replication.transports.protocol import Transport

# Imported when it is needed: aiohttp takes as long to import as all the rest.
_WEBSOCKET = "replication.transports.websocket"


def websocket_transport(
    replica_id: str, cluster: str, peers: Iterable[str], options: Mapping[str, object]
) -> Transport:
    """Return a `WebSocketTransport` with these options, after checking that it can dial the peers."""
    for peer in peers:
        parsed_peer(peer)
    made: Transport = import_module(_WEBSOCKET).WebSocketTransport(
        checked_replica_id(replica_id), cluster=cluster, **options
    )
    return made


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
    """Return whether a transport is a `WebSocketTransport`."""
    return _WEBSOCKET in sys.modules and isinstance(transport, import_module(_WEBSOCKET).WebSocketTransport)


def checked_address(transport: Transport, address: str) -> str:
    """Return an address if the transport can dial it."""
    if is_websocket(transport):
        parsed_peer(address)
    return checked_text("address", address, ADDRESS_BYTES_MAX)
