"""Random stories in which members leave, join, are removed, and return under new ids; see `loss_stories.py`."""

from dataclasses import dataclass, replace
from typing import Annotated

import anyio

from calliope.personal import Personal
from calliope.personal.key_file import KeyFile
from replication import HandoverError
from replication.core.agreement import Replicas
from tests.simulation.acknowledged import Promise, majority_of
from tests.simulation.loss_stories import REFUSALS, LossStory, Step
from tests.simulation.node_stories import NAMES, Machine

REMOVAL_SECONDS = 12
MEETING_SECONDS = 20
"""After this time, the replicas of a healed network have dialled each other."""


class MemberStory(LossStory):
    """A story whose operator lets each removed replica return with its journal and a new id, as the manual says."""

    async def converge(self) -> None:
        self.network.heal()
        for machine in self.machines:
            await machine.start()
        if self.happened["healed"]:
            await anyio.sleep(MEETING_SECONDS)
            await self.check_sides()
            await self.reunite()
        await super().converge()
        for machine in self.machines:
            machine.backups = []  # they belong to other ids, and other members

    async def check_sides(self) -> None:
        """Check that the replicas that say they are ready are one cluster."""
        ready = [machine for machine in self.machines if not await self.at(machine).why_not_ready()]
        key = self.keys[0]
        for machine in ready:
            await self.add(machine, key, 1)
        await anyio.sleep(3)
        still_ready = [machine for machine in ready if not await self.at(machine).why_not_ready()]
        values = {machine.replica_id: await self.tokens_at(machine, key) for machine in still_ready}
        assert len(set(map(frozenset, values.values()))) <= 1, f"several sides are ready, with the values {values}"

    async def reunite(self) -> None:
        """Keep the largest side, and let all other replicas join it under new ids."""
        known = {machine: await self.members_at(machine) for machine in self.machines}
        sides = [
            [other for other in known if {machine.replica_id, other.replica_id} <= known[machine] & known[other]]
            for machine in known
        ]
        kept = max(sides, key=len)
        returning = [machine for machine in self.machines if machine not in kept]
        for machine in returning:
            await machine.stop()
        for machine in returning:
            machine.replica_id, machine.mark = f"{machine.name}-{next(self.serials)}", None
            machine.peers = tuple(other.name for other in self.others(machine))
            self.note("returned under a new id", machine)
            await machine.start()
        if returning:
            await anyio.sleep(MEETING_SECONDS)
        for machine in kept:
            lost = {each.replica_id for each in kept} - await self.members_at(machine)
            assert not lost, f"returning replicas have removed {sorted(lost)} on {machine.replica_id}"
        for machine in self.machines:  # ids whose machines have gone
            for gone in sorted(await self.members_at(machine) - {each.replica_id for each in self.machines}):
                await self.at(machine).remove(gone)

    async def join(self, machine: Machine, _key: str) -> Machine | None:
        if len(self.machines) == len(NAMES):
            return None
        newcomer = self.new_machine([machine.name])
        self.note("joined", newcomer)
        return newcomer

    async def leave(self, machine: Machine, _key: str) -> bool:
        """Leave, and destroy the disk if that succeeds."""
        self.is_steady = False
        try:
            await self.at(machine).leave(timeout=8)
        except HandoverError as error:
            self.note("refused leave", machine, error)
            await machine.stop()
            return False
        self.note("left", machine)
        await machine.stop(cleanly=True)
        self.machines.remove(machine)
        self.model.hand_over()
        for other in self.machines:  # an address that never answers would count for quorums
            if machine.name in other.peers:
                other.peers = tuple(each.name for each in self.others(other))
                if other.node is not None:
                    other.node.remove_peer(machine.name)
                    for address in sorted(set(other.peers).difference(other.node.peer_addresses)):
                        other.node.add_peer(address)
        return True


@dataclass
class Enrolled:
    person_id: str
    email: Annotated[str, Personal("person_id")]


