"""Addresses of the form "host:port", with brackets around IPv6 hosts. A peer's address can also be a URL."""

import ipaddress
import re
from typing import NamedTuple

from calliope.limits import checked_text

ADDRESS_BYTES_MAX = 300
"""UTF-8 bytes of an address."""

PORT_MAX = 65_535

_DEFAULT_PORTS = {"ws": 80, "wss": 443}
_PATH = re.compile(r"(?:[\w\-.~!$&'()*+,;=:@/]|%[0-9A-Fa-f]{2})*", re.ASCII)  # RFC 3986, section 3.3


class PeerAddress(NamedTuple):
    """Where a peer is dialled.

    Attributes:
        host: a name or an IP address, without brackets.
        port: the TCP port.
        scheme: "ws" or "wss"; empty for "host:port".
        path: the path of a URL; empty if there is none.
    """

    host: str
    port: int
    scheme: str = ""
    path: str = ""


def parsed_peer(address: object) -> PeerAddress:
    """Return the parts of a peer's address: "host:port", or a URL such as "wss://host/sync".

    Raises:
        TypeError: the address is not a str.
        ValueError: the address is invalid; the error says why.
    """
    text = checked_text("address", address, ADDRESS_BYTES_MAX)
    scheme, is_url, rest = text.partition("://")
    if not is_url:
        return PeerAddress(*parsed(text))
    scheme = scheme.lower()
    place, slash, path = rest.partition("/")
    if "@" in place or "?" in rest or "#" in rest:  # not quoted: these parts often hold passwords
        raise ValueError("the URL of a peer must have no user, password, query or fragment; replicas use a secret")
    if scheme not in _DEFAULT_PORTS:
        raise ValueError(f"address {text!r} must be host:port, or a URL that begins with ws:// or wss://")
    if not _PATH.fullmatch(path):
        raise ValueError(f"address {text!r} must have a path of ASCII characters without spaces; write others as %XX")
    has_port = ":" in place.rpartition("]")[2]
    try:
        host, port = parsed(place if has_port else f"{place}:{_DEFAULT_PORTS[scheme]}")
    except ValueError as error:
        raise ValueError(f"the URL {text!r} has no valid host and port: {error}") from None
    return PeerAddress(host, port, scheme, slash + path)


def host_of(address: str) -> str:
    """Return the host of a peer's address; empty if the address belongs to a transport with another form."""
    try:
        return parsed_peer(address).host
    except ValueError:
        return ""


def parsed(address: object, *, port_minimum: int = 1) -> tuple[str, int]:
    """Return the host and port of an address such as "berlin:7401" or "[::1]:7401".

    Args:
        address: the address.
        port_minimum: 0 if the system may pick a free port.

    Raises:
        TypeError: the address is not a str.
        ValueError: the address is invalid; the error says why.
    """
    text = checked_text("address", address, ADDRESS_BYTES_MAX)
    if "://" in text:
        raise ValueError("this address must be host:port, such as 127.0.0.1:7401, and not a URL")
    host, colon, port = text.rpartition(":")
    if not colon or not host:
        raise ValueError(f"address {text!r} must be host:port, such as 127.0.0.1:7401 or [::1]:7401")
    if not (port.isascii() and port.isdigit() and len(port) <= 5 and port_minimum <= int(port) <= PORT_MAX):
        raise ValueError(f"address {text!r} must end in a port from {port_minimum} to {PORT_MAX}, not {port!r}")
    if host.startswith("[") and host.endswith("]"):
        return _checked_ipv6(text, host[1:-1]), int(port)
    if ":" in host:
        raise ValueError(f"address {text!r} must have brackets around its IPv6 host: [{host}]:{port}")
    if any(character.isspace() or character in "/@?#[]%" for character in host):
        raise ValueError(f"address {text!r} must be host:port; {host!r} is not a host")
    return host, int(port)


def joined(host: str, port: int) -> str:
    """Return "host:port", with brackets around an IPv6 host."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_loopback(host: str) -> bool:
    """Return whether a host is this machine, under an address that other machines cannot reach."""
    if host.lower() == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def is_unspecified(host: str) -> bool:
    """Return whether a host means all interfaces, so that other machines cannot connect to it."""
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False


def _checked_ipv6(address: str, host: str) -> str:
    try:
        return str(ipaddress.IPv6Address(host))
    except ValueError as error:
        raise ValueError(f"address {address!r} must have an IPv6 host in its brackets: {error}") from None
