"""What a device that is switched off costs the others: the size of their journals, and a new device's download.

    python -m benchmarks.absent_device [--records 1000] [--edits 100000]

One device edits records at a hub. A second one is connected in the first run, and switched off in the second.
"""

import argparse
import asyncio
import tempfile
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from random import Random

from replication import Node
from replication.records import Records
from replication.spaces import Hub

EDITS_AT_ONCE = 100


@dataclass
class Job:
    """A record of about 200 bytes."""

    customer: str
    report: str = ""
    visits: int = 0


async def edit(node: Node, folder: Path, record_count: int, edit_count: int) -> None:
    """Insert records, and edit random ones."""
    dice = Random(1)
    async with Records.open(node, folder / "index.db") as records:
        jobs = await records.collection("jobs", Job)
        ids = [await jobs.insert(Job(f"customer {number}")) for number in range(record_count)]

        async def visit(job_id: str) -> None:
            async with jobs.edit(job_id) as job:
                job.report, job.visits = dice.randbytes(80).hex(), job.visits + 1

        at_once = min(record_count, EDITS_AT_ONCE)
        for done in range(0, edit_count, at_once):
            await asyncio.gather(*map(visit, dice.sample(ids, min(at_once, edit_count - done))))
            await node.sync()


async def measure(folder: Path, record_count: int, edit_count: int, *, is_away: bool) -> dict[str, int]:
    """Return the figures of one run, in bytes. A file does not shrink, so its size is the largest that it has had."""
    async with Hub.open(folder / "hub", listen="127.0.0.1:0") as hub, AsyncExitStack() as spare:

        async def device(name: str) -> Node:
            secret, journal = await hub.registry.add_device("acme", name), folder / f"{name}.db"
            return Node.open(journal, cluster="acme", replica_id=name, secret=secret, peers=[hub.address])

        await hub.registry.add_space("acme")
        await (await spare.enter_async_context(await device("spare"))).sync()
        if is_away:
            await spare.aclose()
        async with await device("till") as till:
            await edit(till, folder, record_count, edit_count)
        async with await device("new") as new, hub.space("acme") as space:
            await new.sync()
    return {
        "journal of the hub": (space.folder / "journal.db").stat().st_size,
        "journal of the device": (folder / "till.db").stat().st_size,
        "download of a new device": new.received_bytes,
    }


def main() -> None:
    """Print the figures of both runs."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--records", type=int, default=1_000)
    parser.add_argument("--edits", type=int, default=100_000)
    arguments = parser.parse_args()
    runs = []
    for is_away in (False, True):
        with tempfile.TemporaryDirectory() as folder:
            runs.append(asyncio.run(measure(Path(folder), arguments.records, arguments.edits, is_away=is_away)))
    present, away = runs
    print(f"{'bytes':26}{'all present':>14}{'one away':>14}  ratio")
    for name in present:
        print(f"{name:26}{present[name]:14,}{away[name]:14,}  {away[name] / present[name]:.2f}")


if __name__ == "__main__":
    main()
