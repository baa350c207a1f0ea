"""Random stories of whole nodes whose clocks are hours or years wrong, and jump, while keys expire.

Each session is a key of its own. If its writer's clock was right, then every replica with a right clock that holds the
session shows it exactly until its time. No two wrong clocks agree.
"""

import asyncio
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from random import Random

import anyio
import pytest

from calliope.stores.memory import MemoryStore
from crdts import ORSet
from replication import Settings, UnconfirmedExpiryError, VersionToken
from replication import node as node_module
from replication.keys.machinery import KeyMachinery
from replication.transports.memory import MemoryNetwork
from tests.simulation.node_stories import NAMES, Machine, Story, VirtualLoop, make_repeatable

START = 1_800_000_000
HOUR = 3600
YEAR = 365 * 24 * HOUR
ERRORS = (2 * HOUR, 30 * HOUR, YEAR, -2 * HOUR, -YEAR, -40 * YEAR)
STEPS = 40
PERIODS = (5, 30, 30, HOUR)


@dataclass
class Session:
    """A key that a replica with a right clock has stored until a time."""

    key: str
    writer: Machine
    version: VersionToken
    end: float


class ClockStory(Story):
    """What happens to some machines and their clocks, as a seed decides."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, collects_eagerly=False)
        self.random = Random(seed)
        self.settings = Settings(gossip_interval_seconds=2.0)
        self.errors = dict.fromkeys(NAMES, 0)
        self.sessions: list[Session] = []

    def time_of(self, machine: Machine) -> float:
        return START + anyio.current_time() + self.errors[machine.name]

    async def tell(self) -> None:
        weights = {self.log_in: 5, self.touch: 4, self.jump: 3, self.set_right: 2, self.pause: 5}
        weights |= {self.cut: 1, self.heal: 2, self.stop: 1, self.reboot: 1}
        async with MemoryNetwork() as self.network, anyio.create_task_group() as self.tasks:
            self.machines += [Machine(name, self, MemoryStore()) for name in NAMES[: self.random.choice([2, 3, 3])]]
            await self.converge()
            for step in self.random.choices(list(weights), list(weights.values()), k=STEPS):
                machine = self.random.choice(self.machines)
                self.told.append(f"{anyio.current_time():.2f} {machine.name} {step.__name__} {self.errors}")
                await machine.start()
                await step(machine, "")
                await self.check_sessions()
            await self.end()
        assert self.refusals == self.quarantined == 0

    async def log_in(self, machine: Machine, _key: str) -> None:
        key, period = f"session {next(self.tokens)}", self.random.choice(PERIODS)
        await machine.node.replicator.update(key, ORSet, lambda session: session.add("user"))
        end = anyio.current_time() + period
        version = await machine.node.replicator.expire(key, period)
        if not self.errors[machine.name]:
            self.sessions.append(Session(key, machine, version, end))

    async def touch(self, machine: Machine, _key: str) -> None:
        """Update a session of another replica, which must not end it whatever the clock here shows."""
        running = [each for each in self.sessions if each.writer is not machine and each.end > anyio.current_time() + 9]
        if held := [session for session in running if holds(machine, session)]:
            with suppress(UnconfirmedExpiryError) if self.errors[machine.name] else nullcontext():
                await machine.node.replicator.update(self.random.choice(held).key, ORSet, lambda each: each.add("seen"))

    async def jump(self, machine: Machine, _key: str) -> None:
        self.errors[machine.name] = self.random.choice(ERRORS) + 200 * next(self.tokens)

    async def set_right(self, machine: Machine, _key: str) -> None:
        self.errors[machine.name] = 0

    async def pause(self, *_: object) -> None:
        await anyio.sleep(self.random.choice([0.001, 1, 12, 75]))

    async def check_sessions(self) -> None:
        for machine in self.machines:
            if machine.node is not None and not self.errors[machine.name]:
                for session in self.sessions:
                    left = session.end - anyio.current_time()
                    if holds(machine, session) and abs(left) > 0.1:
                        value = await machine.node.replicator.get(session.key, ORSet)
                        assert (machine.name, session.key, "user" in value.value) == (
                            machine.name,
                            session.key,
                            left > 0,
                        )

    async def end(self) -> None:
        """Set all clocks right. Expired sessions must then be deleted, not only hidden, and the replicas equal."""
        self.errors = dict.fromkeys(NAMES, 0)
        await self.converge()
        ended = [session.key for session in self.sessions if session.end < anyio.current_time()]
        await anyio.sleep(150)
        await self.converge()
        await self.check_sessions()
        self.errors = dict.fromkeys(NAMES, -50 * YEAR)  # such clocks hide nothing
        first, *others = [await machine.node.replicator.keys().run_collect() for machine in self.machines]
        assert all(other == first for other in others)
        for key in ended:  # an update that was concurrent with the deletion survives
            assert (await self.machines[0].node.replicator.get(key, ORSet)).value <= {"seen"}
        for machine in self.machines:
            await machine.stop()


def holds(machine: Machine, session: Session) -> bool:
    return machine.store.vector[session.version.log_id] >= session.version.number


def tell(seed: int) -> None:
    """Run the story of a seed."""
    story, loop = ClockStory(seed), VirtualLoop()

    def replicator(store: MemoryStore, *arguments, **options) -> KeyMachinery:
        machine = next(machine for machine in story.machines if machine.store is store)
        return KeyMachinery(store, *arguments, wall_clock=lambda: int(story.time_of(machine) * 1e6), **options)

    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=lambda: loop) as runner:
        make_repeatable(patch, story, loop)
        patch.setattr(node_module, "KeyMachinery", replicator)
        try:
            runner.run(story.tell())
        except Exception as error:
            error.add_note("\n".join([f"the story of seed {seed}:", *story.told]))
            raise
