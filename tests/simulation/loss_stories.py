"""Random stories in which no acknowledged write may disappear; `acknowledged.py` is their model.

`LossStory` has what all of them share: writes and reads at quorums, cuts, restarts and restores. Each subclass adds one
kind of danger. After each episode the cluster heals. It must then be ready, show every safe write, and accept new ones.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack
from dataclasses import replace
from itertools import count

import anyio

from calliope import CalliopeError
from calliope.stores.memory import MemoryStore
from calliope.stores.versioned import replica_of
from crdts import Crdt, CrdtError
from replication import Node, VersionToken
from replication.core.agreement import Replicas
from replication.transports.memory import MemoryNetwork
from tests.simulation.acknowledged import Acknowledged, Promise, majority_of
from tests.simulation.node_stories import KEYS, NAMES, Machine, Story, copy_of

REFUSALS = (CalliopeError, CrdtError)
QUORUMS = (1, 2, "majority", "majority", "all")

Step = Callable[[Machine, str], Awaitable[object]]


def holds(machine: Machine, version: VersionToken) -> bool:
    return machine.store.vector[version.log_id] >= version.number


def is_empty(machine: Machine) -> bool:
    """Return whether a disk holds nothing that another replica has written."""
    return all(replica_of(log_id) == machine.replica_id for log_id in machine.store.vector)


class LossStory(Story):
    """What happens to a cluster, as a seed decides.

    Attributes:
        happened: how often each kind of event has occurred.
        is_steady: whether the members are those of the last healing. Only then must two majorities overlap.
    """

    EXPECTED = ("write at 1", "write at majority", "write at all", "refused write", "stop", "reboot", "restored")
    """What must occur in a few stories, so that their checks mean something."""

    episodes, steps = 3, 12

    def __init__(self, seed: int) -> None:
        super().__init__(seed, collects_eagerly=False)
        self.settings = replace(self.settings, batch_bytes=self.random.choice([500, 100_000]))
        self.limits = {"log_kept_bytes": 0}  # so that a replica that is behind needs a snapshot
        self.kinds = {key: KEYS[key] for key in self.keys}
        self.model = Acknowledged()
        self.happened = Counter[str]()
        self.is_steady = False
        self.serials = count(2)
        self.exits = ExitStack()

    def weights(self) -> dict[Step, float]:
        ordinary = {self.add: 6, self.delete: 1, self.read: 3, self.wait: 3, self.cut: 2, self.heal: 2}
        return ordinary | {self.stop: 1, self.reboot: 1, self.back_up: 1, self.restore: 1}

    async def tell(self) -> None:
        weights = self.weights()
        with self.exits:
            async with MemoryNetwork() as self.network, anyio.create_task_group() as self.tasks:
                await self.found()
                await self.recover()
                for _ in range(self.episodes):
                    await self.begin_episode()
                    for step in self.random.choices(list(weights), list(weights.values()), k=self.steps):
                        await self.take(step, self.random.choice(self.machines))
                    await self.recover()
                await self.end()
                for machine in self.machines:
                    await machine.stop()

    async def take(self, step: Step, machine: Machine, key: str = "") -> None:
        key = key or self.random.choice(self.keys)
        self.note(step.__name__, machine, key)
        await machine.start()
        await step(machine, key)

    def note(self, event: str, machine: Machine | None = None, detail: object = "") -> None:
        self.happened[event] += 1
        self.told.append(f"{anyio.current_time():.2f} {machine.replica_id if machine else '-'}: {event} {detail}")

    def at(self, machine: Machine) -> Node:
        """Return the node of a machine, for a call."""
        return machine.node

    def others(self, machine: Machine) -> list[Machine]:
        """Return the other machines in a random order."""
        return self.random.sample([other for other in self.machines if other is not machine], len(self.machines) - 1)

    # The course of a story.

    async def found(self, size: int = 3) -> None:
        for name in NAMES[:size]:
            self.new_machine([other for other in NAMES[:size] if other != name])

    async def begin_episode(self) -> None:
        for machine in self.random.sample(self.machines, 2):
            await self.take(self.back_up, machine)
            await machine.start()

    async def end(self) -> None:
        pass

    def new_machine(self, peers: Iterable[str]) -> Machine:
        """Add a machine with an empty disk and a new replica id, at the first address that is free."""
        name = next(name for name in NAMES if all(machine.name != name for machine in self.machines))
        machine = Machine(name, self, MemoryStore())
        machine.peers, machine.backups, self.is_steady = tuple(peers), [], False
        if self.happened["healed"]:
            machine.replica_id = f"{name}-{next(self.serials)}"
        self.machines.append(machine)
        return machine

    async def recover(self) -> None:
        """Heal the cluster, and check it."""
        self.note("healing")
        await self.converge()
        for machine in self.machines:
            reason = await self.at(machine).why_not_ready()
            assert not reason, f"{machine.replica_id} is not ready in a healed cluster: {reason}"
        await self.check()
        self.model.spread(len(self.machines))
        for machine in self.machines:
            promise = await self.add(machine, self.keys[0], "all")
            assert promise.is_safe(), f"{machine.replica_id} refuses a write in a healed cluster"
        self.is_steady = True
        self.note("healed")

    async def converge(self) -> None:
        try:
            await super().converge()
        except TimeoutError:
            reasons = {machine.replica_id: await self.at(machine).why_not_ready() for machine in self.machines}
            raise AssertionError(f"the replicas do not become equal; why they are not ready: {reasons}") from None

    async def check(self) -> None:
        for key in self.keys:
            values = {}
            for machine in self.readers_of(key):
                values[machine.replica_id] = shown = await self.tokens_at(machine, key, "majority")
                self.model.check(f"after healing, {machine.replica_id}", key, shown, Promise.is_safe)
            assert len(set(map(frozenset, values.values()))) <= 1, f"the values of {key!r} differ: {values}"

    def readers_of(self, _key: str) -> list[Machine]:
        """Return the machines that must be able to read a key."""
        return self.machines

    # Writing and reading.

    async def add(self, machine: Machine, key: str, replicas: Replicas | None = None) -> Promise:
        promise, token = self.model.begin(key), next(self.tokens)

        def add(value: Crdt) -> None:
            promise.added.add(token)
            self.kinds[key].add(value, token)

        return await self.update(machine, promise, add, replicas)

    async def delete(self, machine: Machine, key: str) -> None:
        promise = self.model.begin(key)

        def clear(value: Crdt) -> None:
            promise.removed |= self.kinds[key].tokens(value.value)
            value.clear()

        await self.update(machine, promise, clear)

    async def update(
        self, machine: Machine, promise: Promise, change: Callable[[Crdt], None], replicas: Replicas | None = None
    ) -> Promise:
        async def write(replicas: Replicas) -> None:
            crdt_type = self.type_at(machine, promise.key)
            await self.at(machine).replicator.update(promise.key, crdt_type, change, replicas=replicas, timeout=3)

        return await self.promised(machine, promise, write, replicas)

    async def promised(
        self,
        machine: Machine,
        promise: Promise,
        write: Callable[[Replicas], Awaitable[object]],
        replicas: Replicas | None = None,
    ) -> Promise:
        """Try a write, and note in the model how many copies its acknowledgement stands for."""
        replicas, before = replicas or self.random.choice(QUORUMS), await self.members_at(machine)
        try:
            await write(replicas)
        except REFUSALS as error:
            self.note("refused write", machine, f"{promise} {type(error).__name__}")
        else:
            known = min(len(before), len(await self.members_at(machine)))
            promise.copies = {"majority": majority_of(known), "all": known}.get(replicas, replicas)
            self.note(f"write at {replicas}", machine, promise)
        return promise

    async def members_at(self, machine: Machine) -> set[str]:
        return {member.replica_id for member in await self.at(machine).members() if member.state != "removed"}

    def type_at(self, _machine: Machine, key: str) -> type[Crdt]:
        return self.kinds[key].crdt_type

    async def tokens_at(self, machine: Machine, key: str, replicas: Replicas = 1) -> set[int]:
        value = await self.at(machine).replicator.get(key, self.type_at(machine, key), replicas, timeout=3)
        return self.kinds[key].tokens(value.value)

    async def read(self, machine: Machine, key: str) -> None:
        """Read at a majority."""
        members = len(self.machines)
        is_checked = self.is_steady and await self.knows_its_cluster(machine)
        try:
            shown = await self.tokens_at(machine, key, "majority")
        except REFUSALS as error:
            self.note("refused read", machine, type(error).__name__)
            return
        reader = f"a majority read on {machine.replica_id}"
        if is_checked and self.model.check(reader, key, shown, lambda each: each.reaches_each_majority(members)):
            self.note("checked read", machine, sorted(shown))

    async def knows_its_cluster(self, machine: Machine) -> bool:
        """Return whether a replica can know the size of its cluster. A backup may be older than some members."""
        return max(len(machine.peers) + 1, len(await self.members_at(machine))) >= len(self.machines)

    # Faults.

    async def cut(self, machine: Machine, _key: str) -> None:
        """Cut a machine off, or only one of its links."""
        self.separate([machine], self.others(machine)[: self.random.choice([1, None, None])])

    def separate(self, some: list[Machine], others: list[Machine]) -> None:
        self.note("separated", None, f"{[each.name for each in some]} from {[each.name for each in others]}")
        for one in some:
            for other in others:
                self.network.cut(one.name, other.name)

    async def reconnect(self) -> None:
        """Repair the network and start all machines, and give them time to meet."""
        self.note("reconnecting")
        self.network.heal()
        for machine in self.machines:
            await machine.start()
        await anyio.sleep(6)

    async def restore(self, machine: Machine, _key: str) -> None:
        if machine.backups:
            await machine.stop()
            index = self.random.randrange(len(machine.backups))
            machine.store = machine.backups[index]
            self.model.lose_a_disk(is_empty=False)
            self.note("restored", machine, f"backup {index}")

    async def wipe(self, machine: Machine, _key: str) -> None:
        """Give a replica an empty disk. It keeps its id."""
        await machine.stop()
        if all(other.store.floor for other in self.others(machine)):
            self.note("needs a snapshot", machine)
        machine.store, machine.mark = copy_of(MemoryStore()), None
        self.model.lose_a_disk(is_empty=True)
        if sum(map(is_empty, self.machines)) > len(self.machines) - majority_of(len(self.machines)):
            self.model.lose_too_many()


class DiskStory(LossStory):
    """Replicas lose their disks, and return empty under their old ids."""

    EXPECTED = (*LossStory.EXPECTED, "checked read", "refused read", "read beside an empty disk", "needs a snapshot")

    def weights(self) -> dict[Step, float]:
        return super().weights() | {self.wipe: 1, self.lose_a_copy: 2}

    async def found(self) -> None:
        await super().found(self.random.choice([3, 3, 3, 4, 5]))

    async def lose_a_copy(self, machine: Machine, key: str) -> None:
        """Write at the smallest majority, wipe one of its disks, and read where the other copies are out of reach."""
        others, enough = self.others(machine), majority_of(len(self.machines)) - 1
        holders, behind = others[:enough], others[enough:]
        await self.reconnect()
        self.separate([machine, *holders], behind)
        promise = await self.add(self.random.choice([machine, *holders]), key, "majority")
        await self.take(self.wipe, machine)
        await self.take(self.heal, holders[0])
        self.separate(holders, [machine, *behind])
        for step in self.random.choices([self.wait, self.wait, self.stop, self.reboot], k=self.random.randrange(3)):
            await self.take(step, machine)  # a restart must not make it forget that it is behind
        for reader in self.random.sample([machine, behind[0]], 2):
            await machine.start()
            await self.take(self.read, reader, key)
        if promise.reaches_each_majority(len(self.machines)):
            self.note("read beside an empty disk")
