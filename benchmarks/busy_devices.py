"""The devices of `benchmarks.spaces`. A device costs more than its hub, so busy ones run in several processes."""

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import count
from pathlib import Path

import anyio

from crdts import ORSet
from replication import Node

PATIENCE_SECONDS = 300.0


def device(folder: Path, number: int, secret: str) -> Node:
    journal = folder / f"device-{number}.db"
    options = {"replica_id": "device", "cluster": f"space-{number}", "secret": secret}
    return Node.open(journal, mark_file=journal.with_suffix(".mark"), **options)  # type: ignore[arg-type]


async def add(node: Node, item: str, replicas: int = 2) -> None:
    await node.replicator.update(
        "items", ORSet, lambda items: items.add(item), replicas=replicas, timeout=PATIENCE_SECONDS
    )


@asynccontextmanager
async def writing(
    folder: Path, secrets: list[str], address: str, process_count: int, on_write: Callable[[int, str], None]
) -> AsyncIterator[None]:
    """Let all devices connect and write during a block. Report the device and the item of each acknowledged write."""

    async def listen(child: asyncio.subprocess.Process) -> None:
        child.stdin.write(f"{address}\n".encode())
        async for line in child.stdout:
            on_write(*json.loads(line))
        if not child.stdin.is_closing() or await child.wait():
            raise RuntimeError("a process of devices has failed")

    children, pipe = [], asyncio.subprocess.PIPE
    try:
        for first in range(process_count):
            logins = json.dumps(list(enumerate(secrets))[first::process_count])
            command = sys.executable, "-m", "benchmarks.busy_devices", str(folder), logins
            children.append(await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe))
        for child in children:
            await child.stdout.readline()
        async with anyio.create_task_group() as tasks:
            for child in children:
                tasks.start_soon(listen, child)
            yield
            for child in children:
                child.stdin.close()
    finally:
        for child in children:
            with suppress(ProcessLookupError):
                child.kill()
            await child.wait()


async def run(folder: Path, logins: list[tuple[int, str]]) -> None:
    """Open devices, read the hub's address, and write until the input ends."""

    async def write(number: int, node: Node) -> None:
        node.add_peer(address)
        for item in map(str, count()):
            await add(node, item)
            print(json.dumps([number, item]), flush=True)

    async with AsyncExitStack() as stack, anyio.create_task_group() as tasks:
        nodes = {number: await stack.enter_async_context(device(folder, number, secret)) for number, secret in logins}
        print("ready", flush=True)
        address = (await asyncio.to_thread(sys.stdin.readline)).strip()
        for number, node in nodes.items():
            tasks.start_soon(write, number, node)
        await asyncio.to_thread(sys.stdin.read)
        tasks.cancel_scope.cancel()


if __name__ == "__main__":
    asyncio.run(run(Path(sys.argv[1]), json.loads(sys.argv[2])))
