"""Packets of multicast DNS, written by hand so that they can be wrong in any way."""

import struct
from collections.abc import Sequence
from ipaddress import ip_address

from replication.transports.handshake import HANDSHAKE_VERSION

A, PTR, TXT, AAAA, SRV = 1, 12, 16, 28, 33
FOREVER = 2**32 - 1


def name_of(*labels: bytes) -> bytes:
    return b"".join(bytes([len(label)]) + label for label in labels) + b"\0"


def service_name(*labels: bytes) -> bytes:
    return name_of(*labels, b"_calliope", b"_tcp", b"local")


def record(name: bytes, kind: int, content: bytes, ttl: int = 4500, dns_class: int = 1) -> bytes:
    return name + struct.pack("!HHIH", kind, dns_class, ttl, len(content)) + content


def response(records: Sequence[bytes]) -> bytes:
    return struct.pack("!6H", 0, 0x8400, 0, len(records), 0, 0) + b"".join(records)


def query(*names: bytes) -> bytes:
    return struct.pack("!6H", 0, 0, len(names), 0, 0, 0) + b"".join(name + struct.pack("!HH", PTR, 1) for name in names)


def service(
    label: bytes,
    *hosts: str,
    cluster: str = "shop",
    replica: str | None = None,
    protocol: object = HANDSHAKE_VERSION,
    ttl: int = 4500,
) -> list[bytes]:
    """Return the records of a service at port 7401: PTR, SRV, TXT, and the addresses."""
    name, server = service_name(label), name_of(label, b"local")
    told = f"cluster={cluster}", f"replica={replica or label.hex()}", f"protocol={protocol}"
    return [
        record(service_name(), PTR, name, ttl),
        record(name, SRV, struct.pack("!3H", 0, 0, 7401) + server, ttl),
        record(name, TXT, name_of(*map(str.encode, told))[:-1], ttl),
        *(record(server, AAAA if ":" in host else A, ip_address(host).packed, ttl) for host in hosts),
    ]
