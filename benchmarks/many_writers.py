"""What a replicated stream costs after many writers: `python -m benchmarks.many_writers 1 300 2000`.

The stream always has 2,000 events. Its writers follow one another, as pods do, and each has read the last event. They
are handles of one node on SQLite, which gives the versions of real pods in a fraction of the time. A second node then
fetches the stream over a network in memory. Times are CPU times; those of two nodes are sums.
"""

import hashlib
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import anyio

from calliope import Journal, RecordedEvent, ReplicatedEventStream
from replication import Node
from replication.transports.memory import MemoryNetwork

EVENTS = 2_000
NEXT_EVENTS = 100
SETTLING_SECONDS = 3.0  # entries that were sent twice are still on their way when the new node has all
PATIENCE_SECONDS = 600.0


@dataclass
class Sold:
    """The event."""

    count: int


def sales(journal: Journal, replica_id: str) -> ReplicatedEventStream[Sold]:
    """Return a new handle on the stream."""
    return journal.replicated_event_stream("sales", Sold, replica_id=replica_id, follows="journal")


def node(folder: Path, network: MemoryNetwork, name: str, *peers: str) -> Node:
    """Return a node with a journal in the folder."""
    return Node.open(folder / name, replica_id=name, transport=network.transport(name, address=name), peers=peers)


def show(name: str, figure: float) -> None:
    """Print one row."""
    print(f"  {name:44}{figure:12,.1f}")


@contextmanager
def timed(name: str, scale: float) -> Iterator[None]:
    """Print the CPU seconds of the block, times a factor."""
    began = time.process_time()
    yield
    show(name, (time.process_time() - began) * scale)


async def measure(folder: Path, writer_count: int) -> None:
    """Print the costs with a number of writers."""
    async with MemoryNetwork() as network:
        async with node(folder, network, "first") as first:
            read: Sequence[RecordedEvent[Sold]] = ()
            for number in range(EVENTS):
                digest = hashlib.sha256(str(number * writer_count // EVENTS).encode()).hexdigest()
                stream = sales(first.journal, f"shop-{digest[:16]}")
                stream.observe(*read)
                read = (await stream.persist(Sold(number))).records
        show("the journal, MB", (size := (folder / "first").stat().st_size) / 1e6)

        async with node(folder, network, "first") as first:
            stream = sales(first.journal, "first")
            with timed("a query, µs for each event", 1e6 / EVENTS):
                await stream.query().run_drain()
            began = time.process_time()
            async with node(folder, network, "second", "first") as second:
                await first.wait_until_held(2, PATIENCE_SECONDS)
                show("a new node fetches the stream, s", time.process_time() - began)
                show("a new node fetches the stream, MB sent", (first.sent_bytes + second.sent_bytes) / 1e6)
                await anyio.sleep(SETTLING_SECONDS)
                sent = first.sent_bytes + second.sent_bytes
                with timed("the next event at both nodes, ms", 1e3 / NEXT_EVENTS):
                    for number in range(NEXT_EVENTS):
                        await stream.persist(Sold(number))
                        await first.wait_until_held(2, PATIENCE_SECONDS)
                show("the next event, bytes sent", (first.sent_bytes + second.sent_bytes - sent) / NEXT_EVENTS)
        show("the next event, bytes on disk", ((folder / "first").stat().st_size - size) / NEXT_EVENTS)


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        print(f"{int(argument):,} writers")
        with tempfile.TemporaryDirectory() as temporary:
            anyio.run(measure, Path(temporary), int(argument))
