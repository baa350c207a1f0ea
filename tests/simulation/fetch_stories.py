"""Random stories in which each update at a majority must see those that returned before it began.

Whole nodes are 150 ms apart (`regions.py`), and single links lag, so a replica often lacks a write that has just
returned. Callers on all nodes overlap. Meanwhile links are cut, nodes restart, and members join and leave. As the
guarantee demands, members change only while no link is cut and no node restarts.
"""

from collections import Counter
from contextlib import suppress
from functools import partial
from itertools import count
from random import Random

import anyio
from anyio.abc import TaskGroup

from calliope.stores.memory import MemoryStore
from crdts import ORSet
from replication import Node, QuorumTimeoutError
from tests.simulation.node_stories import copy_of
from tests.simulation.regions import Regions, in_regions

REGIONS = ("eu", "us", "asia")
CALM_SECONDS = 8
"""After this time, all members have connected again, and have caught up with a change of the members."""


class Site:
    """A running node. Its callers are cancelled when it stops."""

    node: Node
    callers: TaskGroup

    def __init__(self, store: MemoryStore) -> None:
        self.store, self.leaves, self.has_stopped = store, False, anyio.Event()


class FetchStory:
    """What happens to a cluster, as a seed decides.

    Attributes:
        happened: how often each kind of event has occurred.
        broken: the promises that were broken.
    """

    EXPECTED = (
        *("partition", "restart", "join", "leave"),
        *("update at majority", "update at all", "deletion", "timeout", "update on a replica that was behind"),
    )

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.happened = Counter[str]()
        self.broken = set[str]()
        self.members = [f"{region}-0" for region in REGIONS]
        self.sites: dict[str, Site] = {}  # those that take calls
        self.returned, self.deleted = set[int](), set[str]()
        self.numbers = count(1)

    async def tell(self, regions: Regions) -> None:
        self.regions = regions
        faults = [self.partition, self.partition, self.restart, self.restart, self.join, self.leave]
        async with anyio.create_task_group() as self.tasks:
            for name in self.members:
                await self.tasks.start(self.run_site, name, MemoryStore())
            await anyio.sleep(CALM_SECONDS)
            async with anyio.create_task_group() as load:
                load.start_soon(self.keep_calling)
                load.start_soon(self.keep_lagging)
                for fault in self.random.sample(faults, len(faults)):
                    await fault()
                    self.happened[fault.__name__] += 1
                load.cancel_scope.cancel()
            await anyio.sleep(CALM_SECONDS)
            for site in self.sites.values():
                await site.node.replicator.find("tokens", "all")
                if self.deleted.intersection(await site.node.replicator.keys().run_collect()):
                    self.broken.add("a deletion has left an earlier update")
            for name in list(self.sites):
                await self.stop(name)

    async def run_site(self, name: str, store: MemoryStore, *, is_new: bool = False, task_status) -> None:
        site, peers = Site(store), [each for each in self.members if each != name]
        async with self.regions.opening(name, *peers, store=store) as site.node:
            if is_new:  # the guarantee is for a replica that has met its cluster
                await site.node.sync()
            async with anyio.create_task_group() as site.callers:
                self.sites[name] = site
                task_status.started()
                await anyio.sleep_forever()
            if site.leaves:
                await site.node.leave(timeout=30)
        site.has_stopped.set()

    async def stop(self, name: str, *, leaves: bool = False) -> MemoryStore:
        site = self.sites.pop(name)
        site.leaves = leaves
        site.callers.cancel_scope.cancel()
        await site.has_stopped.wait()
        return site.store

    # The callers.

    async def keep_calling(self) -> None:
        while True:
            await anyio.sleep(self.random.uniform(0, 0.6))
            site = self.any_site()
            site.callers.start_soon(self.update if self.random.random() < 0.8 else self.create, site.node)

    def any_site(self) -> Site:
        return self.random.choice(list(self.sites.values()))

    async def update(self, node: Node, *, is_followed: bool = True) -> None:
        def add(tokens: ORSet) -> None:
            seen.update(tokens)
            tokens.add(token)

        token, seen, replicas = next(self.numbers), set(), self.random.choice(["majority", "majority", "all"])
        shown = set(await node.replicator.get("tokens", ORSet))
        due = set(self.returned)
        try:
            await node.replicator.update("tokens", ORSet, add, replicas=replicas, timeout=4)
        except QuorumTimeoutError:
            self.happened["timeout"] += 1
            return
        self.returned.add(token)
        self.happened[f"update at {replicas}"] += 1
        self.happened["update on a replica that was behind"] += bool(due - shown)
        if due - seen:
            self.broken.add("a function has missed an earlier update")
        if is_followed:  # at once, so that another replica has had the least time to get this one
            site = self.any_site()
            site.callers.start_soon(partial(self.update, is_followed=False), site.node)

    async def create(self, node: Node) -> None:
        key = f"session-{next(self.numbers)}"
        with suppress(QuorumTimeoutError):
            await node.replicator.update(key, ORSet, lambda rights: rights.add("admin"), replicas="majority", timeout=4)
            site = self.any_site()
            site.callers.start_soon(self.delete, site.node, key)

    async def delete(self, node: Node, key: str) -> None:
        with suppress(QuorumTimeoutError):
            await node.replicator.delete(key, replicas="majority", timeout=4)
            self.deleted.add(key)
            self.happened["deletion"] += 1

    # The faults.

    async def keep_lagging(self) -> None:
        """Hold up what one node receives, for less than any timeout."""
        while True:
            late, until = self.random.choice(self.members), anyio.current_time() + self.random.uniform(0.2, 1)
            for sender in self.members:
                self.regions.stalled_until[sender, late] = until
            await anyio.sleep(1.5)

    async def partition(self) -> None:
        order = self.random.sample(self.members, len(self.members))
        minority = order[: (len(order) - 1) // 2]
        for one in minority:
            for other in order[len(minority) :]:
                self.regions.network.cut(one, other)
        await anyio.sleep(self.random.choice([1, 3, 6]))
        self.regions.network.heal()
        await anyio.sleep(2)

    async def restart(self) -> None:
        name = self.random.choice(self.members)
        store = copy_of(await self.stop(name))
        await anyio.sleep(self.random.choice([0, 1, 4]))
        await self.tasks.start(self.run_site, name, store)
        self.sites[name].callers.start_soon(self.update, self.sites[name].node)  # before it has heard of any peer
        await anyio.sleep(2)

    async def join(self) -> None:
        """Add two members at once, so that the new majorities need not overlap the old ones."""

        async def start(name: str) -> None:
            await self.tasks.start(partial(self.run_site, is_new=True), name, MemoryStore())
            self.members.append(name)

        await anyio.sleep(CALM_SECONDS)
        async with anyio.create_task_group() as newcomers:
            for region in self.random.choices(REGIONS, k=2):
                newcomers.start_soon(start, f"{region}-{next(self.numbers)}")
        await anyio.sleep(CALM_SECONDS)

    async def leave(self) -> None:
        await anyio.sleep(CALM_SECONDS)
        name = self.members.pop(self.random.randrange(len(self.members)))
        await self.stop(name, leaves=True)
        await anyio.sleep(CALM_SECONDS)


def tell(seed: int) -> FetchStory:
    story = FetchStory(seed)
    in_regions(story.tell)
    return story
