"""Replicators that forget deleted keys, and the steps that let them."""

from contextlib import asynccontextmanager

import anyio

from crdts import ORSet
from replication.engine.persist_lane import PersistLane
from replication.keys.writes.tidying import ROUND_SECONDS, TURN_ROUNDS
from tests.property.forgetting_stories import Replica
from tests.unit.replication.keys.replicators import EVERYTHING, new_store, running


class Cluster:
    """The members that a replica knows, by their stores."""

    def __init__(self, *stores):
        self.stores = stores
        self.snapshot_cut = None

    @property
    def forgettable(self):
        held = self.stores[0].vector
        for store in self.stores[1:]:
            held = held.meet(store.vector)
        return held


@asynccontextmanager
async def replica(store=None, *members, log_id="a~01"):
    store = store or await new_store(log_id)
    cluster = Cluster(store, *members)
    async with running(store, forgetting=cluster) as started:
        started.cluster = cluster
        yield started


async def rest(a, rounds=TURN_ROUNDS + 2):
    """Let a replica do what is due, and store the result."""
    await a.replicator.checkpoint()
    await a.clock.advance(ROUND_SECONDS * rounds)
    await a.replicator.checkpoint()


async def stored(a):
    return [state.key for state in await a.store.states(limit=100)]


@asynccontextmanager
async def cluster(names):
    with anyio.fail_after(300):
        async with anyio.create_task_group() as tasks:
            replicas = [Replica(name, tasks) for name in names]
            for replica in replicas:
                await replica.start()
            yield replicas
            tasks.cancel_scope.cancel()


async def add(replica, key, x):
    await replica.replicator.update(key, ORSet, lambda s: s.add(x))


async def value(replica, key):
    return set((await replica.replicator.get(key, ORSet)).value)


async def settle(replica):
    for _ in range(3):
        await replica.rest(41)


async def export(replica):
    return replica.store.vector, (await replica.replicator._machinery.export_states("", EVERYTHING)).states


async def take(replica, cut, states):
    lane = PersistLane.__new__(PersistLane)
    lane._machinery = replica.replicator._machinery
    replica.snapshot_cut = cut
    await lane._merge(states)
    await replica.replicator._machinery.install(cut)
    replica.snapshot_cut = None
