"""How keys and journals grow: `python -m benchmarks.key_growth reboots 100`, or `… sessions 1000000`.

Real nodes on SQLite run in this process. All figures are sizes, so they do not depend on the machine.
"""

import shutil
import sys
import tempfile
import time
from pathlib import Path

import anyio

from crdts import LWWMap, ORSet
from replication import Node
from replication.transports.memory import MemoryNetwork

DEVICES = 10
REBOOTS_OFFLINE = 10
"""A device synchronises with the server after this many reboots."""

SESSIONS_AT_ONCE = 500
SESSION_SECONDS = 0.5
REPORTS = 10
PATIENCE_SECONDS = 300.0


def node_on(network: MemoryNetwork, path: Path, *peers: str) -> Node:
    """Return the node whose id is the name of its file."""
    transport = network.transport(path.name, address=path.name)
    return Node.open(path, replica_id=path.name, transport=transport, peers=peers)


async def reboot_and_write(network: MemoryNetwork, path: Path, *, is_online: bool) -> int:
    """Start a device without its mark, change a set, and return the bytes of that log entry."""
    if await anyio.Path(path).exists():  # the mark belongs to the file, not to its copy
        shutil.move(shutil.copy(path, path.with_suffix(".copy")), path)
    async with node_on(network, path, *["server"] * is_online) as device:
        replicas, store = 1 + is_online, device.journal.store
        await device.replicator.get("tags", ORSet, replicas, PATIENCE_SECONDS)
        before = store.vector
        await device.replicator.update(
            "tags", ORSet, lambda tags: tags.add(path.name), replicas=replicas, timeout=PATIENCE_SECONDS
        )
        page = await store.read_log(have=before, after=0, bytes_max=2**30)
        return max(len(entry.body) for entry in page.entries if entry.log_id == store.log_id)


async def reboots(folder: Path, count: int) -> None:
    """Print the size of an operation and of its key while each device reboots."""
    paths = [folder / f"device-{number}" for number in range(DEVICES)]
    async with MemoryNetwork() as network, node_on(network, folder / "server") as server:

        async def report(name: str, operation_bytes: int) -> None:
            logs = len((await server.replicator.get("tags", ORSet)).version)
            [state] = (await server.replicator._machinery.export_states("", 2**30)).states
            print(f"{name:20}{operation_bytes:8,} bytes an operation{logs:8,} logs{len(state.body):10,} bytes the key")

        await report("at first", max([await reboot_and_write(network, path, is_online=True) for path in paths]))
        highest = 0
        for reboot in range(1, count + 1):
            for path in paths:
                highest = max(highest, await reboot_and_write(network, path, is_online=not reboot % REBOOTS_OFFLINE))
        await report(f"{count} reboots, highest", highest)


async def sessions(folder: Path, count: int) -> None:
    """Print the size of the journals while two servers create sessions that expire."""

    async def log_in(node: Node, key: str) -> None:
        await node.replicator.update(
            key, LWWMap, lambda session: session.assign("user", key), expires_after=SESSION_SECONDS
        )

    async with (
        MemoryNetwork() as network,
        node_on(network, folder / "a") as a,
        node_on(network, folder / "b", "a") as b,
    ):
        for first in range(0, count, SESSIONS_AT_ONCE):
            done = first + SESSIONS_AT_ONCE
            async with anyio.create_task_group() as tasks:
                for number in range(first, done):
                    tasks.start_soon(log_in, (a, b)[number % 2], f"session {number:07}")
            for number in (done - 2, done - 1):  # sessions must not begin faster than they end
                key = f"session {number - 4 * SESSIONS_AT_ONCE:07}"
                keys = a.replicator._keys
                while (await keys.look(key)).is_listed:  # noqa: ASYNC110 - a forgotten key has no updates
                    await anyio.sleep(0.05)
            if done * REPORTS // count > first * REPORTS // count:
                size = max((folder / name).stat().st_size for name in "ab")
                states = len(await a.journal.store.states(limit=count + 1_000, bodies=False))
                seconds = time.process_time()
                print(f"{done:10,} sessions{size:14,} bytes{states:8,} states{seconds:8.0f} s of CPU", flush=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        anyio.run({"reboots": reboots, "sessions": sessions}[sys.argv[1]], Path(temporary), int(sys.argv[2]))