class LeavingStory(MemberStory):
    """Replicas leave, and their disks are destroyed. Only some have keys of personal data."""

    EXPECTED = (*LossStory.EXPECTED, "left", "left with keys", "refused leave", "joined", "read personal data")

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.people: list[Promise] = []

    def weights(self) -> dict[Step, float]:
        return super().weights() | {self.enrol: 5, self.leave: 4, self.join: 2}

    def new_machine(self, peers: list[str], *, has_keys: bool = False) -> Machine:
        machine = super().new_machine(peers)
        if has_keys or len(self.machines) == 1 or self.random.random() < 0.4:
            machine.key_store = self.exits.enter_context(KeyFile(":memory:"))
            self.note("has keys", machine)
        return machine

    def with_keys(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.key_store]

    def stream_at(self, machine: Machine, person: Promise):
        return self.at(machine).journal.replicated_event_stream(
            person.key, Enrolled, replica_id=machine.replica_id, follows="observed"
        )

    async def enrol(self, _machine: Machine, _key: str) -> None:
        async def persist(replicas: Replicas) -> None:
            await self.stream_at(machine, person).persist(Enrolled(person.key, f"{person.key}@example.org"))
            if replicas != 1:
                await self.at(machine).wait_until_held(replicas, timeout=3)

        if self.with_keys():
            machine, person = self.random.choice(self.with_keys()), self.model.begin(f"person-{next(self.tokens)}")
            await machine.start()
            self.people.append(await self.promised(machine, person, persist))

    async def leave(self, machine: Machine, key: str) -> None:
        if len(self.machines) == 2:
            await self.join(machine, key)
        if await super().leave(machine, key) and machine.key_store and self.people:
            self.note("left with keys", machine)

    async def converge(self) -> None:
        if not self.with_keys():  # one has left, so an address is free
            self.new_machine([self.machines[0].name], has_keys=True)
        await super().converge()

    async def check(self) -> None:
        await super().check()
        for machine in self.with_keys():
            for person in filter(Promise.is_safe, self.people):
                try:
                    with anyio.fail_after(30):
                        found = [each.email for each in await self.stream_at(machine, person).query().run_collect()]
                except (*REFUSALS, TimeoutError) as error:
                    found = type(error).__name__
                assert found == [f"{person.key}@example.org"], f"{machine.replica_id} cannot read {person.key}: {found}"
                self.happened["read personal data"] += 1


class RemovalStory(MemberStory):
    """Each episode is a partition. Silent members are removed, and replacements join on either side."""

    EXPECTED = (*LossStory.EXPECTED, "removed for silence", "outnumbered", "removed by hand", "returned under a new id")

    episodes = 2

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.settings = replace(self.settings, remove_silent_after_seconds=REMOVAL_SECONDS)
        self.sides: list[list[Machine]] = []
        self.founders: list[Machine] = []
        self.removes_by_hand = False

    async def check_sides(self) -> None:
        """Check the sides, unless they cannot meet: a founder was their only bridge, and says that it was removed.

        A founder that has removed the other side reports a split instead, unless a restore has undone its removals.
        """
        bridges = [each for each in self.founders[:1] if self.removes_by_hand and each in self.machines]
        if not (bridges and "was removed" in await self.at(bridges[0]).why_not_ready()):
            await super().check_sides()

    def weights(self) -> dict[Step, float]:
        weights = super().weights() | {self.join: 4, self.outwait: 3, self.give_up: 2}
        return {step: weight for step, weight in weights.items() if step not in (self.cut, self.heal)}

    async def begin_episode(self) -> None:
        while len(self.machines) > 3:
            assert await self.leave(self.random.choice(self.machines), ""), "a member cannot leave a healed cluster"
        await self.recover()
        await super().begin_episode()
        await anyio.sleep(3)
        self.founders = self.random.sample(self.machines, 3)
        self.sides, self.is_steady = [self.founders[:1], self.founders[1:]], False
        self.removes_by_hand = self.random.random() < 0.4
        self.separate(*self.sides)

    async def join(self, _machine: Machine, key: str) -> None:
        near, far = self.sides if self.random.random() < 0.8 else self.sides[::-1]
        if newcomer := await super().join(self.random.choice(near), key):
            near.append(newcomer)
            self.separate([newcomer], far)
            await newcomer.start()

    async def outwait(self, *_: object) -> None:
        for machine in self.machines:
            await machine.start()
        await anyio.sleep(2 * REMOVAL_SECONDS)
        if self.removes_by_hand:
            return
        (alone, *replacements), (one, *_) = self.sides
        if alone.replica_id not in await self.members_at(one):
            self.note("removed for silence", alone)
        if 1 + len(replacements) >= majority_of(len(self.founders) + len(replacements)):
            self.note("outnumbered")
        removed = {each.replica_id for each in self.founders[1:]} - await self.members_at(alone)
        assert not removed, f"{alone.replica_id} was one of three, but has removed {sorted(removed)}"

    async def give_up(self, *_: object) -> None:
        """Let an operator on each side remove the other side, so that quorums work again."""
        for near, far in (self.sides, self.sides[::-1]) if self.removes_by_hand else ():
            await (machine := near[0]).start()
            for other in far:
                if {machine.replica_id, other.replica_id} <= await self.members_at(machine):
                    await self.at(machine).remove(other.replica_id)
                    self.note("removed by hand", machine, other.replica_id)
