"""What a phase costs a server and its devices, and how long their writes wait."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from benchmarks.helpers.server_process import ServerProcess
from benchmarks.helpers.sync_systems import Device

QUIET_PATIENCE_SECONDS = 30.0


class Quiet(NamedTuple):
    """A server has finished the work of a phase when it has used less than this share of a core for this long."""

    share: float
    seconds: float


class Write(NamedTuple):
    """When a write was made and confirmed, in seconds since its phase began; whether it is its device's first there."""

    made_at: float
    confirmed_at: float
    is_first: bool

    @property
    def wait(self) -> float:
        return self.confirmed_at - self.made_at


@dataclass(frozen=True)
class Cost:
    """The result of a phase. All times are seconds.

    Attributes:
        seconds: how long it took.
        server: the CPU time of the server, for each unit of the phase, such as a device or a write.
        devices: the same for all devices.
        writes: those that were confirmed in it. A write that was made before the phase waits from its beginning.
    """

    seconds: float
    server: float
    devices: float
    writes: Sequence[Write]


class Meter:
    """Measures from its creation on. The devices must run in this process."""

    def __init__(self, server: ServerProcess, devices: Sequence[Device]) -> None:
        self._server = server
        self._earlier = [(device, len(device.confirmed_at)) for device in devices]
        self._server_cpu, self._devices_cpu = server.cpu_seconds(), time.process_time()
        self.began = time.monotonic()

    def writes(self) -> list[Write]:
        """Return the writes that were confirmed so far."""
        return [
            Write(max(0.0, device.written_at[index] - self.began), confirmed_at - self.began, index == first)
            for device, first in self._earlier
            for index, confirmed_at in enumerate(device.confirmed_at[first:], first)
        ]

    async def cost(self, units: float, quiet: Quiet | None = None) -> Cost:
        """End the phase. Servers defer work, so with `quiet` the CPU times count until the server is quiet."""
        seconds = time.monotonic() - self.began
        if quiet is not None:
            await self._until(quiet)
        server, devices = self._server.cpu_seconds() - self._server_cpu, time.process_time() - self._devices_cpu
        return Cost(seconds, server / units, devices / units, self.writes())

    async def _until(self, quiet: Quiet) -> None:
        deadline = time.monotonic() + QUIET_PATIENCE_SECONDS
        while time.monotonic() < deadline:
            before = self._server.cpu_seconds()
            await asyncio.sleep(quiet.seconds)
            if self._server.cpu_seconds() - before < quiet.share * quiet.seconds:
                return
        print(f"The server still works {QUIET_PATIENCE_SECONDS:g} s after a phase, so its CPU time is uncertain.\n")
