"""Measure a hub with many spaces, some of them with idle devices. `benchmarks.hubs` measures writes.

    python -m benchmarks.spaces --spaces 10000 --active 200
    python -m benchmarks.spaces --connected 500 5000

The hub is `calliope hub serve` in a process of its own; its figures come from /proc, so this needs Linux. The devices
are nodes on SQLite files in this process. Each space begins as a copy of one small journal, because writing 10,000
journals would take most of the time. At the end the hub is killed, and the exit code is 1 if it lacks an acknowledged
write.

With --connected, the hub has its default settings, and each space is empty and has one idle `LightDevice`. The hub is
stopped and started again, then killed and started again, and the devices return by themselves. Each time, three real
nodes have a change and call `sync`: at the start, and when a third and two thirds of the idle devices are back.
"""

import argparse
import asyncio
import shutil
import sys
import tempfile
import time
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from statistics import median

import anyio

from benchmarks.helpers.hub_system import HubSystem
from benchmarks.helpers.light_device import DEVICE_ID, LightDevice
from benchmarks.helpers.server_process import PATIENCE_SECONDS, Cores, ServerProcess
from benchmarks.helpers.sync_systems import connected
from crdts import ORSet
from replication import Node
from replication.spaces import Hub, Registry
from replication.spaces.descriptors import raise_limit
from replication.transports.websocket import WebSocketTransport
from replication.transports.websocket_connection import WebSocketConnection

HANDSHAKES_MAX = 100
WORKING_COUNT = 3
PROGRESS_SECONDS = 60.0
IDLE_SECONDS = 2
"""After how long the hub closes an unused space."""


def device(folder: Path, number: int, secret: str) -> Node:
    journal = folder / f"device-{number}.db"
    mark_file = journal.with_suffix(".mark")
    return Node.open(journal, replica_id=DEVICE_ID, cluster=f"space-{number}", secret=secret, mark_file=mark_file)


async def add(node: Node, item: str, replicas: int = 2) -> None:
    await node.replicator.update(
        "items", ORSet, lambda items: items.add(item), replicas=replicas, timeout=PATIENCE_SECONDS
    )


async def fill(folder: Path, space_count: int, device_count: int) -> list[str]:
    """Create the spaces, and return the secrets of the first ones, which get a device."""
    first = folder / "first.db"
    async with Node.open(first, replica_id="hub", mark_file=folder / "first.mark") as node:
        await add(node, "first", replicas=1)
    async with Registry.open(folder / "hub") as registry:
        for number in range(space_count):
            await registry.add_space(f"space-{number}")
        for space in await registry.spaces():
            space.journal.parent.mkdir(parents=True)
            shutil.copyfile(first, space.journal)
        return [await registry.add_device(f"space-{number}", DEVICE_ID) for number in range(device_count)]


def hub_process(folder: Path, *options: str) -> ServerProcess:
    return ServerProcess([*HubSystem().arguments(folder), *options], Cores.shared().server)


async def report(title: str, hub: ServerProcess, seconds: float) -> None:
    process = Path("/proc", str(hub.process_id))
    await anyio.sleep(seconds)  # checkpoints follow the last writes, and unused spaces close
    began, before = time.monotonic(), hub.cpu_seconds()
    await anyio.sleep(seconds)
    share, memory = (hub.cpu_seconds() - before) / (time.monotonic() - began), hub.mebibytes()
    descriptors, threads = (len(list((process / name).iterdir())) for name in ("fd", "task"))
    print(
        f"{title}: {memory:.0f} MiB, {descriptors} descriptors, {threads} threads, {share:.1%} of one core", flush=True
    )


async def seconds_to_wake(node: Node, address: str) -> float:
    began = time.perf_counter()
    node.add_peer(address)
    await add(node, "awake")
    return time.perf_counter() - began


async def missing_count(folder: Path, space_count: int) -> int:
    """Count the acknowledged writes that a new hub lacks. It does not listen, so no device can bring them again."""
    missing = 0
    async with Hub.open(folder / "hub", marks=folder / "marks", open_max=space_count + 1) as hub:
        for number in range(space_count):
            async with hub.space(f"space-{number}") as space:
                missing += len({"first", "awake"} - set((await space.node.replicator.get("items", ORSet)).value))
    return missing


async def measure(folder: Path, spaces: int, active: int, woken: int, seconds: float) -> int:
    secrets = await fill(folder, spaces, active + woken)
    options = "--open-max", str(active + woken), "--idle-seconds", str(IDLE_SECONDS)
    with hub_process(folder, *options, "--log-level", "error") as hub:  # it warns of each copied journal
        await hub.start()
        await report(f"{spaces:,} closed spaces", hub, seconds)
        async with AsyncExitStack() as stack:
            for number in range(active):
                node = await stack.enter_async_context(device(folder, number, secrets[number]))
                await seconds_to_wake(node, hub.address)
            await report(f"{active:,} of them with an idle device", hub, seconds)
            times = []
            for number in range(active, active + woken):
                async with device(folder, number, secrets[number]) as node:
                    times.append(1000 * await seconds_to_wake(node, hub.address))
            print(f"wake a space and write to it: median {median(times):.0f} ms, longest {max(times):.0f} ms")
            await report(f"after {woken:,} more were opened and left", hub, seconds)
    missing = await missing_count(folder, active + woken)
    print(f"after a kill, {missing} of {active + woken:,} acknowledged writes are missing")
    async with Registry.open(folder / "hub") as registry:
        used = next(space.journal.parent for space in await registry.spaces() if space.name == "space-0")
    print(f"a closed space on disk: {sum(file.stat().st_size for file in used.iterdir()) / 1024:.0f} KiB")
    return missing


