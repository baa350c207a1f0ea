"""A hub moves a large file or snapshot for one tenant, while light devices of other tenants write steadily.

Only whole nodes take part in such a transfer. Each has a process of its own, or it would delay the light devices.
"""

import asyncio
import os
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from math import ceil
from pathlib import Path
from random import Random
from typing import Any, cast

from benchmarks.helpers.hub_system import HubSystem
from benchmarks.helpers.server_process import PATIENCE_SECONDS, Cores, ServerProcess, move_to, running_on
from benchmarks.helpers.sync_systems import Device, connected
from benchmarks.hubs.costs import Cost, Meter
from benchmarks.hubs.phases import Plan, tenant_names, write_steadily
from crdts import LWWRegister
from replication import Node
from replication.records import Collection, File, Records
from replication.spaces import Registry
from tests.integration.files.machine.processes import Process

_SPACES = {"sender": "videos", "receiver": "videos", "newcomer": "keys"}
"""The whole nodes, and the space of each."""

MEGABYTE = 10**6
VALUE_CHARACTERS = 100
WRITERS = 256


@dataclass
class Video:
    file: File


@dataclass(frozen=True)
class Cargo:
    """What is transferred.

    Attributes:
        video: a file with random bytes.
        journal: a closed journal with many keys.
        key_count: how many keys it has.
        is_compacted: whether a new device needs a snapshot. A small journal keeps its whole log.
    """

    video: Path
    journal: Path
    key_count: int
    is_compacted: bool


async def prepared_cargo(folder: Path, megabytes: int, key_count: int) -> Cargo:
    video, journal, random = folder / "video.mp4", folder / "keys.db", Random(0)
    await asyncio.to_thread(_write_video, video, megabytes)

    async def write(first: int) -> None:
        for number in range(first, key_count, WRITERS):
            value = random.randbytes(VALUE_CHARACTERS // 2).hex()
            await node.replicator.update(_key(number), LWWRegister, partial(LWWRegister.assign, value=value))

    async with Node.open(journal, replica_id="hub", mark_file=folder / "keys.mark") as node:
        await asyncio.gather(*map(write, range(WRITERS)))
        await node.replicator.checkpoint()
        floor = node.journal.store.floor
        return Cargo(video, journal, key_count, is_compacted=bool(floor.to_dict()))


async def measure_transfers(cores: Cores, plan: Plan, cargo: Cargo, folder: Path) -> dict[str, Cost]:
    """Return the whole cost of an upload, a download and a snapshot, and that of a time without a transfer."""
    system = HubSystem()
    others = await system.devices(folder, tenant_names(plan.tenants), ceil(PATIENCE_SECONDS / plan.pause_seconds))
    secrets = await _admit(folder, cargo)
    arguments = [*system.arguments(folder), "--log-level", "error"]  # it warns of the copied journal
    with ExitStack() as stack:
        nodes = {name: Process(folder / f"{name}.log", partial(_node, folder, name, cores)) for name in secrets}
        for name, node in nodes.items():
            stack.callback(node.kill)
            node.start(secret=secrets[name])
        stack.enter_context(running_on(cores.devices))
        server = stack.enter_context(ServerProcess(arguments, cores.server))
        video = nodes["sender"].call(_add, cargo.video)
        await server.start()
        async with connected(others, server.address):
            await write_steadily(others, plan.pause_seconds, lambda made: made == len(others))
            beside, costs = _Beside(server, others, plan.pause_seconds), {}
            costs["nothing"] = await beside.cost(asyncio.sleep(2 * plan.pause_seconds))
            await _call(nodes["sender"], _sync, server.address)
            costs["upload"] = await beside.cost_of_call(nodes["sender"], _upload, video)
            await _call(nodes["receiver"], _sync, server.address)
            costs["download"] = await beside.cost_of_call(nodes["receiver"], _fetch, video)
            costs["snapshot"] = await beside.cost_of_call(nodes["newcomer"], _sync, server.address)
            if not await _call(nodes["newcomer"], _has, _key(cargo.key_count - 1)):
                raise AssertionError("the new device lacks the last key of the snapshot")
    return costs


@dataclass
class _Beside:
    """Measures work while other tenants write."""

    server: ServerProcess
    others: Sequence[Device]
    pause_seconds: float

    async def cost(self, work: Awaitable[object]) -> Cost:
        def is_over(made: int) -> bool:
            return made > 0 and ended is not None

        meter, ended = Meter(self.server, self.others), None
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(write_steadily(self.others, self.pause_seconds, is_over))
            await work
            ended = time.monotonic()
        return replace(await meter.cost(1), seconds=ended - meter.began)

    async def cost_of_call(self, node: Process, function: Callable[..., Awaitable[object]], argument: object) -> Cost:
        before = await _call(node, _cpu_seconds)
        cost = await self.cost(_call(node, function, argument))
        return replace(cost, devices=cost.devices + await _call(node, _cpu_seconds) - before)


async def _admit(folder: Path, cargo: Cargo) -> dict[str, str]:
    """Add the spaces of the whole nodes, and return the secret of each node."""
    async with Registry.open(folder / "hub") as registry:
        for space in set(_SPACES.values()):
            await registry.add_space(space)
        [journal] = [space.journal for space in await registry.spaces() if space.name == _SPACES["newcomer"]]
        journal.parent.mkdir(parents=True)
        shutil.copyfile(cargo.journal, journal)
        return {name: await registry.add_device(space, name) for name, space in _SPACES.items()}


def _write_video(path: Path, megabytes: int) -> None:
    with path.open("wb") as video:
        video.writelines(os.urandom(MEGABYTE) for _ in range(megabytes))
        os.fsync(video.fileno())  # or the disk would write it during a measurement


def _key(number: int) -> str:
    return f"key-{number:07}"


async def _call[T](node: Process, function: Callable[..., Awaitable[T]], *arguments: Any) -> T:
    return cast(T, await asyncio.to_thread(node.call, function, *arguments))


# The rest runs in the processes of the whole nodes.


@dataclass
class _WholeDevice:
    node: Node
    videos: Collection[Video]


@asynccontextmanager
async def _node(folder: Path, name: str, cores: Cores, *, secret: str) -> AsyncIterator[_WholeDevice]:
    move_to(cores.devices)
    node = Node.open(folder / f"{name}.db", replica_id=name, cluster=_SPACES[name], secret=secret)
    async with node, Records.open(node, folder / f"{name}.index") as records:
        yield _WholeDevice(node, await records.collection("videos", Video))


async def _cpu_seconds(_: _WholeDevice) -> float:
    return time.process_time()


async def _sync(device: _WholeDevice, address: str) -> None:
    device.node.add_peer(address)
    await device.node.sync(PATIENCE_SECONDS)


async def _add(device: _WholeDevice, path: Path) -> File:
    return await device.node.files.add(path)


async def _upload(device: _WholeDevice, file: File) -> None:
    await device.videos.insert(Video(file))
    await device.node.sync(PATIENCE_SECONDS)


async def _fetch(device: _WholeDevice, file: File) -> None:
    await device.node.files.fetch(file)


async def _has(device: _WholeDevice, key: str) -> bool:
    return (await device.node.replicator.get(key, LWWRegister)).value is not None
