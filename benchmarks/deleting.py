"""What deleting replicated events costs, and what it leaves. Real nodes on SQLite run in this process.

    python -m benchmarks.deleting streams 100000    # short streams: deleting beside writing, and the longest pause
    python -m benchmarks.deleting growth 1000000    # an age rule: files, memory, start and a newcomer's bytes

Times are CPU times, so a busy machine changes them little.
"""

import argparse
import asyncio
import gc
import logging
import shutil
import tempfile
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import psutil

from calliope.domain import Retention, RetentionRule
from replication import Node, Settings
from replication.transports.memory import MemoryNetwork

CALLERS = 256
STREAM_EVENTS = 4
ROUNDS = 20
"""The rule runs after each round, and keeps that round's events."""

STARTS = 5
SETTINGS = Settings(allow_deletions=True, gossip_interval_seconds=0.1)


@dataclass(frozen=True)
class Measured:
    """A reading of a meter."""

    meter: str
    number: int
    watts: float


def node_on(network: MemoryNetwork, folder: Path, name: str, *peers: str) -> Node:
    """Return a node whose files are in a folder with its name."""
    (folder / name).mkdir(exist_ok=True)
    transport = network.transport(name, address=name)
    return Node.open(folder / name / "journal.db", replica_id=name, transport=transport, peers=peers, settings=SETTINGS)


async def until_thinned(*nodes: Node) -> None:
    """Wait until the deleted events have left the logs too."""
    while not all(node._deletions is None or node._deletions.is_done for node in nodes):  # noqa: ASYNC110 - nothing announces it
        await asyncio.sleep(0.05)


async def measured(work: Callable[[], Awaitable[object]]) -> tuple[float, float]:
    """Return the CPU time of all threads during some work, and the event loop's longest stretch."""
    gc.collect()
    gc.freeze()  # as in the other benchmarks: the objects of earlier work must not slow this one
    task, longest, began = asyncio.ensure_future(work()), 0.0, time.process_time()
    while not task.done():
        before = time.thread_time()
        await asyncio.sleep(0.002)
        longest = max(longest, time.thread_time() - before)
    task.result()
    return time.process_time() - began, longest


async def streams(folder: Path, count: int) -> None:
    """Write short streams, each with one request, and delete them with one call."""
    async with MemoryNetwork() as network, node_on(network, folder, "berlin") as berlin:

        async def write(caller: int) -> None:
            for number in range(caller, count, CALLERS):
                stream = berlin.journal.replicated_event_stream(f"order-{number}", Measured, follows="journal")
                await stream.persist([Measured("kitchen", each, 1.5) for each in range(STREAM_EVENTS)])

        async def delete() -> None:
            removed = await berlin.journal.delete_events(prefix="order-", whole_streams=True, replicated=True)
            assert removed.streams == count
            await until_thinned(berlin)

        writing, _ = await measured(lambda: asyncio.gather(*map(write, range(CALLERS))))
        deleting, pause = await measured(delete)
    print(f"{count:,} streams of {STREAM_EVENTS} events: writing {writing:.1f} s, deleting {deleting:.1f} s")
    print(f"deleting costs {deleting / writing:.2f} times the writing (goal: 3)")
    print(f"longest pause of the event loop: {pause * 1000:.0f} ms (goal: 100)")


async def write_rounds(network: MemoryNetwork, folder: Path, rounds: int, events: int) -> float:
    """Let two replicas write telemetry, and one of them apply the rule. Return the memory of this process."""

    async def write(node: Node, meter: int) -> None:
        stream = node.journal.replicated_event_stream(f"meter-{meter}", Measured, follows="journal")
        for number in range(max(events // CALLERS, 1)):
            await stream.persist(Measured(f"meter-{meter}", number, 1.5))

    async with node_on(network, folder, "berlin") as berlin, node_on(network, folder, "paris", "berlin") as paris:
        for _ in range(rounds):
            began = datetime.now(UTC)
            await asyncio.gather(*[write((berlin, paris)[meter % 2], meter) for meter in range(CALLERS)])
            await paris.sync(None)
            rule = RetentionRule("delete", prefix="meter-", older_than=datetime.now(UTC) - began, replicated=True)
            await Retention(berlin.journal, rule).apply()
            await paris.sync(None)
            await until_thinned(berlin, paris)
        return psutil.Process().memory_info().rss


async def costs(network: MemoryNetwork, folder: Path, newcomer: str) -> dict[str, float]:
    """Return what a closed replica costs."""
    found: dict[str, float] = {"files, bytes": sum(each.stat().st_size for each in (folder / "berlin").iterdir())}
    starts = []
    for _ in range(STARTS):
        began = time.process_time()
        async with node_on(network, folder, "berlin"):
            starts.append(time.process_time() - began)
    found["start, microseconds"] = min(starts) * 1e6
    async with node_on(network, folder, "berlin") as berlin, node_on(network, folder, newcomer, "berlin") as node:
        await node.sync(None)
        found["newcomer, bytes"] = node.received_bytes
        await berlin.remove(newcomer)  # or it would delay the thinning
    shutil.rmtree(folder / newcomer)
    return found


async def growth(folder: Path, count: int) -> None:
    """Compare the costs after a tenth of the events with those after all."""
    tables = []
    async with MemoryNetwork() as network:
        for newcomer, rounds in ("oslo", ROUNDS // 10), ("rome", ROUNDS - ROUNDS // 10):
            memory = await write_rounds(network, folder, rounds, count // ROUNDS)
            tables.append({"memory, bytes": memory} | await costs(network, folder, newcomer))
    print(f"{'':20}{count // 10:>14,}{count:>14,} events; goal: 1.25 times")
    for name, early in tables[0].items():
        print(f"{name:20}{early:>14,.0f}{tables[1][name]:>14,.0f} {tables[1][name] / early:.2f} times")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("measure", choices=["streams", "growth"])
    parser.add_argument("count", type=int, help="of streams, or of events")
    arguments = parser.parse_args()
    logging.disable(logging.ERROR)  # the newcomers report their removal
    with tempfile.TemporaryDirectory() as name:
        asyncio.run({"streams": streams, "growth": growth}[arguments.measure](Path(name), arguments.count))
