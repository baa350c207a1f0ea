"""Random stories of whole nodes in virtual time: the shipped engine and keys, on journals in memory.

Nodes write, delete keys, stop at any moment, lose their marks, and are restored from any backup. New replicas begin
empty, or as clones. Every addition has a token of its own, and a deletion removes the tokens that its replica shows.
So the story knows the final value of each key without any CRDT.
"""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import count
from random import Random
from typing import Any, NamedTuple

import anyio
import pytest

from calliope import Journal, JournalClosedError
from calliope.personal.key_file import KeyFile
from calliope.personal.keyring import keyring_of
from calliope.stores.memory import MemoryStore
from crdts import Crdt, GCounter, LWWMap, ORMap, ORSet, PNCounter, RWSet, Text
from replication import Node, Settings, VersionToken
from replication import node as node_module
from replication.connections.links import Links
from replication.core.quorums.recovery import RECOVERING
from replication.core.replica import ReplicaCore
from replication.keys.machinery import KeyMachinery
from replication.testing.application.replacements import either
from replication.testing.application.store import copy_of
from replication.testing.application.virtual_loop import VirtualLoop
from replication.transports.memory import MemoryNetwork, MemoryTransport

NAMES = ("anna", "ben", "carla", "dora", "emil")

EPISODES = 4
STEPS = 15

CONVERGING_SECONDS_MAX = 600


def bits(number: int) -> set[int]:
    return {token for token in range(number.bit_length()) if number >> token & 1}


class Kind(NamedTuple):
    """How a type holds tokens."""

    crdt_type: type[Crdt]
    add: Callable[[Any, int], object]
    tokens: Callable[[Any], set[int]]


KEYS = {
    "set": Kind(ORSet, ORSet.add, set),
    "permissions": Kind(RWSet, RWSet.add, set),
    "visits": Kind(GCounter, lambda counter, token: counter.increment(1 << token), bits),
    "sessions": Kind(LWWMap, lambda names, token: names.assign(token, "here"), set),
    "note": Kind(
        Text,
        lambda text, token: text.insert(token * 7 % (len(text) + 1), chr(token + 48)),
        lambda text: {ord(character) - 48 for character in text},
    ),
    "cart": Kind(
        ORMap,
        lambda cart, token: cart.update(token % 2, PNCounter, lambda counter: counter.increment(1 << token)),
        lambda cart: bits(sum(cart.values())),
    ),
}


class Write(NamedTuple):
    """An acknowledged write, and the tokens that it has added or removed."""

    version: VersionToken
    key: str
    added: set[int]
    removed: set[int]


async def restored(backup: MemoryStore) -> MemoryStore:
    """Return a backup that knows of its restore, as after `calliope restore`. A plain copy is like a disk image."""
    store = copy_of(backup)
    await store.remember(RECOVERING, b"1")
    return store


class _HubNode(Node):
    """The node of a space. A hub serves no connection without a guard, and this one's guard admits every message."""

    _is_hub = True

    async def _serve(self, connection) -> None:
        async def admitted(message):
            return message

        connection.admitted = admitted
        await super()._serve(connection)


class Machine:
    """A replica, its journal, its mark and its backups. The name is its address."""

    def __init__(self, name: str, story: Story, store: MemoryStore) -> None:
        self.name, self.store, self._story = name, store, story
        self.replica_id, self.peers = name, NAMES[:2]
        self.key_store: KeyFile | None = None
        self.backups = [copy_of(store)]
        self.mark: tuple[str, int] | None = None
        self.node: Node | None = None
        self.is_hub = self.is_killed = False

    async def start(self) -> None:
        if self.node is None:
            self.store, self.is_killed = copy_of(self.store), False
            await self._story.tasks.start(self._run)

    async def stop(self, *, cleanly: bool = False) -> None:
        if self.node is not None:
            self._leave.set() if cleanly else self._scope.cancel()
            await self._has_stopped.wait()

    def kill(self) -> None:
        """End the node at this moment: nothing more reaches its journal. `stop` waits for the end of its tasks."""
        self.is_killed = self.store._closed = True
        self._scope.cancel()

    async def _run(self, task_status) -> None:
        async def opened() -> MemoryStore:
            return self.store

        story, self._leave, self._has_stopped = self._story, anyio.Event(), anyio.Event()
        journal = Journal(opened, keyring=self.key_store and keyring_of(self.key_store, read_only=False))
        transport = story.transport_of(self)
        kind = _HubNode if self.is_hub else Node
        node = kind(journal, transport, replica_id=self.replica_id, peers=self.peers, settings=story.settings)
        with anyio.CancelScope() as self._scope:
            try:
                async with node as self.node:
                    task_status.started()
                    await self._leave.wait()
            except* JournalClosedError:
                if not self.is_killed:  # a killed process would not have got this far
                    raise
        story.refusals += node.refusals
        story.quarantined += node.replicator.quarantined
        self.node, self.mark = None, (self.store.log_id, self.store.vector[self.store.log_id])
        self._has_stopped.set()


