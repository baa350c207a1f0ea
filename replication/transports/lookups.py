"""Look up the addresses of a host name.

asyncio and aiohttp would do that in the event loop's default executor, whose threads the application may all use.
"""

import socket
from functools import partial
from ipaddress import ip_address
from typing import Any

from anyio import CapacityLimiter

from calliope.runtime.threads import run_in_thread

Found = tuple[socket.AddressFamily, tuple[Any, ...]]


async def addresses_of(host: str, port: int, family: int = socket.AF_UNSPEC) -> list[Found]:
    """Return the family and the socket address of each address of a host, in the order that the system prefers.

    Raises:
        OSError: the name has no address.
    """
    look_up = partial(socket.getaddrinfo, host, port, family, socket.SOCK_STREAM)
    if _is_numeric(host):
        found = look_up()  # it asks no name server
    else:
        found = await run_in_thread(look_up, abandon_on_cancel=True, limiter=CapacityLimiter(1))
    return [(each_family, place) for each_family, _, _, _, place in found]


def host_of(place: tuple[Any, ...]) -> str:
    """Return the host of a socket address, with the interface if it is an IPv6 address of one link."""
    return f"{place[0]}%{place[3]}" if any(place[3:]) else str(place[0])


def _is_numeric(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True
