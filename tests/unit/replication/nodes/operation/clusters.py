"""Nodes on a network in memory and in virtual time, which can stop and start again under any replica id."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from functools import wraps
from inspect import Signature, signature
from itertools import product

import anyio
import pytest

from calliope import Journal
from calliope.stores.memory import MemoryStore
from crdts import ORSet
from replication import Node, Settings
from replication.testing.application.wall_clocks import WallClockLoop
from replication.transports.memory import MemoryNetwork
from tests.simulation.node_stories import VirtualLoop, copy_of, use_virtual_time


class Cluster:
    """The running nodes, and the stores of all nodes, by replica id."""

    def __init__(self, network: MemoryNetwork, tasks) -> None:
        self.network = network
        self.settings = Settings(gossip_interval_seconds=1.0)
        self.local: list[str] = []
        self.nodes: dict[str, Node] = {}
        self.stores: dict[str, MemoryStore] = {}
        self._tasks = tasks
        self._stopping: dict[str, tuple[anyio.Event, anyio.Event]] = {}

    async def start(
        self, name: str, *peers: str, journal_of: str = "", keys: bool = False, listens: bool = True
    ) -> Node:
        """Start a node on its last journal, or on a copy of that of a stopped replica. Its key store is new."""
        earlier = self.stores.get(journal_of or name)
        store = self.stores[name] = MemoryStore() if earlier is None else copy_of(earlier)

        async def opened() -> MemoryStore:
            return store

        async def run(task_status) -> None:
            journal = Journal(opened, keyring=Journal.open("memory://", keys="memory://").keyring if keys else None)
            transport = self.network.transport(name, address=name)
            stop, stopped = self._stopping[name] = anyio.Event(), anyio.Event()
            async with Node(
                journal,
                transport,
                replica_id=name,
                peers=peers,
                settings=self.settings,
                listens=listens,
                local=self.local,
            ) as node:
                task_status.started(node)
                await stop.wait()
            stopped.set()

        self.nodes[name] = await self._tasks.start(run)
        return self.nodes[name]

    async def form(self, names, *, keys: bool = False) -> list[Node]:
        """Start nodes that each dial all earlier ones, and wait until all hold a first write."""
        nodes = [await self.start(name, *names[:place], keys=keys) for place, name in enumerate(names)]
        await add(nodes[-1], "first", replicas=len(nodes))
        return nodes

    async def stop(self, *names: str) -> None:
        for name in names:
            stop, stopped = self._stopping.pop(name)
            stop.set()
            await stopped.wait()
            del self.nodes[name]

    def part(self, some, others) -> None:
        for one, other in product(some, others):
            self.network.cut(one, other)


async def add(node: Node, element: str, replicas=1) -> None:
    await node.replicator.update("set", ORSet, lambda value: value.add(element), replicas=replicas, timeout=60)


async def elements(node: Node) -> set[str]:
    return set((await node.replicator.get("set", ORSet)).value)


async def stored_keys(node: Node, prefix: str) -> list[str]:
    """Return the keys that have a stored state, also deleted and hidden ones."""
    await node.replicator.checkpoint()
    return [state.key for state in await node.journal.store.states(prefix=prefix, limit=1_000)]


async def removed(node: Node) -> set[str]:
    return {member.replica_id for member in await node.members() if member.state == "removed"}


def with_virtual_wall_clock(test: Callable[..., Awaitable[None]]):
    """Like `in_virtual_time`, but timestamps and deadlines follow that time too."""
    return in_virtual_time(test, moves_wall_clock=True)


def in_virtual_time(test: Callable[..., Awaitable[None]], *, moves_wall_clock: bool = False):
    """Run a test, and give it a `Cluster` as `cluster`."""

    async def run(arguments) -> None:
        async with MemoryNetwork() as network, anyio.create_task_group() as tasks:
            cluster = Cluster(network, tasks)
            await test(**arguments | {"cluster": cluster})
            await cluster.stop(*list(cluster.nodes))

    @wraps(test)
    def plain(**arguments) -> None:
        loop = WallClockLoop() if moves_wall_clock else VirtualLoop()
        with (
            loop.travelling() if moves_wall_clock else nullcontext(),
            pytest.MonkeyPatch.context() as patch,
            asyncio.Runner(loop_factory=lambda: loop) as runner,
        ):
            use_virtual_time(patch)
            runner.run(run(arguments))

    parameters = [each for each in signature(test).parameters.values() if each.name != "cluster"]
    plain.__signature__ = Signature(parameters)
    del plain.__wrapped__
    return plain
