"""Random stories of crowds at a quorum, on whole nodes that form a star, a chain, a tree or a mesh.

Callers arrive in bursts at any node. Each has its own timeout, and some are cancelled. Every result is judged at the
moment at which its call returns, by the journals of all nodes.
"""

from collections import Counter
from math import inf

import anyio
import pytest

from calliope.stores.memory import MemoryStore
from crdts import GSet, VersionVector
from replication import QuorumTimeoutError, Settings
from replication.core.quorums.quorum import required
from replication.keys.writes.fetching import FETCH_SHARE
from replication.transports.memory import MemoryConnection, MemoryNetwork
from tests.simulation.node_stories import NAMES, Machine, Story, VirtualLoop

SHAPES = {
    "star": lambda place: NAMES[: min(place, 1)],
    "chain": lambda place: NAMES[max(place - 1, 0) : place],
    "tree": lambda place: [NAMES[(place - 1) // 2]] if place else [],
    "mesh": lambda place: NAMES[:place],
}
"""For the place of a node among the names, the peers that it dials."""

ROUND_SECONDS = 4.0
DELAY_SECONDS_MAX = 0.01

PROMPT_SECONDS = ROUND_SECONDS / 8
"""On a healthy network, every call ends within this time. One that waits for gossip rarely does."""

LATENESS_SECONDS_MAX = 0.05
BURSTS = 25


class CrowdStory(Story):
    """First the network is healthy. Then links are cut, and callers lose their patience.

    Attributes:
        agreed: the tokens whose updates at a majority have returned.
        happened: how many calls have ended in each way.
    """

    def __init__(self, seed: int) -> None:
        super().__init__(seed, collects_eagerly=False)
        self.shape = list(SHAPES)[seed % len(SHAPES)]
        self.settings = Settings(gossip_interval_seconds=ROUND_SECONDS, suspect_after_seconds=40, dead_after_seconds=90)
        self.agreed: set[int] = set()
        self.happened = Counter[str]()

    def prepare(self, patch: pytest.MonkeyPatch, loop: VirtualLoop) -> None:
        async def send_late(connection: MemoryConnection, message: bytes) -> None:
            await anyio.sleep(self.random.uniform(0, DELAY_SECONDS_MAX))
            await send(connection, message)

        super().prepare(patch, loop)
        send = MemoryConnection.send
        patch.setattr(MemoryConnection, "send", send_late)

    async def tell(self) -> None:
        async with MemoryNetwork() as self.network, anyio.create_task_group() as self.tasks:
            for place, name in enumerate(NAMES):
                self.machines.append(machine := Machine(name, self, MemoryStore()))
                machine.peers = SHAPES[self.shape](place)
                await machine.start()
            await anyio.sleep(6 * ROUND_SECONDS)  # until all nodes know each other
            await self.crowds(is_healthy=True)
            await self.crowds(is_healthy=False)
            await self.converge()
            for machine in self.machines:
                assert (await machine.node.replicator.get("set", GSet)).value >= self.agreed
                assert not machine.node._engine.agreement._waits
                await machine.stop()
        assert self.refusals == self.quarantined == 0

    async def crowds(self, *, is_healthy: bool) -> None:
        random = self.random
        async with anyio.create_task_group() as callers:
            for _ in range(BURSTS):
                machine, call = random.choice(self.machines), random.choice([self.update, self.read, self.hold])
                self.told.append(f"{anyio.current_time():.3f} {machine.name} {call.__name__}")
                for _ in range(random.choice([1, 2, 8])):
                    if is_healthy:
                        callers.start_soon(call, machine, PROMPT_SECONDS)
                    else:
                        callers.start_soon(self.impatiently, call, machine)
                await anyio.sleep(random.choice([0, DELAY_SECONDS_MAX, 0.1]))
                if not is_healthy and random.random() < 0.3:
                    self.network.heal()
                    await self.cut(random.choice(self.machines), "")

    async def impatiently(self, call, machine: Machine) -> None:
        timeout, patience = self.random.choice([0.005, 0.3, 3, 20]), self.random.choice([0.002, 0.2, inf, inf])
        began = anyio.current_time()
        with anyio.move_on_after(min(patience, timeout + 2 * LATENESS_SECONDS_MAX)) as scope:  # or a kept one stays
            try:
                await call(machine, timeout)
            except QuorumTimeoutError as error:
                # If only its fetch has timed out, an update raises as soon as it is confirmed.
                share = FETCH_SHARE if "may have lacked earlier updates" in str(error) else 1
                assert anyio.current_time() - began >= share * timeout, "a caller got the timeout of another one"
                self.happened["timed out"] += 1
        self.happened["cancelled"] += scope.cancelled_caught
        assert anyio.current_time() - began < min(timeout, patience) + LATENESS_SECONDS_MAX, "a caller was kept"

    async def update(self, machine: Machine, timeout: float) -> None:
        token, replicas = next(self.tokens), self.random.choice(["majority", "majority", "all"])
        version = await machine.node.replicator.update(
            "set", GSet, lambda tokens: tokens.add(token), replicas=replicas, timeout=timeout
        )
        self.check_held(VersionVector({version.log_id: version.number}), replicas)
        self.agreed.add(token)
        self.happened["updated"] += 1

    async def read(self, machine: Machine, timeout: float) -> None:
        agreed = set(self.agreed)
        shown = await machine.node.replicator.get("set", GSet, replicas="majority", timeout=timeout)
        assert shown.value >= agreed, "a read at a majority is stale"
        self.happened["read"] += 1

    async def hold(self, machine: Machine, timeout: float) -> None:
        vector, replicas = machine.store.vector, self.random.choice([2, "majority", "all"])
        await machine.node.wait_until_held(replicas, timeout)
        self.check_held(vector, replicas)
        self.happened["held"] += 1

    def check_held(self, vector: VersionVector, replicas) -> None:
        for log_id, number in vector.items():
            holders = [machine for machine in self.machines if machine.store.vector[log_id] >= number]
            assert len(holders) >= required(replicas, len(self.machines)), "too few replicas hold an entry"
