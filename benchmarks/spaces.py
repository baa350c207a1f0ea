"""Measure a hub with many spaces, some of them with connected devices, and kill it while they write.

    python -m benchmarks.spaces --spaces 10000 --active 200
    python -m benchmarks.spaces --connected 500 5000

The hub is `calliope hub serve` in a process of its own; its figures come from /proc, so this needs Linux. The devices
are nodes on SQLite files in this process; when all write at once, they run in several others. Each space begins as
a copy of one small journal, because writing 10,000 journals would take most of the time.
The exit code is 1 if an acknowledged write is missing after the kill.

With --connected, the hub has its default settings, and each space is empty and has one idle `LightDevice`. The hub is
stopped and started again, then killed and started again, and the devices return by themselves. Each time, three real
nodes have a change and call `sync`: at the start, and when a third and two thirds of the idle devices are back.
"""

import argparse
import asyncio
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from math import ceil
from pathlib import Path
from random import Random
from statistics import median

import anyio

from benchmarks.busy_devices import PATIENCE_SECONDS, add, device, writing
from calliope.runtime.recent import Recent
from calliope.runtime.waking import Changes
from calliope.stores.replica.log_state import new_node_log_id
from crdts import ORSet, VersionVector
from replication import Node, Settings
from replication.clocks import Clocks
from replication.connections.links import Links
from replication.core.effects import Effects
from replication.core.replica import ReplicaCore
from replication.engine.conversations import Conversations
from replication.spaces import Hub, Registry
from replication.spaces.descriptors import raise_limit
from replication.transports.websocket import WebSocketTransport
from replication.transports.websocket_connection import WebSocketConnection

DEVICES_A_PROCESS = 50
LONE_DEVICES, LONE_WRITES, LONE_SECONDS = 50, 10, 3.0
HANDSHAKES_MAX = 100
WORKING_COUNT = 3
PROGRESS_SECONDS = 60.0
IDLE_SECONDS = 2
"""After how long the hub closes an unused space."""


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
        return [await registry.add_device(f"space-{number}", "device") for number in range(device_count)]


@contextmanager
def hub_process(
    folder: Path, *options: str, listen: str = "127.0.0.1:0"
) -> Iterator[tuple["subprocess.Popen[str]", str]]:
    command = [sys.executable, "-m", "replication.cli", "hub", "serve", "--listen", listen]
    command += ["--data", str(folder / "hub"), "--marks", str(folder / "marks"), *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield process, process.stdout.readline().split()[-1]
        finally:
            process.kill()


def cpu_seconds(process: Path) -> float:
    return sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:13])) / os.sysconf("SC_CLK_TCK")


async def report(title: str, process_id: int, seconds: float) -> None:
    process = Path("/proc", str(process_id))
    await anyio.sleep(seconds)  # checkpoints follow the last writes, and unused spaces close
    began, before = time.monotonic(), cpu_seconds(process)
    await anyio.sleep(seconds)
    share = (cpu_seconds(process) - before) / (time.monotonic() - began)
    memory = int((process / "statm").read_text().split()[1]) * resource.getpagesize() / 2**20
    descriptors, threads = (len(list((process / name).iterdir())) for name in ("fd", "task"))
    print(
        f"{title}: {memory:.0f} MiB, {descriptors} descriptors, {threads} threads, {share:.1%} of one core", flush=True
    )


async def seconds_to_wake(node: Node, address: str) -> float:
    began = time.perf_counter()
    node.add_peer(address)
    await add(node, "awake")
    return time.perf_counter() - began


async def report_lone_writes(devices: list[Node], process_id: int, seconds: float) -> None:
    """Let each device write every few seconds. All upkeep between the writes counts."""
    process, began = Path("/proc", str(process_id)), anyio.current_time()
    before, pause = cpu_seconds(process), min(LONE_SECONDS, seconds)
    for number, node in enumerate(devices * LONE_WRITES, 1):
        await add(node, f"lone {number}")
        await anyio.sleep_until(began + number * pause / len(devices))
    cost = 1000 * (cpu_seconds(process) - before) / (LONE_WRITES * len(devices))
    print(f"lone writes: {len(devices)} devices write every {pause:g} s; {cost:.1f} ms of CPU for each", flush=True)