class TakingTurns(WebSocketTransport):
    """Limits the handshakes of this process. Thousands in one event loop would all time out, whatever the hub does."""

    turns: anyio.Semaphore

    async def connect(self, address: str) -> WebSocketConnection:
        async with self.turns:
            return await super().connect(address)


def taking_turns(space: str, secret: str, turns: anyio.Semaphore) -> TakingTurns:
    transport = TakingTurns(DEVICE_ID, cluster=space, secret=secret)
    transport.turns = turns
    return transport


async def report_arrival(title: str, devices: list[LightDevice], hub: ServerProcess, began: float) -> None:
    process = Path("/proc", str(hub.process_id))
    with anyio.fail_after(PATIENCE_SECONDS + len(devices)):
        while waiting := [each for each in devices if not each.is_served.is_set()]:
            print(f"  {len(waiting):,} wait after {time.monotonic() - began:.0f} s", file=sys.stderr)
            with anyio.move_on_after(PROGRESS_SECONDS):
                for each in waiting:
                    await each.is_served.wait()
    seconds, refusals = time.monotonic() - began, sum(each.links.refusals for each in devices)
    peak = int((process / "status").read_text().partition("VmHWM:")[2].split()[0]) / 1024
    costs = f"{hub.cpu_seconds():.0f} s of CPU, at most {peak:.0f} MiB, {refusals} refusals"
    print(f"{title}: all are served after {seconds:.0f} s; {costs}", flush=True)


async def seconds_for_change(node: Node, address: str, devices: list[LightDevice], share: float) -> float:
    """Connect a node with a change when a share of the idle devices is back. Return how long its `sync` takes."""
    while sum(each.is_served.is_set() for each in devices) < share * len(devices):  # noqa: ASYNC110 - there is no event
        await anyio.sleep(0.1)
    await add(node, str(began := time.monotonic()), replicas=1)
    node.add_peer(address)
    await node.sync()
    node.remove_peer(address)
    return time.monotonic() - began


async def report_return(
    title: str, devices: list[LightDevice], working: list[Node], hub: ServerProcess, began: float
) -> None:
    changes = [seconds_for_change(node, hub.address, devices, n / len(working)) for n, node in enumerate(working)]
    _, *times = await asyncio.gather(report_arrival(title, devices, hub, began), *changes)
    print(f"{title}: devices with a change are served in {', '.join(f'{each:.1f}' for each in times)} s", flush=True)


async def measure_connected(folder: Path, space_count: int, seconds: float) -> None:
    secrets, turns = [], anyio.Semaphore(HANDSHAKES_MAX)
    async with Registry.open(folder / "hub") as registry:
        for name in map("space-{}".format, range(space_count + WORKING_COUNT)):
            await registry.add_space(name)
            secrets.append(await registry.add_device(name, DEVICE_ID))
    devices = [
        LightDevice(partial(taking_turns, f"space-{number}", secrets[number], turns))
        for number in range(WORKING_COUNT, len(secrets))
    ]
    async with AsyncExitStack() as stack:
        working = [await stack.enter_async_context(device(folder, n, secrets[n])) for n in range(WORKING_COUNT)]
        hub = stack.enter_context(hub_process(folder))
        await hub.start()
        began = time.monotonic()
        await stack.enter_async_context(connected(devices, hub.address))
        await report_return(f"{space_count:,} new spaces", devices, working, hub, began)
        await report("while the devices are idle", hub, seconds)
        print(f"{sum(len(each.links.connections) for each in devices):,} are connected")
        began = time.monotonic()
        await hub.stop()
        print(f"a clean stop takes {time.monotonic() - began:.0f} s")
        for title in "after a clean stop", "after a kill":
            began = time.monotonic()
            for each in devices:
                each.is_served.clear()
            await hub.start()
            await report_return(title, devices, working, hub, began)
            hub.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--spaces", type=int, default=10_000, help="how many spaces the hub has")
    parser.add_argument("--active", type=int, default=200, help="how many of them have a connected device")
    parser.add_argument("--woken", type=int, default=30, help="how many others are opened to measure the time")
    parser.add_argument("--seconds", type=float, help="how long to rest, and then to measure the CPU")
    parser.add_argument("--connected", type=int, nargs="+", default=[], help="measure this many idle devices instead")
    parser.add_argument("--directory", help="where to put the temporary files")
    given = parser.parse_args()
    if given.seconds is None:
        given.seconds = 75.0 if given.connected else 7.0  # longer than the hub keeps an idle space open
    if (
        min(given.active, given.woken, given.seconds, *given.connected) <= 0
        or given.spaces < given.active + given.woken
    ):
        parser.error("all numbers must be positive, and --spaces must be at least --active plus --woken")
    raise_limit()
    for space_count in given.connected:
        with tempfile.TemporaryDirectory(dir=given.directory) as folder:
            anyio.run(measure_connected, Path(folder), space_count, given.seconds)
    if given.connected:
        return
    with tempfile.TemporaryDirectory(dir=given.directory) as folder:
        sys.exit(bool(anyio.run(measure, Path(folder), given.spaces, given.active, given.woken, given.seconds)))


if __name__ == "__main__":
    main()
