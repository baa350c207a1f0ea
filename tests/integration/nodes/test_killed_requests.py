"""A change with a request id counts once, although its process is killed while it writes."""

import asyncio
import subprocess
import sys

from crdts import GCounter
from replication import Node

COUNT = 200

WRITER = f"""
import asyncio, sys
from crdts import GCounter
from replication import Node

async def write(node, first):
    for number in range(first, {COUNT}, 8):
        await node.replicator.update("visits", GCounter, GCounter.increment, request_id=str(number))
        print(number, flush=True)

async def main():
    async with Node.open(sys.argv[1], replica_id="till") as node:
        await asyncio.gather(*[write(node, first) for first in range(8)])
        await asyncio.Event().wait()

asyncio.run(main())
"""


def test_requests_that_are_repeated_after_kills_count_once(tmp_path):
    path = tmp_path / "till.db"
    for answers in (30, 100):
        with subprocess.Popen([sys.executable, "-c", WRITER, path], stdout=subprocess.PIPE) as writer:
            try:
                assert all(writer.stdout.readline() for _ in range(answers))
            finally:
                writer.kill()

    async def repeat_all() -> int:
        async with Node.open(path, replica_id="till") as node:
            update = node.replicator.update
            await asyncio.gather(
                *[update("visits", GCounter, GCounter.increment, request_id=str(number)) for number in range(COUNT)]
            )
            return (await node.replicator.get("visits", GCounter)).value

    assert asyncio.run(repeat_all()) == COUNT