async def write_until_killed(
    folder: Path, secrets: list[str], hub: "subprocess.Popen[str]", address: str, seconds: float
) -> list[set[str]]:
    """Let devices wake their spaces and write without a pause. Kill the hub, and return the acknowledged writes."""
    acknowledged: list[set[str]] = [set() for _ in secrets]
    process, waits, wrote = Path("/proc", str(hub.pid)), [], Changes()

    def note(number: int, item: str) -> None:
        if not acknowledged[number]:
            waits.append(time.monotonic() - began)
        acknowledged[number].add(item)
        wrote.announce()

    await anyio.sleep(seconds)  # the spaces close
    async with writing(folder, secrets, address, ceil(len(secrets) / DEVICES_A_PROCESS), note):
        began = time.monotonic()
        while not all(acknowledged):
            await wrote.next().wait()
        earlier = sum(map(len, acknowledged))
        times = f"half are served after {median(waits):.1f} s, all after {max(waits):.1f} s and {earlier:,} writes"
        print(f"waking: {len(secrets):,} busy devices connect at once; {times}", flush=True)
        began, before = time.monotonic(), cpu_seconds(process)
        await anyio.sleep(4 * seconds)
        await wrote.next().wait()
        writes, used = sum(map(len, acknowledged)) - earlier, cpu_seconds(process) - before
        rate = writes / (time.monotonic() - began)
        print(f"writing: {rate:.0f} writes/s, {1000 * used / writes:.1f} ms of CPU for each", flush=True)
        hub.kill()
    return acknowledged


async def missing_count(folder: Path, acknowledged: list[set[str]]) -> int:
    """Count the acknowledged writes that a new hub lacks. It does not listen, so no device can bring them again."""
    missing = 0
    async with Hub.open(folder / "hub", marks=folder / "marks", open_max=len(acknowledged) + 1) as hub:
        for number, items in enumerate(acknowledged):
            async with hub.space(f"space-{number}") as space:
                missing += len((items | {"first"}) - set((await space.node.replicator.get("items", ORSet)).value))
    return missing


async def measure(folder: Path, spaces: int, active: int, woken: int, seconds: float) -> int:
    secrets = await fill(folder, spaces, active + woken)
    options = "--open-max", str(active + woken), "--idle-seconds", str(IDLE_SECONDS)
    with hub_process(folder, *options, "--log-level", "error") as (process, address):  # it warns of each copied journal
        await report(f"{spaces:,} closed spaces", process.pid, seconds)
        async with AsyncExitStack() as stack:
            devices = [await stack.enter_async_context(device(folder, n, secrets[n])) for n in range(active)]
            for node in devices[:LONE_DEVICES]:
                await seconds_to_wake(node, address)
            await report_lone_writes(devices[:LONE_DEVICES], process.pid, seconds)
            for node in devices[LONE_DEVICES:]:
                await seconds_to_wake(node, address)
            await report(f"{active:,} of them with an idle device", process.pid, seconds)
            times = []
            for number in range(active, active + woken):
                async with device(folder, number, secrets[number]) as node:
                    times.append(1000 * await seconds_to_wake(node, address))
            print(f"wake a space and write to it: median {median(times):.0f} ms, longest {max(times):.0f} ms")
            await report(f"after {woken:,} more were opened and left", process.pid, seconds)
        acknowledged = await write_until_killed(folder, secrets[:active], process, address, seconds)
    missing = await missing_count(folder, acknowledged)
    print(f"after a kill, {missing} of {sum(map(len, acknowledged)):,} acknowledged writes are missing")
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


