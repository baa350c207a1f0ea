"""Random stories in which logs are compacted without some members, which return by snapshots; see `loss_stories.py`."""

from dataclasses import dataclass
from itertools import combinations

import anyio
import pytest

from crdts import GCounter, LWWRegister, VersionVector
from replication.core.agreement import Replicas
from replication.keys import log_stretches
from tests.simulation.acknowledged import Promise
from tests.simulation.loss_stories import LossStory, Step
from tests.simulation.node_stories import NAMES, Machine, VirtualLoop

EDIT_BYTES = 2_000
EDITS = 12


@dataclass(frozen=True)
class Sold:
    token: int


async def log_bytes(machine: Machine) -> int:
    page = await machine.store.read_log(have=VersionVector(), after=0, bytes_max=2**30)
    return sum(len(entry.body) for entry in page.entries if entry.kind == "operations")


async def state_bytes(machine: Machine) -> int:
    return sum(len(state.key) + len(state.body) for state in await machine.store.states(limit=1_000))


def needs_snapshot(machine: Machine, source: Machine) -> bool:
    return not machine.store.vector.descends(source.store.floor)


class CompactingStory(LossStory):
    """A few edits make a log larger than a snapshot. The same log has replicated events, and changes with ids."""

    episodes, steps = 2, 8

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.counted: dict[str, Promise] = {}

    def prepare(self, patch: pytest.MonkeyPatch, loop: VirtualLoop) -> None:
        super().prepare(patch, loop)
        patch.setattr(log_stretches, "STRETCH_BYTES", 200)

    async def work(self, machine: Machine, key: str) -> None:
        for step in self.random.sample([self.add, self.delete, self.sell, self.count], 3):
            await step(machine, key)
        for _ in range(EDITS):
            await self.at(machine).replicator.update("plan", LWWRegister, lambda plan: plan.assign(bytes(EDIT_BYTES)))

    def sales_at(self, machine: Machine):
        journal = self.at(machine).journal
        return journal.replicated_event_stream("sales", Sold, replica_id=machine.replica_id, follows="journal")

    async def sell(self, machine: Machine, _key: str) -> None:
        async def persist(replicas: Replicas) -> None:
            promise.added.add(token := next(self.tokens))
            await self.sales_at(machine).persist(Sold(token))
            await self.at(machine).wait_until_held(replicas, timeout=3)

        promise = self.model.begin("sales")
        await self.promised(machine, promise, persist)

    async def count(self, machine: Machine, _key: str) -> None:
        key = f"once {next(self.tokens)}"
        self.counted[key] = await self.promised(machine, self.model.begin(key), lambda _: self._count(machine, key), 1)

    async def _count(self, machine: Machine, key: str) -> None:
        await self.at(machine).replicator.update(key, GCounter, GCounter.increment, request_id="first")

    async def check(self) -> None:
        await super().check()
        for machine in self.machines:
            node = self.at(machine)
            sold = [sale.token async for sale in self.sales_at(machine).query()]
            assert len(sold) == len(set(sold))
            self.model.check(f"after healing, {machine.replica_id}", "sales", set(sold), Promise.is_safe)
            for key in [key for key, promise in self.counted.items() if promise.is_safe()]:
                assert (await node.replicator.get(key, GCounter)).value == 1
                await self._count(machine, key)
                assert (await node.replicator.get(key, GCounter)).value == 1, "a repetition has counted"
            assert not node.forks
            assert not await node.unsynced()

    async def recover(self) -> None:
        await super().recover()  # it writes; a run without a new operation compacts nothing
        await anyio.sleep(4)
        await self.check_logs(self.machines)

    async def check_logs(self, machines: list[Machine]) -> None:
        for machine in machines:
            kept, needed = await log_bytes(machine), await state_bytes(machine)
            assert kept <= needed + 2 * EDIT_BYTES, f"{machine.replica_id} keeps {kept} bytes of log for {needed}"


