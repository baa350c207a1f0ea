"""Random stories of the guarantee "Reads at a majority", on whole nodes in virtual time.

    python -m tests.simulation.majority_stories FIRST_SEED END_SEED

Nodes join both sides of a partition. The sides then meet briefly, part again, and meet for good. All nodes call at a
majority, above all *while* the sides meet. Any call may time out until the network is whole; `majority_calls.py` judges
those that return.

The stories keep the conditions of the guarantee: members change only `CALM_SECONDS` away from any other event.
"""

import asyncio
import logging
import sys
from collections import Counter
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from random import Random

import anyio
import pytest

from crdts import ORSet
from tests.helpers.folders import folder_in_memory
from tests.simulation.lagging_network import LaggingNetwork, Transport
from tests.simulation.majority_calls import SHAPES, Calls
from tests.simulation.node_stories import use_virtual_time
from tests.simulation.releases import DiskLoop, Release, last_release

CALM_SECONDS = 30
SILENT_SECONDS = 45
"""After how long a silent member is removed, in the stories with automatic removals."""

KINDS = ("plain", "mixed releases", "automatic removals", "plain", "SQLite")
"""Seeds take turns. A story with SQLite has real threads, so it does not repeat exactly."""


class MajorityStory:
    """What happens to a cluster, as a seed decides. Two versions of the code meet the same events.

    Attributes:
        plot: the events so far.
        calls: the callers, and their verdict.
    """

    def __init__(self, seed: int, folder: Path, last: Release | None) -> None:
        self.dice, self.kind, self.folder = Random(seed), KINDS[seed % len(KINDS)], folder
        self.this, self.last = Release(), last
        self.plot = [self.kind]
        self.nodes, self.stores, self.releases, self.stopping = {}, {}, {}, {}
        self.peers: dict[str, list[str]] = {}
        self.calls = Calls(Random(f"calls {seed}"), self.nodes, self.plot)

    async def tell(self) -> None:
        dice = self.dice
        async with anyio.create_task_group() as self.tasks:
            speed = dice.choice([0.002, 0.05, 0.2]), dice.choice([3e4, 3e4, 1e7])
            self.network = LaggingNetwork(self.tasks, self.calls.random, *speed)
            await self.happen()
            await self.stop(*self.nodes)

    async def happen(self) -> None:
        for _ in range(self.dice.choice([3, 3, 3, 3, 4, 5])):
            await self.join(list(self.peers), least=2)
        await asyncio.sleep(CALM_SECONDS)
        if self.dice.random() < 0.2:
            await self.replace_member()
        await self.partition()
        await asyncio.sleep(CALM_SECONDS)
        await self.calls.finish()
        if self.dice.random() < 0.2:
            await self.replace_member()
            await self.calls.finish()

    # Nodes

    async def start(self, name: str) -> None:
        release, settings = self.releases[name], {"gossip_interval_seconds": 1.0}
        if self.kind == "automatic removals":
            settings["remove_silent_after_seconds"] = SILENT_SECONDS
        options = {"replica_id": name, "peers": self.peers[name], "settings": release.Settings(**settings)}

        async def opened():
            earlier = self.stores.get(name)
            self.stores[name] = release.MemoryStore() if earlier is None else release.copy_of(earlier)
            return self.stores[name]

        async def run(task_status) -> None:
            transport = Transport(self.network, name)
            if self.kind == "SQLite":
                node = release.Node.open(self.folder / f"{name}.db", transport=transport, **options)
            else:
                node = release.Node(release.Journal(opened), transport, **options)
            stop, stopped = self.stopping[name] = asyncio.Event(), asyncio.Event()
            async with node:
                task_status.started(node)
                await stop.wait()
            stopped.set()

        self.nodes[name] = await self.tasks.start(run)

    async def stop(self, *names: str) -> None:
        for name in names:
            stop, stopped = self.stopping.pop(name)
            del self.nodes[name]
            stop.set()
            await stopped.wait()

    def connect(self, names: list[str]) -> None:
        """Chain some nodes, so that they reach each other without the rest."""
        for one, other in pairwise(names):
            if one not in self.peers[other] and other not in self.peers[one]:
                self.peers[other].append(one)
                self.nodes[other].add_peer(one)

    def forget_address(self, old: str) -> None:
        for name, node in self.nodes.items():
            if old in self.peers[name]:
                self.peers[name].remove(old)
                with suppress(ValueError):
                    node.remove_peer(old)

    # Events

    async def join(self, side: list[str], others=(), least: int = 1) -> None:
        name = f"n{len(self.peers)}"
        is_old = self.kind == "mixed releases" and self.dice.random() < 0.5
        self.releases[name] = self.last if is_old else self.this
        self.calls.unjudged.update([name] if is_old else [])
        self.network.part([name], others, stalls=True)
        self.peers[name] = self.dice.sample(side, min(len(side), self.dice.choice([least, 2, 2, 9])))
        await self.start(name)
        await asyncio.sleep(3)
        side.append(name)

    async def replace_member(self) -> None:
        """A new node replaces an old one, which leaves or is removed, while the others call."""
        old = self.dice.choice(list(self.nodes))
        how = "falls silent" if self.kind == "automatic removals" else self.dice.choice(["leaves", "is removed"])
        self.plot.append(f"{how}: {old}")
        staying = [name for name in self.nodes if name != old]
        self.connect(staying)
        async with anyio.create_task_group() as callers:
            callers.start_soon(self.calls.go_on, SILENT_SECONDS + 15 if how == "falls silent" else 8, [*staying])
            await self.join(staying, least=2)
            if how == "leaves":
                await self.nodes[old].leave()
            await self.stop(old)
            if how == "is removed":
                await self.nodes[staying[0]].remove(old)
        self.forget_address(old)
        await asyncio.sleep(CALM_SECONDS)
        if old not in await self.removed_at(staying[0]):
            self.calls.broken.append(f"{old} is still a member")

    async def removed_at(self, name: str) -> set[str]:
        return {member.replica_id for member in await self.nodes[name].members() if member.state == "removed"}

    async def partition(self) -> None:
        dice, names = self.dice, list(self.nodes)
        dice.shuffle(names)
        size, stalls = dice.randint(1, len(names) // 2), dice.random() < 0.25
        small, large = names[:size], names[size:]
        self.connect(small)
        self.connect(large)
        self.plot.append(f"partition: {small} from {large}")
        self.network.part(small, large, stalls=stalls)
        await self.calls.go_on(0.1)
        await asyncio.sleep(CALM_SECONDS)
        await self.grow(small, large)
        await self.diverge(large)
        for _ in range(dice.choice([0, 1, 1, 1, 2])):
            await self.restart_some(small, large)
            if self.kind != "automatic removals":  # a member that is removed in a partition gets no guarantee
                await self.short_contact(small, large)
        await self.calls.go_on(0.1)
        await self.heal(small, large)

    async def grow(self, small: list[str], large: list[str]) -> None:
        enough = len(large) - len(small) + 1  # to be a majority of all
        joins = [(small, large)] * self.dice.choice([1, enough, enough, enough, enough])
        for side, others in joins + [(large, small)] * self.dice.choice([0, 0, 0, 1, 2]):
            await self.join(side, others)
            self.plot.append(f"join: {side[-1]} beside {side[0]}")

    async def diverge(self, large: list[str]) -> None:
        """Write what the small side can miss, mostly behind a backlog."""
        if self.dice.random() < 0.7:
            self.plot.append("backlog")
            for number in range(6):
                ballast = self.dice.randbytes(30_000)
                await self.nodes[large[0]].replicator.update(f"bulk-{number}", ORSet, lambda it, b=ballast: it.add(b))
        await asyncio.sleep(CALM_SECONDS)
        writer = min(large, key=self.calls.unjudged.__contains__)
        for key in SHAPES:
            await self.calls.add(writer, key)

    async def restart_some(self, small: list[str], large: list[str]) -> None:
        if self.dice.random() < (0.9 if self.kind == "SQLite" else 0.3):
            names = self.dice.choice([small, large, [self.dice.choice(small + large)]])
            self.plot.append(f"restart: {names}")
            for name in names:
                await self.stop(name)
                await self.start(name)
            await asyncio.sleep(10)

    async def short_contact(self, small: list[str], large: list[str]) -> None:
        seconds = self.network.delay_seconds * self.dice.uniform(1, 12) + self.dice.uniform(0, 1.5)
        self.plot.append(f"contact: {seconds:.2f} s")
        calling_seconds, later_seconds = self.dice.choice([0, 5]), self.dice.choice([0, 45, 45])
        async with anyio.create_task_group() as callers:
            await self.meet(small)
            callers.start_soon(self.calls.go_on, calling_seconds)
            await asyncio.sleep(seconds)
            self.network.part(small, large)
        await self.calls.go_on(later_seconds, small)

    async def heal(self, small: list[str], large: list[str]) -> None:
        if self.kind == "automatic removals":
            await asyncio.sleep(SILENT_SECONDS)
            if await self.removed_at(small[0]) & set(large):
                self.calls.broken.append("the small side has removed a member of the large one")
            for old in sorted(await self.removed_at(large[0]) & set(small)):
                self.plot.append(f"removed in the partition: {old}")
                await self.stop(old)
                self.forget_address(old)
                small.remove(old)
        elif self.dice.random() < 0.25 and len(large) > 1:
            self.plot.append(f"never returns: {large[-1]}")
            await self.stop(large.pop())
        self.connect(small + large)
        self.plot.append("heal")
        async with anyio.create_task_group() as callers:
            callers.start_soon(self.calls.go_on, 2, small)  # these already wait when the sides meet
            await self.meet(small)
        await self.calls.go_on(5)

    async def meet(self, side: list[str]) -> None:
        """End the partition, and return at the first connection between the sides."""
        self.network.heal()
        with anyio.move_on_after(40):
            while side and not self.network.is_connected(side):  # noqa: ASYNC110 - the time is virtual
                await asyncio.sleep(0.05)


def told(kind: type[MajorityStory], seed: int, last: Release | None = None) -> MajorityStory:
    """Tell a story. One with mixed releases needs the last release."""
    loop, bits = DiskLoop(), Random(seed)
    with (
        folder_in_memory() as folder,
        pytest.MonkeyPatch.context() as patch,
        asyncio.Runner(loop_factory=lambda: loop) as runner,
    ):
        story = kind(seed, Path(folder), last)
        loop.watch(story.this, patch)
        use_virtual_time(patch)
        patch.setattr("os.urandom", bits.randbytes)
        patch.setattr("random._urandom", bits.randbytes)
        runner.run(story.tell())
    return story


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    outcomes = Counter[str]()
    with folder_in_memory() as code, last_release(Path(code)) as earlier:
        for each in range(int(sys.argv[1]), int(sys.argv[2])):
            calls = (tale := told(MajorityStory, each, earlier)).calls
            outcomes += calls.counts + Counter(["broken stories" if calls.broken else "good stories"])
            print(each, tale.kind, [calls.broken[0], tale.plot] if calls.broken else "ok", flush=True)
    print(dict(outcomes))
    sys.exit(outcomes["broken stories"] > 0)
