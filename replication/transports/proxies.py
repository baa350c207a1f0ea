"""Which HTTP proxy leads to a peer: the one of an argument, or the one in `HTTPS_PROXY`, unless `NO_PROXY` exempts it.

Without that variable, the proxy in the settings of Windows or macOS takes its place.

A proxy in the environment is only a second way. Servers often have `HTTPS_PROXY` for other purposes, with a proxy that
cannot reach their peers. So the direct way is tried first.
"""

import ipaddress
import sys
import urllib.request
from base64 import b64encode
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Literal
from urllib.parse import unquote_to_bytes

from calliope.limits import checked_text
from replication.addresses import is_loopback, is_unspecified, joined, parsed

URL_BYTES_MAX = 4096
"""UTF-8 bytes of a proxy's URL, with its credentials."""

ProxyChoice = str | Literal[False] | None
"""The URL of a proxy; False for no proxy; None for the one in the environment."""

_DEFAULT_PORTS = {"http": 80, "https": 443}

# `getproxies` and `proxy_bypass` would ignore the system's settings as soon as any variable is set, even `NO_PROXY`.
_SETTINGS = "registry" if sys.platform == "win32" else "macosx_sysconf"
_system_proxies: Callable[[], dict[str, str]] = getattr(urllib.request, f"getproxies_{_SETTINGS}", dict)
_system_exempts: Callable[[str], bool] = getattr(urllib.request, f"proxy_bypass_{_SETTINGS}", lambda _: False)


@dataclass(frozen=True, slots=True)
class Proxy:
    """An HTTP proxy. Its text and its `repr` show no credentials.

    Attributes:
        host: a name or an IP address, without brackets.
        port: the TCP port.
        uses_tls: whether the connection to the proxy itself is encrypted.
        authorization: the value of the header `Proxy-Authorization`; empty without credentials.
    """

    host: str
    port: int
    uses_tls: bool = False
    authorization: str = field(default="", repr=False)

    def __str__(self) -> str:
        return f"{'https' if self.uses_tls else 'http'}://{joined(self.host, self.port)}"


class Proxies:
    """Chooses the proxy for each peer.

    Args:
        choice: the argument `proxy` of a node.
        environment: the environment variables. They are read once.

    Attributes:
        is_required: whether peers must be dialled through the proxy only.

    Raises:
        TypeError, ValueError: `choice` is invalid. An invalid variable raises only in `to`.
    """

    def __init__(self, choice: ProxyChoice, environment: Mapping[str, str]) -> None:
        if not (choice is None or choice is False or isinstance(choice, str)):
            raise TypeError(f"proxy must be a URL as str, False or None, not a value of type {type(choice).__name__}")
        self.is_required = isinstance(choice, str)
        self._name, self._url = ("proxy", choice or "") if choice is not None else _variable(environment, "https_proxy")
        self._is_of_system = choice is None and self._name not in environment
        self._exempt = _variable(environment, "no_proxy")[1].lower().replace(",", " ").split()
        if self.is_required:
            parsed_proxy(self._name, self._url)

    def may_lead_to(self, host: str, port: int) -> bool:
        """Return whether a peer can have a proxy, without reading the system's settings."""
        host = host.lower().removesuffix(".")
        if is_loopback(host) or is_unspecified(host) or host.endswith(".localhost"):
            return False
        if any(_exempts(entry, host, port) for entry in self._exempt):
            return False
        return bool(self._url) or (self._is_of_system and _system_proxies is not dict)  # `dict`: it has no settings

    def to(self, host: str, port: int) -> Proxy | None:
        """Return the proxy for a peer; None if the peer is dialled directly.

        Raises:
            ValueError: the variable does not name an HTTP proxy.
        """
        host = host.lower().removesuffix(".")
        if not self.may_lead_to(host, port):
            return None
        if self._is_of_system:  # read as late as possible: on macOS, that can crash a forked process
            url = _system_proxies().get("https")
            return parsed_proxy("the system's proxy", url) if url and not _system_exempts(host) else None
        return parsed_proxy(self._name, self._url)


def parsed_proxy(name: str, url: str) -> Proxy:
    """Return the proxy of a URL such as "http://user:password@proxy:3128". Without a scheme, it is http.

    Raises:
        ValueError: the URL is invalid. The error names the argument or variable, and never quotes the credentials.
    """
    expected = f"{name} must be a URL such as http://proxy.example.org:3128, with any user:password@ before the host"
    try:
        text = checked_text(name, url.strip(), URL_BYTES_MAX)
    except ValueError:
        raise ValueError(f"{expected}, of 1 to {URL_BYTES_MAX} bytes") from None
    # The host begins after the last @, so a password may contain @, / and # without escapes.
    before, has_credentials, place = text.rpartition("@")
    scheme, has_scheme, rest = (before if has_credentials else place).partition("://")
    scheme, rest = (scheme.lower(), rest) if has_scheme else ("http", scheme)
    credentials, place = (rest, place) if has_credentials else ("", rest)
    if scheme not in _DEFAULT_PORTS:
        raise ValueError(f"{expected}; only http:// and https:// proxies work, and no SOCKS proxy")
    place = place.removesuffix("/")
    has_port = ":" in place.rpartition("]")[2]
    try:
        host, port = parsed(place if has_port else f"{place}:{_DEFAULT_PORTS[scheme]}")
    except ValueError:  # not quoted: without an @, a password looks like a port
        raise ValueError(f"{expected}; its host or port is invalid, or a path follows them") from None
    user, _, password = credentials.partition(":")
    proof = b64encode(unquote_to_bytes(user) + b":" + unquote_to_bytes(password)).decode()
    return Proxy(host, port, scheme == "https", f"Basic {proof}" if credentials else "")


def _variable(environment: Mapping[str, str], name: str) -> tuple[str, str]:
    """Return the spelling and the value of a variable. Lower case wins, as in curl and in `urllib`."""
    spelling = name if name in environment else name.upper()
    return spelling, environment.get(spelling, "").strip()


def _exempts(entry: str, host: str, port: int) -> bool:
    """Return whether an entry of `NO_PROXY` covers a peer: `*`, a domain, an IP address or a network."""
    if entry == "*":
        return True
    with suppress(ValueError):  # the entry names no port
        entry, named_port = parsed(entry)
        if named_port != port:
            return False
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        domain = entry.removeprefix("*").strip(".")
        return host == domain or host.endswith(f".{domain}")
    try:
        return address in ipaddress.ip_network(entry.strip("[]"), strict=False)
    except ValueError:
        return False