class AbsenceStory(CompactingStory):
    """Some members are cut off for long, and both sides work. Sometimes a replica is restored before they meet."""

    EXPECTED = ("write at 1", "returns by a snapshot", "both need a snapshot", "restored after a compaction")

    def weights(self) -> dict[Step, float]:
        return super().weights() | {self.work: 3, self.sell: 2}

    async def found(self) -> None:
        await super().found(4)

    def sides(self) -> tuple[list[Machine], list[Machine]]:
        machines, size = self.random.sample(self.machines, 4), self.random.choice([2, 3])
        return machines[:size], machines[size:]

    async def begin_episode(self) -> None:
        present, absent = self.sides()
        await self.take(self.back_up, present[0])
        await self.reconnect()
        self.separate(present, absent)
        for machine in (self.random.choice(present), absent[0], self.random.choice(present)):
            await self.take(self.work, machine)
        await anyio.sleep(8)
        await self.check_logs(present)
        assert needs_snapshot(absent[0], present[0])
        self.note("both need a snapshot" if needs_snapshot(present[0], absent[0]) else "returns by a snapshot")
        if not self.at(absent[0]).peers:
            unsynced = await self.at(absent[0]).unsynced()
            assert (unsynced.is_complete, "plan" in unsynced.keys) == (True, True)
        if self.random.random() < 0.5:
            await self.take(self.restore, present[0])
            self.note("restored after a compaction")


class SpaceStory(AbsenceStory):
    """The same with a hub, whose devices never meet. It is the hub that is restored."""

    EXPECTED = ("write at 1", "returns by a snapshot", "restored after a compaction")

    async def found(self) -> None:
        self.new_machine([]).is_hub = True
        for _ in range(3):
            self.new_machine(NAMES[:1])
        heal = self.network.heal

        def heal_links_to_hub() -> None:
            heal()
            for pair in combinations(NAMES[1:], 2):
                self.network.cut(*pair)

        self.network.heal = heal_links_to_hub

    def sides(self) -> tuple[list[Machine], list[Machine]]:
        hub, size = self.machines[0], self.random.randrange(3)
        devices = self.others(hub)
        return [hub, *devices[:size]], devices[size:]

    async def reconnect(self) -> None:
        await super().reconnect()
        await anyio.sleep(6)  # only the devices dial


class SitesStory(CompactingStory):
    """Two sites remove each other and work apart. Then one of them, or both, join under new ids."""

    EXPECTED = ("write at 1", "one site renamed", "both sites renamed")

    steps = 3

    def weights(self) -> dict[Step, float]:
        return {self.add: 2, self.delete: 1, self.wait: 2, self.stop: 1}

    async def found(self) -> None:
        await super().found(self.random.choice([2, 3, 4]))

    async def begin_episode(self) -> None:
        sites, self.is_steady = (self.machines[::2], self.machines[1::2]), False
        self.separate(*sites)
        for near, far in (sites, sites[::-1]):
            for other in far:
                await self.at(near[0]).remove(other.replica_id)
            await self.take(self.work, self.random.choice(near))
        await anyio.sleep(8)
        for machine in self.machines:  # an address that does not answer holds the stable version back
            await machine.node._engine.save_checksums()
            await machine.store.forget_operations(through=machine.store.checkpoint)
        assert needs_snapshot(*self.machines[:2])
        assert needs_snapshot(*self.machines[1::-1])
        renamed = self.random.choice([self.machines, self.random.choice(sites)])
        self.note("both sites renamed" if renamed is self.machines else "one site renamed")
        for machine in renamed:
            await machine.stop()
            machine.replica_id, machine.mark = f"{machine.name}-{next(self.serials)}", None
        self.network.heal()

    async def converge(self) -> None:
        await super().converge()
        for machine in self.machines:
            while gone := await self.members_at(machine) - {each.replica_id for each in self.machines}:
                await self.at(machine).remove(min(gone))
        await anyio.sleep(3)
