"""`SizeLimits`: how large the messages of a connection may be."""

from collections.abc import Sequence

from calliope.stores.nats.client.address import NatsAddress
from calliope.stores.nats.client.errors import (
    too_large,
)
from calliope.stores.nats.client.server_client import ServerClient
from calliope.stores.nats.client.servers import PAYLOAD_BYTES_MIN

HEADERS_BYTES = 512
"""More than the headers of any message need. They count for `max_payload`."""

ANSWER_OVERHEAD_BYTES = 4 * 1024
"""More than an answer of JetStream needs beside the payload of a message, or beside a list of subjects."""

Published = tuple[str, bytes, dict[str, str] | None]
"""Subject, payload and headers of a message."""


class SizeLimits:
    """The limits of the last server.

    Attributes:
        client: the last one that has connected. Its limit holds until there is a new connection.
        home: the cluster and the name of the server that last described a stream; None before the first description.
    """

    def __init__(self, address: NatsAddress) -> None:
        self._address = address
        self.client: ServerClient | None = None
        self.home: tuple[str, str] | None = None

    @property
    def max_payload(self) -> int:
        """The size of the largest message that the last server accepts from this user, with its headers."""
        client = self.client
        return PAYLOAD_BYTES_MIN if client is None else client.limit

    @property
    def bytes_max(self) -> int:
        """How many bytes fit into a message beside any headers."""
        max_payload = self.max_payload
        return max(max_payload - HEADERS_BYTES, max_payload // 4)  # parts need some size, even in a tiny account

    @property
    def is_behind_leaf(self) -> bool:
        """Whether the journal is outside the cluster of the last server. A gateway looks like a leaf node's link."""
        client = self.client
        if client is None or self.home is None:
            return False
        cluster, server = self.home
        return cluster != client.cluster_name if cluster else server not in ("", client.server_name)

    @property
    def part_bytes_max(self) -> int:
        """How many bytes to put into one message if the content can be divided.

        A leader returns a message in base64, which is a third larger, and a leaf node applies its `max_payload` to that
        answer. The central server may have the default limit, even if the leaf node has a higher one.
        """
        if not self.is_behind_leaf:
            return self.bytes_max
        max_payload = min(self.max_payload, PAYLOAD_BYTES_MIN)
        return max((max_payload - ANSWER_OVERHEAD_BYTES) * 3 // 4, max_payload // 4)

    def check(self, messages: Sequence[Published]) -> None:
        """Refuse a message that is too large: the server would close the connection.

        nats-py counts no headers, and knows no account's limit.
        """
        max_payload = self.max_payload
        for _subject, payload, headers in messages:
            if (
                len(payload) + HEADERS_BYTES > max_payload
                and (size := len(payload) + _size_of_headers(headers)) > max_payload
            ):
                raise too_large("the request", size, max_payload, self._address.shown)


def _size_of_headers(headers: dict[str, str] | None) -> int:
    lines = [f"{name}: {value}\r\n" for name, value in (headers or {}).items()]
    return len("".join(["NATS/1.0\r\n", *lines, "\r\n"]).encode()) if lines else 0
