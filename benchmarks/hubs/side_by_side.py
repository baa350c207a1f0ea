"""What the usual work costs several servers in one run, such as this hub, its last release, and pycrdt-websocket.

All servers run at once, and take each busy phase in turn. So a change of the machine's speed affects all alike.
"""

import asyncio
import json
import os
import signal
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from benchmarks.helpers.hub_system import CountedHubSystem
from benchmarks.helpers.server_process import PATIENCE_SECONDS, Cores, ServerProcess
from benchmarks.helpers.sync_systems import Device, System
from benchmarks.hubs.phases import BACKLOG, Plan, for_each, tenant_names, write_and_wait, write_steadily

OPTIONAL_PHASES = "open", "busy", "steady", "idle"
"""The phases "closed" and "stop" always run, before and after these."""

UPKEEP_SECONDS = 2.5
"""For how long the CPU time counts after a busy phase. A hub stores its states a second after the last write."""


class Entrant(NamedTuple):
    """A server to measure.

    Attributes:
        name: its name in tables.
        system: its kind.
        checkout: the folder with its code; None: the current one.
        is_pinned: whether it has only one core.
    """

    name: str
    system: System
    checkout: Path | None = None
    is_pinned: bool = False


class Figure(NamedTuple):
    """How long a phase took, and the server's CPU time and counts for each device, write or second of it."""

    seconds: float
    cpu_seconds: float
    counts: dict[str, float]


@dataclass
class Outcome:
    """What one server has cost.

    Attributes:
        entrant: the server.
        figures: by the name of the phase.
        mebibytes: its memory while all tenants were open.
        lost: how many confirmed writes its files lacked at the end.
    """

    entrant: Entrant
    figures: dict[str, Figure] = field(default_factory=dict)
    mebibytes: float = 0.0
    lost: int = 0


async def measure_side_by_side(
    entrants: Sequence[Entrant], plan: Plan, phases: Collection[str], folder: Path
) -> list[Outcome]:
    """Run some of `OPTIONAL_PHASES`, between the return of all devices to closed spaces and a stop."""
    count, servers = plan.tenants, list[_Server]()
    async with AsyncExitStack() as stack:
        for number, entrant in enumerate(entrants):
            (own := folder / str(number)).mkdir()
            cores = Cores.pinned() if entrant.is_pinned else Cores.shared()
            process = stack.enter_context(ServerProcess(entrant.system.arguments(own), cores.server, entrant.checkout))
            devices = await entrant.system.devices(own, tenant_names(count), plan.writes_max)
            servers.append(server := _Server(Outcome(entrant), process, devices, own, plan))
            stack.push_async_callback(server.hang_up)

        async def at_once(work: Callable[[_Server], Awaitable[object]]) -> None:
            await asyncio.gather(*map(work, servers))

        async def in_turn(phase: str, work: Callable[[_Server], Awaitable[None]], units: int) -> None:
            for each in servers:
                await each.measure(phase, work, units, UPKEEP_SECONDS if each.system.has_upkeep else 0.5)

        await at_once(_Server.prepare)
        await in_turn("closed", _Server.arrive, count)
        if "open" in phases:
            await at_once(_Server.leave)
            await asyncio.sleep(1)
            await in_turn("open", _Server.arrive, count)
        if "idle" in phases:  # before many writes, which a hub would fold into its states 15 s later
            await asyncio.sleep(plan.settling_seconds(has_written_again="open" in phases))
            await at_once(lambda each: each.measure("idle", _Server.idle, count * plan.idle_seconds))
        if "busy" in phases:
            await in_turn("busy", lambda each: each.write_busily(plan.busy_writes), count * plan.busy_writes)
        if "steady" in phases:  # by default for 15 s, so that each hub folds once, whenever its turn was
            await at_once(lambda each: each.measure("steady", _Server.write_steadily, count * plan.rounds))
        for server in servers:
            await server.stop_after_writes()
        for server in servers:
            await server.count_lost()
    return [each.outcome for each in servers]


class _Server:
    """The process of a server, with its devices."""

    def __init__(
        self, outcome: Outcome, process: ServerProcess, devices: Sequence[Device], folder: Path, plan: Plan
    ) -> None:
        self.outcome, self.system = outcome, outcome.entrant.system
        self._process, self._devices, self._folder, self._plan = process, devices, folder, plan
        self._dialling: list[asyncio.Task[None]] = []

    async def prepare(self) -> None:
        """Create the files of all tenants, give each device a backlog, and restart."""
        await self._process.start()
        await for_each(self._devices, Device.write)
        await self.arrive()
        await self.leave()
        await self._process.stop()
        await self._process.start()

    async def measure(
        self, phase: str, work: Callable[[_Server], Awaitable[None]], units: float, upkeep_seconds: float = 0.0
    ) -> None:
        counts, cpu, began = await self._counts(), self._process.cpu_seconds(), time.monotonic()
        await work(self)
        seconds = time.monotonic() - began
        await asyncio.sleep(upkeep_seconds)
        cpu = self._process.cpu_seconds() - cpu
        counts = await self._counts() - counts
        self.outcome.figures[phase] = Figure(seconds, cpu / units, {name: n / units for name, n in counts.items()})
        print(f"{self.outcome.entrant.name}, {phase}: {seconds:.1f} s", file=sys.stderr)

    async def arrive(self) -> None:
        self._dialling = [asyncio.create_task(device.run(self._process.address)) for device in self._devices]
        await for_each(self._devices, Device.until_confirmed)

    async def hang_up(self) -> None:
        for task in self._dialling:
            task.cancel()
        await asyncio.gather(*self._dialling, return_exceptions=True)

    async def leave(self) -> None:
        await self.hang_up()
        await for_each(self._devices, lambda device: device.write(BACKLOG))

    async def idle(self) -> None:
        await asyncio.sleep(self._plan.idle_seconds)

    async def write_busily(self, count: int) -> None:
        async def write(device: Device) -> None:
            for _ in range(count):
                await write_and_wait(device)

        await for_each(self._devices, write)

    async def write_steadily(self) -> None:
        total = self._plan.rounds * len(self._devices)
        await write_steadily(self._devices, self._plan.pause_seconds, lambda made: made == total)

    async def stop_after_writes(self) -> None:
        await self.write_busily(1)
        self.outcome.mebibytes = self._process.mebibytes()
        await self.measure("stop", lambda _: self._process.stop(), len(self._devices))
        await self.hang_up()  # or its devices would dial while the next server is measured

    async def count_lost(self) -> None:
        stored = await self.system.stored_counts(self._folder, tenant_names(len(self._devices)))
        pairs = zip(self._devices, stored, strict=True)
        self.outcome.lost = sum(max(0, len(device.confirmed_at) - held) for device, held in pairs)

    async def _counts(self) -> Counter[str]:
        if not isinstance(self.system, CountedHubSystem):
            return Counter()
        file = self.system.counts_file(self._folder)
        if self._process.is_running:  # otherwise it has written the file at its end
            file.unlink(missing_ok=True)
            os.kill(self._process.process_id, signal.SIGUSR1)
            async with asyncio.timeout(PATIENCE_SECONDS):
                while not file.exists():  # noqa: ASYNC110 - another process writes it
                    await asyncio.sleep(0.02)
        return Counter(json.loads(file.read_text()))
