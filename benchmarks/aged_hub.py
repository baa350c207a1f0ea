"""What a hub and its devices cost after many reboots: `python -m benchmarks.aged_hub`.

It compares a new space with one that has 130,000 ended logs, which 300 devices begin in 14 months without mark files.
The hub and one device run in this process, on SQLite and over WebSockets. Times are CPU time of both together; a start
is timed alone. Bytes are those of the device's messages, in both directions.
"""

import argparse
import gc
import tempfile
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path

import anyio

from benchmarks.helpers.aged_space import PATIENCE_SECONDS, SPACE, AgedSpace, sell
from replication.core import based_facts
from replication.core.fingerprints import fingerprint
from replication.spaces import Hub

SPACE_START = "the start of the space, ms"
DEVICE_START = "the start of a device, ms"
FIRST_SYNC = "the first sync after both starts, ms"
ONE_ENTRY = "a reconnection that lacks one entry, kB"
ONE_DAY = "a reconnection that lacks one log of each device, kB"
WRITING = "a second with one write, ms"
REGISTRY = "the registry, MB"

GOALS = {SPACE_START: 1_000, DEVICE_START: 1_000, ONE_ENTRY: 20, REGISTRY: 20}
WRITING_RATIO_GOAL = 2

SETTLING_SECONDS = 2.0
"""How long a device stays after its sync, so that the next rounds of gossip count too."""

type Figures = dict[str, float]


@contextmanager
def timed(figures: Figures, row: str, count: int = 1) -> Iterator[None]:
    """Note the CPU time of a block, divided by a count."""
    gc.collect()
    began = time.process_time()
    yield
    figures[row] = 1_000 * (time.process_time() - began) / count


async def visit_kilobytes(aged: AgedSpace, hub: Hub, name: str) -> float:
    """Return what a device exchanges if it starts, syncs, and stays for a moment."""
    async with aged.device(hub, name) as device:
        await device.sync(PATIENCE_SECONDS)
        await anyio.sleep(SETTLING_SECONDS)
        return (device.sent_bytes + device.received_bytes) / 1_000


async def measure(folder: Path, device_count: int, log_count: int, seconds: int) -> Figures:
    """Return the figures of a space with so many ended logs."""
    aged, figures = AgedSpace(folder, device_count), dict[str, float]()
    await aged.build(log_count)
    async with aged.serving() as hub, hub.space(SPACE):
        for name in aged.real:  # so the next starts find the facts that real visits leave
            await visit_kilobytes(aged, hub, name)
    for cache in (fingerprint, based_facts._unpacked):  # a new process has no vector of an earlier start
        cache.cache_clear()
    async with aged.serving() as hub, AsyncExitStack() as stack:
        with timed(figures, SPACE_START):
            space = await stack.enter_async_context(hub.space(SPACE))
        async with AsyncExitStack() as running:
            with timed(figures, DEVICE_START):
                device = await running.enter_async_context(aged.device(hub, aged.real[0]))
            with timed(figures, FIRST_SYNC):
                await device.sync(PATIENCE_SECONDS)
            await sell(device)
            await anyio.sleep(SETTLING_SECONDS)
            with timed(figures, WRITING, seconds):
                for _ in range(seconds):
                    await sell(device)
                    await anyio.sleep(1)
        for row, new_logs in ((ONE_ENTRY, 1), (ONE_DAY, device_count)):
            await aged.reboot_others(space.node, new_logs)
            figures[row] = await visit_kilobytes(aged, hub, aged.real[0])
    figures[REGISTRY] = aged.registry_bytes() / 1e6
    return figures


def report(new: Figures, aged: Figures, log_count: int) -> None:
    """Print the figures of both spaces beside their goals."""
    goals = GOALS | {WRITING: WRITING_RATIO_GOAL * new[WRITING]}
    print(f"{'':54}{'new':>8}{f'{log_count:,} logs':>15}{'goal':>8}")
    for row, figure in aged.items():
        verdict = f"{goals[row]:8.0f}  {'met' if figure <= goals[row] else 'missed'}" if row in goals else ""
        print(f"{row:54}{new[row]:8.1f}{figure:15.1f}{verdict}")


def main() -> None:
    """Measure a new and an aged space."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--devices", type=int, default=300)
    parser.add_argument("--logs", type=int, default=130_000)
    parser.add_argument("--seconds", type=int, default=20, help="how long a device writes")
    options = parser.parse_args()
    figures = []
    for log_count in (0, options.logs):
        with tempfile.TemporaryDirectory() as folder:
            figures.append(anyio.run(measure, Path(folder), options.devices, log_count, options.seconds))
    report(figures[0], figures[1], options.logs)


if __name__ == "__main__":
    main()