class Story:
    """What happens to some machines, as a seed decides."""

    def __init__(self, seed: int, *, collects_eagerly: bool) -> None:
        self.random = random = Random(seed)
        self.collects_eagerly = collects_eagerly
        self.settings = Settings(gossip_interval_seconds=1.0, batch_bytes=random.choice([1, 500, 100_000]))
        if collects_eagerly:
            self.settings = replace(self.settings, garbage_bytes=0)
        self.limits = {"log_kept_bytes": 0} if collects_eagerly else {}
        self.keys = random.sample(sorted(KEYS), random.choice([1, 2]))
        self.machines: list[Machine] = []
        self.writes: list[Write] = []
        self.tokens = count()
        self.told: list[str] = []
        self.refusals = self.quarantined = 0

    def prepare(self, patch: pytest.MonkeyPatch, loop: VirtualLoop) -> None:
        make_repeatable(patch, self, loop)

    def transport_of(self, machine: Machine) -> MemoryTransport:
        """Return the transport of a machine that starts. The task of its node calls this."""
        return self.network.transport(machine.replica_id, address=machine.name)

    async def tell(self) -> None:
        weights = {self.add: 7, self.delete: 3, self.wait: 6, self.cut: 3, self.heal: 1, self.stop: 1, self.reboot: 0.5}
        weights |= {self.back_up: 2, self.restore: self.random.choice([0, 2]), self.join: 0.5, self.compact: 2}
        async with MemoryNetwork() as self.network, anyio.create_task_group() as self.tasks:
            self.machines += [Machine(name, self, MemoryStore()) for name in NAMES[:3]]
            for machine in self.machines:
                await machine.start()
            for _ in range(EPISODES):  # a later deletion would hide a wrong value, so each episode is checked
                for step in self.random.choices(list(weights), list(weights.values()), k=STEPS):
                    machine, key = self.random.choice(self.machines), self.random.choice(self.keys)
                    self.told.append(f"{anyio.current_time():.2f} {machine.name} {step.__name__} {key}")
                    await machine.start()
                    await step(machine, key)
                await self.converge()
                await self.check()
            for machine in self.machines:
                await machine.stop()
        assert self.refusals == self.quarantined == 0

    async def add(self, machine: Machine, key: str) -> None:
        kind, token = KEYS[key], next(self.tokens)
        version = await machine.node.replicator.update(key, kind.crdt_type, lambda value: kind.add(value, token))
        self.writes.append(Write(version, key, {token}, set()))

    async def delete(self, machine: Machine, key: str) -> None:
        kind, seen = KEYS[key], set()

        def clear(value: Crdt) -> None:
            seen.update(kind.tokens(value.value))
            value.clear()

        version = await machine.node.replicator.update(key, kind.crdt_type, clear)
        self.writes.append(Write(version, key, set(), seen))

    async def wait(self, *_: object) -> None:
        await anyio.sleep(self.random.choice([0.0001, 0.001, 1, 4, 7]))

    async def cut(self, machine: Machine, _key: str) -> None:
        for other in NAMES:
            self.network.cut(machine.name, other)

    async def heal(self, *_: object) -> None:
        self.network.heal()

    async def stop(self, machine: Machine, _key: str) -> None:
        await machine.stop(cleanly=self.random.random() < 0.5)

    async def reboot(self, machine: Machine, _key: str) -> None:
        await machine.stop()
        machine.mark = None

    async def back_up(self, machine: Machine, _key: str) -> None:
        await machine.stop()
        machine.backups.append(copy_of(machine.store))

    async def restore(self, machine: Machine, _key: str) -> None:
        await machine.stop()
        machine.store = self.random.choice(machine.backups)

    async def join(self, machine: Machine, _key: str) -> None:
        """Add a replica with a copy of any backup; the first backup is empty."""
        if len(self.machines) < len(NAMES):
            self.machines.append(Machine(NAMES[len(self.machines)], self, self.random.choice(machine.backups)))

    async def compact(self, machine: Machine, _key: str) -> None:
        """Compact the whole log, as if the stable version were far too high."""
        if self.collects_eagerly:
            await machine.node.replicator.checkpoint()
            await machine.store.forget_operations(through=machine.store.checkpoint)

    async def converge(self) -> None:
        """Repair everything, and wait until the replicas hold the same and have written nothing for a while."""
        await self.wait()
        self.network.heal()
        for machine in self.machines:
            await machine.start()
        before = None
        with anyio.fail_after(CONVERGING_SECONDS_MAX):
            while (vectors := {machine.store.vector for machine in self.machines}) != before or len(vectors) > 1:
                before = vectors
                await anyio.sleep(7)

    async def check(self) -> None:
        held = self.machines[0].store.vector
        surviving = [write for write in self.writes if held[write.version.log_id] >= write.version.number]
        replicators = [machine.node.replicator for machine in self.machines]
        for key in self.keys:
            first, *others = [await replicator.get(key, KEYS[key].crdt_type) for replicator in replicators]
            for other in others:
                assert (key, other.value, other.version) == (key, first.value, first.version)
            added = {token for write in surviving if write.key == key for token in write.added}
            removed = {token for write in surviving if write.key == key for token in write.removed}
            assert (key, KEYS[key].tokens(first.value)) == (key, added - removed)
        assert len({tuple(await replicator.keys().run_collect()) for replicator in replicators}) == 1


