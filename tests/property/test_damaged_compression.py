"""No compressed message takes much memory or holds the event loop, at a node or at the guard of a hub."""

import asyncio
import tracemalloc
import zlib
from contextlib import asynccontextmanager, suppress
from functools import cache
from itertools import pairwise

import pytest
from anyio.from_thread import start_blocking_portal
from hypothesis import example, given, settings
from hypothesis import strategies as st

from replication import Node, wire
from replication.core.messages import Heard, Heartbeat, Piece
from replication.engine.compression import INFLATED_BYTES_MAX
from replication.errors import ConnectionLostError
from tests.helpers.waiting import until
from tests.integration.spaces.hub_requests import greeted, packed
from tests.integration.spaces.hubs import add, admitted, hub_in, items
from tests.unit.replication.nodes.compressed import reason_of_the_end

pytestmark = pytest.mark.slow

MEMORY_BYTES_MAX = 8 * INFLATED_BYTES_MAX
"""For the whole process, with the sender. A bomb has 64 times `INFLATED_BYTES_MAX`, and a flood 100 times."""

SOUND = packed(wire.encode(Heartbeat(1, heard=(Heard(0.5, b"\1"),) * 60)))
LARGE = packed(wire.encode(Piece(1, 0, bytes(INFLATED_BYTES_MAX - 100))))
LAST = b"last"


@cache
def bomb(size: int) -> bytes:
    return packed(wire.encode(Piece(1, 0, bytes(size))))


def changed(data: bytes, place: int, mask: int) -> bytes:
    place = 1 + place % (len(data) - 1)
    return data[:place] + bytes([data[place] ^ mask]) + data[place + 1 :]


def is_damaged(data: bytes) -> bool:
    """Return False for a change that zlib does not read, such as one of the bits that fill a byte."""
    with suppress(zlib.error):
        zlib.decompress(data[1:])
        return False
    return True


sound = st.sampled_from([SOUND, LARGE])
bombs = st.sampled_from([1, 2, 64]).map(lambda times: bomb(times * INFLATED_BYTES_MAX))
damaged = st.one_of(
    bombs,
    st.builds(changed, sound | bombs, st.integers(0, 2**16), st.integers(1, 255)).filter(is_damaged),
    st.builds(lambda data, length: data[: 1 + length % (len(data) - 1)], sound | bombs, st.integers(0, 2**16)),
    st.builds(bytes.__add__, sound, st.binary(min_size=1) | sound),
    st.builds(packed, sound | bombs),
    st.binary().map(lambda noise: b"\0\x78\x9c" + noise),
)


@asynccontextmanager
async def node_in(_folder):
    async with Node.open("memory://", replica_id="a", listen="127.0.0.1:0", cluster="acme", secret="s" * 32) as node:
        yield node, node.address, "s" * 32


@asynccontextmanager
async def space_in(folder):
    async with hub_in(folder) as hub:
        [secret] = await admitted(hub, "acme", "till")
        async with hub.space("acme") as space:
            yield space.node, hub.address, secret


@pytest.fixture(scope="module", params=[node_in, space_in], ids=["node", "hub"])
def served(request, tmp_path_factory):
    """Yield a function that runs a coroutine function with the node, its address and a secret."""
    opened = request.param(tmp_path_factory.mktemp("served"))
    with start_blocking_portal() as portal, portal.wrap_async_context_manager(opened) as given_to_it:
        portal.call(add, given_to_it[0], "tea")
        yield lambda function: portal.call(function, *given_to_it)


async def refusal_of(messages: list[bytes], node: Node, address: str, secret: str) -> str:
    """Send messages under the cap on memory, and then one that ends the connection. Return the reason of the end."""
    await until(lambda: not node.peers)
    async with greeted(address, secret) as connection:
        tracemalloc.start()
        try:
            with suppress(ConnectionLostError):
                for data in *messages, LAST:
                    await connection.send(data)
            reason = await reason_of_the_end(connection)
            assert tracemalloc.get_traced_memory()[1] < MEMORY_BYTES_MAX
        finally:
            tracemalloc.stop()
    assert await items(node) == {"tea"}
    return reason


@settings(max_examples=60, deadline=None)
@given(st.lists(sound, max_size=2), damaged)
@example([], bomb(64 * INFLATED_BYTES_MAX))
def test_a_damaged_or_oversized_message_closes_its_connection_in_limited_memory(served, before, data):
    assert "inflate" in served(lambda *peer: refusal_of([*before, data], *peer))


def test_many_small_messages_in_one_frame_hold_neither_memory_nor_the_event_loop(served):
    async def flood(node: Node, *peer: str) -> None:
        counts = []

        async def count_in_each_turn() -> None:
            while True:
                if node.received_bytes not in counts[-1:]:
                    counts.append(node.received_bytes)
                await asyncio.sleep(0)

        counting = asyncio.create_task(count_in_each_turn())
        try:
            assert LAST.decode() in await refusal_of([LARGE] * 100, node, *peer)
        finally:
            counting.cancel()
        assert counts[-1] - counts[0] >= 100 * len(LARGE)
        assert max(later - earlier for earlier, later in pairwise(counts)) < 3 * len(LARGE)

    served(flood)
