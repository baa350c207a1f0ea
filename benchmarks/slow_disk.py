"""`python -m benchmarks.slow_disk`: the event loop and a hub, if each disk sync takes 10 ms more.

It needs Linux, a C compiler and the git history. A preloaded library adds the delay. Syncs of different files overlap,
as on a cloud volume; an SD card would take them in turn. A child process uses the Calliope in its current directory.
"""

import argparse
import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.helpers.rendering import show
from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import MILLISECONDS, Contender, Unit, compare
from crdts import PNCounter
from replication import Node
from replication.spaces import Hub
from tests.integration.crashes.watched_syncs import variable, watching_environment
from tests.integration.releases.driver import LAST_RELEASE, THIS_RELEASE, checked_out

SYNC_MICROSECONDS = 10_000
TICK_SECONDS = 0.001
PATIENCE_SECONDS = 300


@dataclass
class Sold:
    cents: int


async def _repeat(write: Callable[[], Awaitable[object]], until: float) -> int:
    count = 0
    while time.monotonic() < until:
        await write()
        count += 1
    return count


async def _update(node: Node, replicas: int) -> None:
    await node.replicator.update("sold", PNCounter, PNCounter.increment, replicas=replicas, timeout=PATIENCE_SECONDS)


async def _timer(folder: str, seconds: str) -> None:
    """Print the 99th percentile of a timer's delay. A stall counts once for each tick that it swallows."""

    async def write() -> None:
        await sales.persist(Sold(120))
        await _update(node, 1)

    async with Node.open(f"{folder}/shop.db", replica_id="shop") as node:
        sales, delays = node.journal.event_stream("sales", Sold), []
        await write()
        variable("delay_microseconds").value = SYNC_MICROSECONDS
        writing = asyncio.create_task(_repeat(write, time.monotonic() + float(seconds)))
        while not writing.done():
            due = time.monotonic() + TICK_SECONDS
            await asyncio.sleep(TICK_SECONDS)
            late = time.monotonic() - due
            delays += [late - tick * TICK_SECONDS for tick in range(1 + int(late / TICK_SECONDS))]
        await writing
    print(1000 * sorted(delays)[len(delays) * 99 // 100], flush=True)


async def _hub(folder: str, space_count: str) -> None:
    """Print the address and the secrets. The disk is slow from the first line of input until the end of input."""
    async with Hub.open(f"{folder}/hub", listen="127.0.0.1:0") as hub:
        secrets = {}
        for number in range(int(space_count)):
            await hub.registry.add_space(space := f"space-{number}")
            secrets[space] = await hub.registry.add_device(space, "till")
        print(json.dumps([hub.address, secrets]), flush=True)
        for delay in (SYNC_MICROSECONDS, 0):
            await asyncio.to_thread(sys.stdin.readline)
            variable("delay_microseconds").value = delay
            print(flush=True)


async def _devices(hub: subprocess.Popen, seconds: float) -> float:
    """Return the writes per second of one device in each space, once all spaces are open."""
    address, secrets = json.loads(hub.stdout.readline())
    async with AsyncExitStack() as stack:
        writes = []
        for space, secret in secrets.items():
            node = Node.open("memory://", replica_id="till", cluster=space, secret=secret, peers=[address])
            writes.append(partial(_update, await stack.enter_async_context(node), 2))
        await asyncio.gather(*(write() for write in writes))
        print(file=hub.stdin, flush=True)
        await asyncio.to_thread(hub.stdout.readline)
        began = time.monotonic()
        counts = await asyncio.gather(*(_repeat(write, began + seconds) for write in writes))
        return sum(counts) / (time.monotonic() - began)


def _measure(setting: Setting, seconds: float, space_count: int) -> None:
    old = checked_out(LAST_RELEASE, setting.directory / "release")
    environment = watching_environment(setting.directory) | {"PYTHONPATH": str(THIS_RELEASE)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}

    @contextmanager
    def child(release: Path, role: str, size: float) -> Iterator[subprocess.Popen]:
        with setting.folder() as folder:
            command = [sys.executable, "-m", "benchmarks.slow_disk", role, folder, str(size)]
            with subprocess.Popen(command, cwd=release, env=environment, **pipes) as process:
                try:
                    yield process
                    process.communicate(timeout=PATIENCE_SECONDS)
                finally:
                    process.kill()

    def delay(release: Path) -> float:
        with child(release, "timer", seconds) as timer:
            return float(timer.stdout.readline())

    def speed(release: Path) -> float:
        with child(release, "hub", space_count) as hub:
            return asyncio.run(_devices(hub, seconds))

    rows = [Contender("ours", partial(delay, THIS_RELEASE)), Contender(LAST_RELEASE, partial(delay, old))]
    note = "One task persists events and updates a key in turn, without a pause."
    show(compare(setting, "Syncs of 10 ms: delay of the event loop, 99th percentile", MILLISECONDS, rows, note))
    rows = [Contender("ours", partial(speed, THIS_RELEASE)), Contender(LAST_RELEASE, partial(speed, old))]
    note = "Each space has a device that awaits one update after the other. They run in another process, in memory."
    show(compare(setting, f"Syncs of 10 ms: a hub with {space_count} open spaces", Unit("writes/s"), rows, note))
    print(f"\nThe load was {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors.")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.slow_disk", description=__doc__)
    parser.add_argument("--seconds", type=float, default=4, help="of each measurement")
    parser.add_argument("--spaces", type=int, default=16)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--directory", help="for temporary files")
    options = parser.parse_args()
    with TemporaryDirectory(dir=options.directory) as folder:
        setting = Setting(Path(folder).absolute(), rounds=options.rounds, seconds=10 * options.seconds)
        _measure(setting, options.seconds, options.spaces)


if __name__ == "__main__":
    if role := {"timer": _timer, "hub": _hub}.get("".join(sys.argv[1:2])):
        asyncio.run(role(*sys.argv[2:]))
    else:
        main()