def tell(seed: int) -> Story:
    """Run the story of a seed. With an odd seed, garbage is collected at every opportunity."""
    return run(Story(seed, collects_eagerly=seed % 2 == 1), seed)


def run(story: Story, seed: int) -> Story:
    """Run a story in virtual time. A failure shows the seed, and what has happened."""
    loop = VirtualLoop()
    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=lambda: loop) as runner:
        story.prepare(patch, loop)
        try:
            runner.run(story.tell())
        except Exception as error:
            error.add_note("\n".join([f"the story of seed {seed}:", *story.told]))
            raise
    return story


def use_virtual_time(patch: pytest.MonkeyPatch) -> None:
    """Give the tasks of a `VirtualLoop` its monotonic clock, and no threads."""

    async def in_this_thread(function, *arguments, **_options):
        return function(*arguments)

    patch.setattr("time.monotonic", either("time.monotonic", VirtualLoop.time))
    patch.setattr("anyio.to_thread.run_sync", in_this_thread)


def make_repeatable(patch: pytest.MonkeyPatch, story: Story, loop: VirtualLoop) -> None:
    """Give nodes the virtual clock, seeded randomness, no threads, and marks, which journals in memory lack."""

    async def begin_log(store: MemoryStore, _mark: object, fresh_log_id: str) -> str:
        machine = next(machine for machine in story.machines if machine.store is store)
        return store.log_id if machine.mark == (store.log_id, store.vector[store.log_id]) else fresh_log_id

    random = Random(story.random.random())
    replicator = partial(KeyMachinery, wall_clock=lambda: int(loop.now * 1e6), **story.limits)
    patch.setattr("os.urandom", random.randbytes)
    patch.setattr("random._urandom", random.randbytes)
    patch.setattr("replication.personal.exchange.uniform", random.uniform)
    use_virtual_time(patch)
    patch.setattr(node_module, "SystemRandom", lambda: random)
    patch.setattr(node_module, "Links", partial(Links, random=random.random))
    patch.setattr(node_module, "KeyMachinery", replicator)
    patch.setattr(node_module, "begin_log", begin_log)
    if story.collects_eagerly:  # replicas must agree even if the stable version is far too high
        for name in ("stable", "tidied", "forgettable"):
            patch.setattr(ReplicaCore, name, ReplicaCore.vector)