class LightDevice:
    """The transport, dialling and protocol core of a node, without its journal and its gossip rounds.

    Attributes:
        is_served: set when the hub has said what the space holds.
    """

    def __init__(self, space: str, secret: str, address: str, turns: anyio.Semaphore) -> None:
        log_id, empty, clock = new_node_log_id("device"), VersionVector(), time.monotonic
        core = ReplicaCore(
            "device",
            log_id=log_id,
            fresh_log_id=log_id,
            vector=empty,
            floor=empty,
            head=0,
            facts={},
            random=Random(0),
            now=clock(),
            settings=Settings(),
        )
        core.start(clock())
        self.is_served = anyio.Event()
        self._talks = talks = Conversations(core, clock, self._do, lambda _: None, Recent(1))
        talks.on_report = lambda peer, _: self.is_served.set() if peer in talks.outboxes else None
        clocks = Clocks(lambda: time.time_ns() // 1000, clock)
        transport = TakingTurns("device", cluster=space, secret=secret)
        transport.turns = turns
        self.links = Links(transport, "device", lambda each: talks.serve(each, clocks), addresses=[address])

    def _do(self, effects: Effects) -> None:
        for send in effects.send:
            self._talks.send(send)


async def report_arrival(title: str, devices: list[LightDevice], process_id: int, began: float) -> None:
    process = Path("/proc", str(process_id))
    with anyio.fail_after(PATIENCE_SECONDS + len(devices)):
        while waiting := [each for each in devices if not each.is_served.is_set()]:
            print(f"  {len(waiting):,} wait after {time.monotonic() - began:.0f} s", file=sys.stderr)
            with anyio.move_on_after(PROGRESS_SECONDS):
                for each in waiting:
                    await each.is_served.wait()
    seconds, refusals = time.monotonic() - began, sum(each.links.refusals for each in devices)
    peak = int((process / "status").read_text().partition("VmHWM:")[2].split()[0]) / 1024
    costs = f"{cpu_seconds(process):.0f} s of CPU, at most {peak:.0f} MiB, {refusals} refusals"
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
    title: str, devices: list[LightDevice], working: list[Node], process_id: int, address: str, began: float
) -> None:
    changes = [seconds_for_change(node, address, devices, n / len(working)) for n, node in enumerate(working)]
    _, *times = await asyncio.gather(report_arrival(title, devices, process_id, began), *changes)
    print(f"{title}: devices with a change are served in {', '.join(f'{each:.1f}' for each in times)} s", flush=True)


async def measure_connected(folder: Path, space_count: int, seconds: float) -> None:
    secrets, turns = [], anyio.Semaphore(HANDSHAKES_MAX)
    async with Registry.open(folder / "hub") as registry:
        for name in map("space-{}".format, range(space_count + WORKING_COUNT)):
            await registry.add_space(name)
            secrets.append(await registry.add_device(name, "device"))
    async with anyio.create_task_group() as tasks, AsyncExitStack() as stack:
        working = [await stack.enter_async_context(device(folder, n, secrets[n])) for n in range(WORKING_COUNT)]
        with hub_process(folder) as (process, address):
            devices = [LightDevice(f"space-{n}", secrets[n], address, turns) for n in range(len(working), len(secrets))]
            began = time.monotonic()
            for each in devices:
                tasks.start_soon(each.links.run)
            await report_return(f"{space_count:,} new spaces", devices, working, process.pid, address, began)
            await report("while the devices are idle", process.pid, seconds)
            print(f"{sum(len(each.links.connections) for each in devices):,} are connected")
            began = time.monotonic()
            process.terminate()
            await anyio.to_thread.run_sync(process.wait)
            print(f"a clean stop takes {time.monotonic() - began:.0f} s")
        for title in "after a clean stop", "after a kill":
            began = time.monotonic()
            for each in devices:
                each.is_served = anyio.Event()
            with hub_process(folder, listen=address) as (process, _):
                await report_return(title, devices, working, process.pid, address, began)
        await stack.aclose()
        tasks.cancel_scope.cancel()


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
