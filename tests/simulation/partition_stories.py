"""Random stories in which whole nodes join both sides of a partition, and all of them call at a majority.

A call may time out. But a read that returns must show each update that returned before it began. After the partition,
each call must succeed again.
"""

from collections import Counter
from itertools import count
from random import Random

import anyio

from crdts import GSet
from replication import QuorumTimeoutError
from tests.unit.replication.nodes.operation.clusters import Cluster, in_virtual_time

STALE = "a read has missed an earlier update"


class PartitionStory:
    """What happens to a cluster, as a seed decides.

    Attributes:
        happened: how often each kind of event has occurred.
        broken: the promises that were broken.
    """

    EXPECTED = ("join", "restart", "call in a partition", "timeout", "timeout of a side with most members")

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.happened = Counter[str]()
        self.broken = set[str]()
        self.returned = set[int]()
        self.numbers = count()
        self.peers: dict[str, list[str]] = {}
        self.is_parted = False

    async def tell(self, cluster: Cluster) -> None:
        self.cluster, random = cluster, self.random
        old = [f"old-{number}" for number in range(random.choice([3, 3, 4, 5]))]
        self.peers = {name: old[:place] for place, name in enumerate(old)}
        await cluster.form(old)
        await anyio.sleep(5)
        random.shuffle(old)
        cut = random.randint(1, len(old) // 2)
        small, large = self.sides = old[:cut], old[cut:]
        cluster.part(small, large)
        self.is_parted = True
        for _ in range(random.randint(2, 5)):
            await anyio.sleep(random.choice([0, 0.5, 3, 30]))
            await self.join(*random.choice([(small, large), (small, large), (small, large), (large, small)]))
            if random.random() < 0.3:
                await self.restart(random.choice(small + large))
            await self.all_call()
        cluster.network.heal()
        self.is_parted = False
        await anyio.sleep(30)
        await self.all_call()

    async def join(self, side: list[str], other_side: list[str]) -> None:
        name = f"new-{next(self.numbers)}"
        self.cluster.part([name], other_side)
        self.peers[name] = self.random.sample(side, self.random.randint(1, min(2, len(side))))
        await (await self.cluster.start(name, *self.peers[name])).sync()
        side.append(name)
        self.happened["join"] += 1

    async def restart(self, name: str) -> None:
        await anyio.sleep(5)  # the guarantee demands that the members have caught up with the join
        await self.cluster.stop(name)
        await self.cluster.start(name, *self.peers[name])
        self.happened["restart"] += 1

    async def all_call(self) -> None:
        for call in (self.update, self.read):
            async with anyio.create_task_group() as callers:
                for name in self.cluster.nodes:
                    callers.start_soon(self.attempt, call, name)

    async def attempt(self, call, name: str) -> None:
        try:
            await call(self.cluster.nodes[name].replicator)
        except QuorumTimeoutError:
            side, other_side = self.sides if name in self.sides[0] else self.sides[::-1]
            self.happened["timeout"] += 1
            self.happened["timeout of a side with most members"] += len(side) > len(other_side)
            if not self.is_parted:
                self.broken.add("a call has failed after the partition")
        else:
            self.happened["call in a partition"] += self.is_parted

    async def update(self, keys) -> None:
        token = next(self.numbers)
        await keys.update("tokens", GSet, lambda tokens: tokens.add(token), replicas="majority")
        self.returned.add(token)

    async def read(self, keys) -> None:
        if self.returned - set(await keys.get("tokens", GSet, "majority")):
            self.broken.add(STALE)


def tell(seed: int) -> PartitionStory:
    story = PartitionStory(seed)
    in_virtual_time(story.tell)()
    return story
