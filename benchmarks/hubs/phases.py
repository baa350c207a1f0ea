"""New devices, restarts and a kill: what each server gets by itself, one after another on the same files."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from itertools import count
from math import ceil
from pathlib import Path
from typing import Self

from benchmarks.helpers.server_process import PATIENCE_SECONDS, Cores, ServerProcess, running_on
from benchmarks.helpers.sync_systems import Device, System, connected
from benchmarks.hubs.costs import Cost, Meter, Quiet, Write

BACKLOG = 20
"""How many unsent writes a returning device has."""

RUSH_WRITES_MAX = 300
KILL_WRITES = 3
"""How many more writes of each device are confirmed before the kill."""

KILL_WRITES_MAX = 20
"""How many a device makes at most, while it waits for the slowest device."""

QUIET = Quiet(share=0.25, seconds=1.5)
"""A hub stores its states a second after the last write, and needs some CPU time even while it is idle."""


@dataclass(frozen=True)
class Plan:
    """The sizes of the phases.

    Attributes:
        tenants: how many there are. Each has one device.
        pause_seconds: the time between two steady writes of a device.
        rounds: how many steady writes each device makes. The idle phase and the restart are in proportion to it.
        busy_writes: how many writes each busy device makes.
        has_rush: whether busy devices also return at once.
        quiet: when the CPU time of a phase stops counting.
    """

    tenants: int
    pause_seconds: float
    rounds: int
    busy_writes: int
    has_rush: bool = False
    quiet: Quiet = QUIET

    @property
    def idle_seconds(self) -> float:
        return self.rounds * self.pause_seconds * 2 / 3

    def settling_seconds(self, *, has_written_again: bool) -> float:
        """Return the time before the idle phase. A hub folds small writes after 15 s, except its first ones."""
        return self.pause_seconds * (3.4 if has_written_again else 1)

    @property
    def restart_rounds(self) -> int:
        return ceil(self.rounds * 5 / 3)

    @property
    def writes_max(self) -> int:
        rush = RUSH_WRITES_MAX if self.has_rush else 0
        return 2 + 2 * BACKLOG + self.rounds + self.busy_writes + self.restart_rounds + rush + KILL_WRITES_MAX

    def shortened(self) -> Self:
        """Return the plan for a server without upkeep, whose figures do not depend on the length of a phase."""
        return replace(self, rounds=ceil(self.rounds / 4), quiet=Quiet(0.02, self.quiet.seconds / 5))


@dataclass(frozen=True)
class Restart:
    """A restart under steady load. All times are seconds since the server was asked to stop.

    Attributes:
        stopped_at: when the old process had ended.
        listens_at: when the new process listened.
        last_round_at: when the last round of writes began.
        writes: all that were made.
    """

    stopped_at: float
    listens_at: float
    last_round_at: float
    writes: Sequence[Write]


@dataclass
class Result:
    """What one server has cost.

    Attributes:
        costs: by the name of the phase.
        lost: how many confirmed writes its files lacked after a kill.
    """

    costs: dict[str, Cost] = field(default_factory=dict)
    restart: Restart | None = None
    lost: int = 0


async def measure_all(system: System, cores: Cores, plan: Plan, folder: Path) -> Result:
    """Run all phases."""
    plan = plan if system.has_upkeep else plan.shortened()
    result, tenants = Result(), tenant_names(plan.tenants)
    async with _started(system, cores, plan, folder) as phases:
        async with phases.arrival(1) as result.costs["new"]:
            pass
        if plan.has_rush:
            await phases.restart_offline()
            result.costs["rush"] = await phases.rush()
        await phases.restart_offline()
        async with phases.arrival(BACKLOG):
            result.restart = await phases.restart_under_load()
            await phases.kill_while_busy()
    stored = await system.stored_counts(folder, tenants)
    result.lost = sum(max(0, len(each.confirmed_at) - held) for each, held in zip(phases.devices, stored, strict=True))
    return result


async def measure_openings_and_writes(system: System, cores: Cores, plan: Plan, folder: Path) -> dict[str, Cost]:
    """Run only the phases of new devices and of busy writes."""
    async with _started(system, cores, plan, folder) as phases, phases.arrival(1) as new:
        return {"new": new, "busy": await phases.busy()}


def tenant_names(tenant_count: int) -> list[str]:
    return [f"tenant-{number}" for number in range(tenant_count)]


async def write_steadily(devices: Sequence[Device], pause_seconds: float, is_over: Callable[[int], bool]) -> None:
    """Let the devices write in turn and on time, even while earlier writes wait. Then wait for all confirmations.

    Args:
        devices: the writers.
        pause_seconds: the time between two writes of one device.
        is_over: takes the number of writes so far.
    """
    began = time.monotonic()
    for number in count():
        await asyncio.sleep(began + number * pause_seconds / len(devices) - time.monotonic())
        if is_over(number):
            break
        await devices[number % len(devices)].write()
    await for_each(devices, Device.until_confirmed)


async def for_each(devices: Sequence[Device], work: Callable[[Device], Awaitable[None]]) -> None:
    await asyncio.wait_for(asyncio.gather(*map(work, devices)), PATIENCE_SECONDS)


async def write_and_wait(device: Device) -> None:
    await device.write()
    await device.until_confirmed()


@dataclass
class _Phases:
    server: ServerProcess
    devices: Sequence[Device]
    plan: Plan

    @asynccontextmanager
    async def arrival(self, backlog: int) -> AsyncIterator[Cost]:
        """Connect all devices at once, each with unsent writes. Yield the cost of a device, and stay connected."""
        await for_each(self.devices, lambda device: device.write(backlog))
        meter = Meter(self.server, self.devices)
        async with connected(self.devices, self.server.address):
            await for_each(self.devices, Device.until_confirmed)
            yield await meter.cost(len(self.devices), self.plan.quiet)

    async def restart_offline(self) -> None:
        """Restart the server while no device is connected, so that it has no tenant's file open."""
        await self.server.stop()
        await self.server.start()

    async def rush(self) -> Cost:
        """Connect all devices at once. Each writes without a pause, until the last one has a confirmation."""
        waiting = set(self.devices)

        async def write(device: Device) -> None:
            for _ in range(RUSH_WRITES_MAX):
                await write_and_wait(device)
                waiting.discard(device)
                if not waiting:
                    return

        meter = Meter(self.server, self.devices)
        async with connected(self.devices, self.server.address):
            await for_each(self.devices, write)
            return await meter.cost(len(self.devices), self.plan.quiet)

    async def busy(self) -> Cost:
        """Return the cost of a write, if each device writes as soon as its last write is confirmed."""

        async def write(device: Device) -> None:
            for _ in range(self.plan.busy_writes):
                await write_and_wait(device)

        meter = Meter(self.server, self.devices)
        await for_each(self.devices, write)
        return await meter.cost(self.plan.busy_writes * len(self.devices), self.plan.quiet)

    async def restart_under_load(self) -> Restart:
        """Stop and start the server while the devices write steadily. They dial again by themselves."""
        meter, rounds, pause = Meter(self.server, self.devices), self.plan.restart_rounds, self.plan.pause_seconds
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(write_steadily(self.devices, pause, lambda made: made == rounds * len(self.devices)))
            await self.server.stop()
            stopped_at = time.monotonic() - meter.began
            await self.server.start()
            listens_at = time.monotonic() - meter.began
        return Restart(stopped_at, listens_at, (rounds - 1) * pause, meter.writes())

    async def kill_while_busy(self) -> None:
        """Kill the server while the devices write without a pause."""

        async def write(device: Device) -> None:
            for _ in range(KILL_WRITES_MAX - KILL_WRITES):
                await write_and_wait(device)

        async def write_first(device: Device) -> None:
            for _ in range(KILL_WRITES):
                await write_and_wait(device)
            writers.append(tasks.create_task(write(device)))

        writers: list[asyncio.Task[None]] = []
        async with asyncio.TaskGroup() as tasks:
            await for_each(self.devices, write_first)
            self.server.kill()
            for writer in writers:
                writer.cancel()
        await asyncio.sleep(0.2)  # confirmations that are on their way count too


@asynccontextmanager
async def _started(system: System, cores: Cores, plan: Plan, folder: Path) -> AsyncIterator[_Phases]:
    devices = await system.devices(folder, tenant_names(plan.tenants), plan.writes_max)
    with running_on(cores.devices), ServerProcess(system.arguments(folder), cores.server) as server:
        await server.start()
        yield _Phases(server, devices, plan)
