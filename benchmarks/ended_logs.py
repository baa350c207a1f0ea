"""What ended logs cost: `python -m benchmarks.ended_logs 0 20000 100000`.

Two nodes on SQLite run in this process. Both journals hold the given number of logs that an earlier replica wrote and
that were compacted. The figures are CPU time of both nodes together, and the bytes that both have sent.
"""

import sys
import tempfile
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import anyio

from calliope import Journal
from crdts import GCounter, VersionVector
from replication import Node
from replication.transports.memory import MemoryNetwork

WRITES = 20
IDLE_SECONDS = 3
PATIENCE_SECONDS = 300.0


@asynccontextmanager
async def measured(name: str, nodes: Sequence[Node], count: int = 1) -> AsyncIterator[None]:
    """Print what the block costs, divided by a count."""
    seconds, sent = time.process_time(), sum(node.sent_bytes for node in nodes)
    yield
    seconds, sent = time.process_time() - seconds, sum(node.sent_bytes for node in nodes) - sent
    print(f"  {name:32}{1000 * seconds / count:10.2f} ms{sent // count:12,} bytes")


async def measure(folder: Path, log_count: int) -> None:
    """Print the costs with a number of ended logs."""
    ended = VersionVector({f"device~{number:08x}": 1 for number in range(log_count)})
    for name in "ab":
        async with Journal.open(folder / name) as journal:
            await journal.store.install_snapshot(ended)
    nodes: list[Node] = []
    async with MemoryNetwork() as network, AsyncExitStack() as stack:
        async with measured("start and first write at both", nodes):
            for name, peers in (("a", []), ("b", ["a"])):
                transport = network.transport(name, address=name)
                node = Node.open(folder / name, replica_id=name, transport=transport, peers=peers)
                nodes.append(await stack.enter_async_context(node))
            update = nodes[1].replicator.update
            await update("other", GCounter, GCounter.increment, replicas=2, timeout=PATIENCE_SECONDS)
        await anyio.sleep(IDLE_SECONDS)
        async with measured("write at both", nodes, WRITES):
            for _ in range(WRITES):
                await update("other", GCounter, GCounter.increment, replicas=2, timeout=PATIENCE_SECONDS)
        async with measured("a second with one write", nodes, IDLE_SECONDS):
            for _ in range(IDLE_SECONDS):
                await update("other", GCounter, GCounter.increment, replicas=2, timeout=PATIENCE_SECONDS)
                await anyio.sleep(1)
        await anyio.sleep(2 * IDLE_SECONDS)
        async with measured("an idle second", nodes, IDLE_SECONDS):
            await anyio.sleep(IDLE_SECONDS)
        async with measured("read at both", nodes):
            await nodes[1].replicator.get("other", GCounter, 2, PATIENCE_SECONDS)
        async with measured("wait_until_held", nodes):
            await nodes[1].wait_until_held(2, PATIENCE_SECONDS)


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        print(f"{int(argument):,} ended logs")
        with tempfile.TemporaryDirectory() as temporary:
            anyio.run(measure, Path(temporary), int(argument))
