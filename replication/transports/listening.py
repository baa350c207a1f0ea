"""Open a listening socket, or raise a `ListenError` with the reason."""

import socket
from typing import Any

from calliope.runtime.forks import keep_from_children
from calliope.runtime.needs_asyncio import check_asyncio
from replication.addresses import joined
from replication.errors import ListenError
from replication.transports.lookups import addresses_of

_OWN_ADDRESS: int = getattr(socket, "SO_EXCLUSIVEADDRUSE", socket.SO_REUSEADDR)
"""Lets a node listen again right after it was stopped, and keeps other processes from listening at the same address.
Windows needs another option for this: there, `SO_REUSEADDR` lets other processes share the address."""

BACKLOG = 1024
"""How many connections the operating system queues until they are accepted."""


async def listening(host: str, port: int) -> socket.socket:
    """Return a socket that listens on a host and port, IPv4 first. With port 0 the system picks a free port.

    Raises:
        ListenError: the system cannot listen at this address.
        RuntimeError: the caller runs on trio.
    """
    address = joined(host, port)
    check_asyncio(f"listening at {address}")
    try:
        family, place = await resolved(host, port)
        listener = socket.socket(family, socket.SOCK_STREAM)
    except OSError as error:
        raise ListenError(address, str(error)) from None
    try:
        listener.setblocking(False)
        listener.setsockopt(socket.SOL_SOCKET, _OWN_ADDRESS, 1)
        listener.bind(place)
        listener.listen(BACKLOG)
    except OSError as error:
        listener.close()
        raise ListenError(address, str(error)) from None
    keep_from_children(listener.fileno())
    return listener


async def resolved(host: str, port: int) -> tuple[socket.AddressFamily, tuple[Any, ...]]:
    """Return the address at which a node with this host listens: an IPv4 address if the name has one.

    Raises:
        OSError: the name has no address.
    """
    return min(await addresses_of(host, port), key=lambda one: one[0] != socket.AF_INET)
