"""Sends compressed messages to a node, also forged ones."""

import msgspec
import pytest

from crdts import VersionVector
from replication import Node, wire
from replication.core.messages import Digest, Message, Row
from replication.engine.compression import Compressor, Inflater
from replication.errors import ConnectionLostError, MalformedMessageError

NOTE = "milk, tea and bread. " * 500


class Sender:
    def __init__(self, *, is_ordered: bool = True) -> None:
        self.now = 0.0
        self._compressor = Compressor(lambda: self.now, is_ordered=is_ordered)

    def __call__(self, message: Message) -> bytes:
        return self._compressor.compressed(message, wire.encode(message))


async def reason_of_the_end(connection) -> str:
    try:
        while True:
            await connection.receive()
    except ConnectionLostError as error:
        return str(error)


def fork_in_a_later_digest(node: Node, peer: str) -> list[bytes]:
    """Return two compressed digests. Only a checksum in the second shows that the peer has another last entry."""
    send, store = Sender(), node.journal.store
    neighbours = tuple(f"neighbour-{number}" for number in range(40))
    first = Digest(Row(peer, 1, f"{peer}~1", VersionVector(), ""), VersionVector(), neighbours=neighbours)
    own = msgspec.structs.replace(first.own, vector=VersionVector({store.log_id: store.vector[store.log_id]}))
    sent = [send(first), send(msgspec.structs.replace(first, own=own, checksums=b"fork"))]
    with pytest.raises(MalformedMessageError):
        Inflater(is_allowed=True).inflated(sent[1])  # it needs the first
    return sent
