"""One node of any release, whose clock moves only when it is told to. Each line of input is a command in JSON.

python device.py JOURNAL OPTIONS
"""

import asyncio
import json
import logging
import sys
import time
from importlib import import_module


class Clock:
    """Runs until the node is open."""

    def __init__(self) -> None:
        self._real = time.monotonic
        self.stands_at: float | None = None

    def __call__(self) -> float:
        return self._real() if self.stands_at is None else self.stands_at


async def main(journal: str, options: dict[str, object], clock: Clock) -> None:
    # Modules keep the function `monotonic` that they find, so they are imported only now.
    node_class, set_class = import_module("replication").Node, import_module("crdts").ORSet
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async with node_class.open(journal, **options) as node:
        clock.stands_at = clock()
        while line := await lines.readline():
            answer = None
            match json.loads(line):
                case ["skip", seconds]:
                    clock.stands_at += seconds
                case ["add", item]:
                    await node.replicator.update("items", set_class, lambda items, item=item: items.add(item))
                case ["items"]:
                    answer = sorted(await node.replicator.get("items", set_class))
                case ["peers"]:
                    answer = sorted(node.peers)
                case ["status"]:
                    status = await node.sync_status()
                    answer = f"{status.problem}: {status.detail}"
                case other:
                    raise ValueError(other)
            print(json.dumps(answer), flush=True)
        clock.stands_at = None


if __name__ == "__main__":
    time.monotonic = Clock()
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s %(message)s")
    asyncio.run(main(sys.argv[1], json.loads(sys.argv[2]), time.monotonic))
