"""`python -m benchmarks.links [PART …]`: what replication costs on slow, metered and fast links.

slow      a device catches up with its hub at 20 kbit/s, and writes meanwhile
metered   the bytes of typed text, of an idle device, and of one write among many nodes
fast      catching up and writing on the loopback interface, beside the last release from the git history
"""

import argparse
import asyncio
import logging
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from benchmarks.helpers import fast_links
from benchmarks.helpers.setting import Setting
from crdts import LWWRegister, Text
from replication import Node
from replication.transports.memory import MemoryNetwork
from tests.helpers.narrow_link import narrow_link
from tests.integration.lines.quiet_clusters import cluster
from tests.integration.lines.virtual_sockets import in_virtual_time
from tests.integration.releases.backlogs import (
    BYTES_A_SECOND,
    DEFAULTS,
    FORMS,
    ROUND_TRIP_SECONDS,
    holds,
    started_hub,
    write_backlog,
)
from tests.integration.releases.driver import THIS_RELEASE, site_in

PACKET_BYTES = 2 * 52 + 22
"""IPv4 and TCP with timestamps, for a segment and for its acknowledgement; and a TLS record."""

WRITES = 8


def slow(setting: Setting) -> None:
    size = setting.count(200, 2) * 1000
    needed = size / BYTES_A_SECOND
    print(f"\n{size:,} random bytes at 20 kbit/s with a round trip of {ROUND_TRIP_SECONDS} s, from the first dial.")
    print(f"The link needs {needed:.0f} s for these bytes alone.")
    with ThreadPoolExecutor(len(FORMS) + 1) as threads:
        writes = threads.submit(_catching_up, setting, size, "entries", is_writing=True)
        for form, [seconds] in zip(FORMS, threads.map(partial(_catching_up, setting, size), FORMS), strict=True):
            _show(f"as {form}: {seconds:.0f} s", seconds / needed, "x", digits=2)
        _show("the device's slowest write at two replicas meanwhile", max(writes.result()), "s", digits=1)


def _catching_up(setting: Setting, size: int, form: str, *, is_writing: bool = False) -> list[float]:
    """Return the seconds until a device holds the backlog of its hub, or those of each of its writes meanwhile."""
    with setting.folder() as folder, site_in(folder, prints_logs=False) as site:
        hub = started_hub(site, THIS_RELEASE)
        held = write_backlog(hub, form, size)
        with narrow_link(hub.address, BYTES_A_SECOND, ROUND_TRIP_SECONDS) as link:
            device = site.device("till", hub).start(THIS_RELEASE, peers=[link.address], settings=DEFAULTS)
            began, writes = time.monotonic(), []
            while not holds(device, held) or (is_writing and not writes):
                time.sleep(0.5)
                if is_writing and device.do("held"):  # the backlog has begun
                    writes += device.do("count", 1, 2)
            seconds = time.monotonic() - began
            device.stop()
    return writes or [seconds]


def metered(setting: Setting) -> None:
    characters, nodes = setting.count(10_000, 10), setting.count(100, 3)
    print("\nMessages as they travel, without what the transport adds.")
    _show(f"catching up on {characters:,} typed characters", asyncio.run(_typed_bytes(characters)) / 1000, "KB")
    _show(f"one write a second among {nodes} nodes, for each replica", asyncio.run(_write_bytes(nodes)), "bytes")
    packets: list[int] = []
    _idle_hour(packets)
    print(
        f"\nMeasured on an idle quiet connection in one virtual hour: {len(packets)} packets, {sum(packets):,} bytes."
    )
    print(f"Computed: {PACKET_BYTES} bytes more for each packet (TLS, TCP, IPv4, its acknowledgement), and 720 hours.")
    _show("a month", (sum(packets) + PACKET_BYTES * len(packets)) * 720 / 1e6, "MB", digits=1)


async def _opened(stack: AsyncExitStack, network: MemoryNetwork, name: str) -> Node:
    transport, peers = network.transport(name, address=name), [] if name == "server" else ["server"]
    return await stack.enter_async_context(Node.open("memory://", replica_id=name, transport=transport, peers=peers))


async def _typed_bytes(count: int) -> int:
    async with MemoryNetwork() as network, AsyncExitStack() as stack:
        server = await _opened(stack, network, "server")
        for index, character in enumerate(Random(1).choices("abcdef ", k=count)):
            token = await server.replicator.update(
                "note", Text, lambda note, at=index, new=character: note.insert(at, new)
            )
        device = await _opened(stack, network, "device")
        await device.replicator.wait_until_version(token, 120)
        return server.sent_bytes


async def _write_bytes(count: int) -> float:
    """Connect devices to one server, and let each write once. Then count what all send while one of them writes."""
    async with MemoryNetwork() as network, AsyncExitStack() as stack:
        nodes = []
        for name in ["server", *(f"device-{number}" for number in range(count - 1))]:
            nodes.append(await _opened(stack, network, name))
            await nodes[-1].replicator.update(name, LWWRegister, lambda value: value.assign(0))
        await nodes[0].replicator.get("server", LWWRegister, replicas=count, timeout=120)
        await asyncio.sleep(10)
        before = sum(node.sent_bytes for node in nodes)
        for number in range(WRITES):
            await nodes[1].replicator.update("device-0", LWWRegister, lambda value, new=number: value.assign(new))
            await asyncio.sleep(1)
        return (sum(node.sent_bytes for node in nodes) - before) / WRITES / count


@in_virtual_time
async def _idle_hour(packets: list[int]) -> None:
    async with cluster() as nodes:
        await nodes.star("till")
        await nodes["till"].replicator.update("note", LWWRegister, lambda value: value.assign(0), replicas=2)
        await asyncio.sleep(60)
        packets += await nodes.chunks("till", 3600)


def _show(what: str, figure: float, unit: str, *, digits: int = 0) -> None:
    print(f"  {what:<56}{figure:>8,.{digits}f} {unit}", flush=True)


PARTS = {"slow": slow, "metered": metered, "fast": fast_links.compare}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", choices=[[], *PARTS], metavar="PART")
    parser.add_argument("--share", type=float, default=1.0, help="the fraction of each workload")
    parser.add_argument("--rounds", type=int, default=5, help="for the part `fast`")
    parser.add_argument("--directory", type=Path, help="directory for temporary files")
    options = parser.parse_args()
    logging.basicConfig(level=logging.ERROR)
    with TemporaryDirectory(prefix="calliope-benchmarks-", dir=options.directory) as folder:
        for name in options.parts or PARTS:
            PARTS[name](Setting(Path(folder), options.share, options.rounds))


if __name__ == "__main__":
    main()
