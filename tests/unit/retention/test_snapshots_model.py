"""Whatever replicas execute, exchange, archive and save, each has the state that its events alone define."""

from collections import Counter
from dataclasses import dataclass
from itertools import groupby
from random import Random
from zlib import crc32

import pytest

from calliope.domain import Decider, Repository
from calliope.errors import EventsRemovedError
from tests.unit.retention.snapshots import Replica, replicas_named

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@dataclass(frozen=True)
class Drawn:
    number: int


def evolved(state: list[int], event: Drawn, evolve_version: int) -> list[int]:
    """Change the state in place, so that it depends on all events, their order and the version of the code."""
    state[:] = state[0] + 1, crc32(f"{state[1]} {event.number} {evolve_version}".encode())
    return state


def judged(state: list[int], events) -> list[Drawn]:
    """Accept all, some or none of the events. The count does not depend on the version of the code."""
    return list(events[: (state[0] + events[0].number) % 4])


def policy(state: list[int], change) -> list[Drawn]:
    return judged(state, change.events)


def model(records, evolve_version: int) -> list[int]:
    """Return the state by the definition: no memory limit, no snapshots."""
    changes = [list(each) for _, each in groupby(records, lambda record: record.metadata["execution_id"])]
    changes.sort(key=lambda each: (sum(each[0].version.values()), each[0].timestamp, each[0].replica_id, each[0].id))
    state, counting = [0, 0], []
    for change in changes:
        events, version = [record.data for record in change], change[-1].version
        if unobserved := [earlier[0].id for earlier in counting if not version.descends(earlier[-1].version)]:
            events = [] if change[0].id in unobserved else judged(state, events)
        if events:
            counting.append(change)
        for event in events:
            evolved(state, event, evolve_version)
    return state


class Program:
    """A program on a replica, with random settings."""

    def __init__(self, replica: Replica, chance: Random) -> None:
        self.replica = replica
        self.evolve_version = chance.choice([1, 1, 1, 1, 2])
        self.every = chance.choice([0, 1, 2, 3, 5])
        self.draws = self.repository(replica.journal)

    def repository(self, journal) -> Repository:
        version = self.evolve_version
        decider = Decider([0, 0], lambda events, _: events, lambda state, each: evolved(state, each, version), version)
        options = {"state_type": list[int], "snapshot_every": self.every, "conflict_policy": policy}
        return Repository(journal, decider, Drawn, replica_id=self.replica.name, **options)

    async def check(self, seen: Counter) -> None:
        replica = self.replica
        stream = replica.journal.replicated_event_stream("draw", Drawn, replica_id="reader")
        records = await stream.records().run_collect()
        expected = model(records, self.evolve_version), len(records)
        is_archived = await replica.is_archived("draw")
        for draws in (self.draws, self.repository(replica.journal), self.repository(replica.alone)):
            try:
                loaded = await draws.load("draw")
            except EventsRemovedError:
                assert draws._journal is replica.alone
                seen["needs the archive"] += 1
                return
            assert (loaded.state, loaded.version) == expected
        seen["needs no archive"] += is_archived


async def compared(seed: int, steps: int, seen: Counter) -> None:
    chance = Random(seed)
    async with replicas_named("anna", "ben", "cy") as replicas:
        programs = {replica: Program(replica, chance) for replica in replicas}
        joins_at = chance.randrange(steps)  # until then Cy writes alone, and rarely
        for step in range(steps):
            members = replicas if step >= joins_at else replicas[:2]
            replica = chance.choice(members if chance.random() < 0.95 else replicas)
            replica.day += chance.uniform(-1, 1)
            action = chance.choices(["execute", "take", "archive", "restart", "check"], [10, 9, 2, 1, 2])[0]
            if action == "execute":
                events = [Drawn(chance.randrange(100)) for _ in range(chance.choice([1, 1, 2]))]
                command_id = chance.choice([None, f"c{step // 12}", f"c{chance.randrange(3)}"])
                await programs[replica].draws.execute("draw", events, command_id=command_id)
            elif action == "take" and replica in members:
                origin = chance.choice([each for each in members if each is not replica])
                await replica.take_from(origin, chance.choice([1, 3, None, None]))
            elif action == "archive":
                await replica.journal.archive(prefix="draw", needs_snapshot=chance.random() < 0.8)
            elif action == "restart":
                programs[replica] = Program(replica, chance)
            else:
                await programs[replica].check(seen)
        for index in range(5):
            await replicas[index % 3].take_from(replicas[index % 3 - 1])
        for program in programs.values():
            await program.check(seen)


async def check_seeds(seeds: range, steps: int) -> None:
    seen = Counter()
    for seed in seeds:
        try:
            await compared(seed, steps, seen)
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
    assert seen["needs no archive"] > seen["needs the archive"] > 0, seen


@pytest.mark.slow
async def test_states_equal_those_of_the_model():
    await check_seeds(range(8), 100)


@pytest.mark.soak
@pytest.mark.release_check
async def test_states_equal_those_of_the_model_with_many_seeds():
    await check_seeds(range(100, 200), 120)
