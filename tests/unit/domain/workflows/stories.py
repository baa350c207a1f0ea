"""Random workflows on two workers that are stopped, killed and frozen, while a client cancels and signals.

A *steady* workflow must give the result of an undisturbed run. The result of a *wild* one depends on races, timeouts
and cancellations. But each of its steps gets all that it has seen so far, so any difference on replay parks it.
"""

import asyncio
from collections import Counter
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import timedelta
from random import Random
from zlib import crc32

from calliope import Journal
from calliope.domain import (
    Rejection,
    StepFailedError,
    WorkflowCancelled,
    WorkflowEndedError,
    WorkflowFailedError,
    WorkflowRun,
    Workflows,
    current_step_id,
)
from calliope.domain.workflows.core.replay import Replay
from calliope.domain.workflows.events import Resolved
from calliope.domain.workflows.storage.reading import read_history
from calliope.testing import ManualClock
from tests.unit.domain.workflows.desks import Clear
from tests.unit.domain.workflows.shops import Vote

WILD_TICKS, TICKS_MAX, TICK_SECONDS = 60, 20_000, 0.5


@dataclass
class Machine:
    """One process with a worker. While it is frozen, no sleep of it ends."""

    clock: ManualClock
    dice: Random
    faults: list[str]
    stored_before: set[str]
    stop: asyncio.Event = field(default_factory=asyncio.Event)
    frozen_until: float = 0

    def now(self):
        return self.clock.now()

    async def sleep(self, seconds):
        await self.clock.sleep(seconds)
        await self.clock.sleep(self.frozen_until - self.clock.now())


_machine = ContextVar[Machine]("machine")


async def act(seen: list[str], is_wild: bool) -> str:
    machine = _machine.get()
    if current_step_id() in machine.stored_before:
        machine.faults.append("a stored step began again")
    await machine.sleep(machine.dice.random() * 2)
    if (throw := machine.dice.random()) < 0.2:
        raise Rejection("no") if is_wild and throw < 0.1 else ConnectionError()
    return str(machine.dice.randrange(1_000) if is_wild else crc32(repr(seen).encode()))


async def part(run, seed, depth, seen, is_wild):
    dice = Random(seed)
    for _ in range(dice.randint(1, 3)):
        kinds = ("ssswgcf" + "rr" * is_wild) if depth else ("ssw" + "v" * is_wild)
        kind, next_seed = dice.choice(kinds), dice.randrange(10**6)
        try:
            if kind == "s":
                seen.append(await run.step(act, seen, is_wild, attempts=2 if is_wild else None))
            elif kind == "w":
                await run.sleep(timedelta(seconds=dice.random() * 3))
            elif kind == "v":
                seen.append(str(await run.receive(Vote, timeout=timedelta(seconds=2))))
            elif kind == "c":
                seen.append(str(crc32(repr(await run.child(program, next_seed, depth - 1, is_wild)).encode())))
            elif kind == "f":
                try:
                    await part(run, next_seed, depth - 1, seen, is_wild)
                finally:
                    seen.append(await run.step(act, seen, is_wild, attempts=2 if is_wild else None))
            else:
                lists = [seen if is_wild else [*seen] for _ in range(2)]
                branches = [part(run, next_seed + at, depth - 1, each, is_wild) for at, each in enumerate(lists)]
                await (run.gather if kind == "g" else run.race)(*branches)
                seen.append(str(crc32(repr(lists).encode())))
        except (Rejection, StepFailedError, TimeoutError, WorkflowFailedError) as error:
            seen.append(type(error).__name__)
        seen += [str(run.now())] * is_wild


async def program(run: WorkflowRun, seed: int, depth: int, is_wild: bool) -> list[str]:
    seen: list[str] = []
    try:
        await part(run, seed, depth, seen, is_wild)
    except WorkflowCancelled:
        if seed % 2:
            raise
    return seen


async def faults_of(seed, url="memory://"):
    """Return what has gone wrong in one story."""
    faults, expected = await _story(seed, "memory://", is_disturbed=False)
    if faults:
        return faults
    faults, results = await _story(seed, url, is_disturbed=True)
    return faults or [f"{key} has another result" for key in expected if results[key] != expected[key]]


async def _story(seed, url, *, is_disturbed):
    clock, dice, faults, tasks, machines = ManualClock(1e9), Random(seed), [], [], [None, None]
    async with Journal.open(url) as journal:

        def make(time):
            options = {"clock": time, "wall_clock": lambda: round(clock.now() * 1e6), "chance": dice.random}
            return Workflows(journal, "w", {"program": program}, parallelism=dice.choice([2, 50]), **options)

        async def serve(machine):
            _machine.set(machine)
            async with machine.workflows.running():
                await machine.stop.wait()

        client = make(clock)
        for tick in range(TICKS_MAX):
            for index, machine in enumerate(machines):
                if machine and is_disturbed and tick < WILD_TICKS and (throw := dice.random()) < 0.12:
                    if throw < 0.04:
                        machine.frozen_until = clock.now() + dice.choice([3, 12])
                        continue
                    machine.task.cancel() if throw < 0.08 else machine.stop.set()
                    machine = None
                if machine is None:
                    stored = {each.data.call async for each in journal.records(types=Resolved)}
                    machines[index] = machine = Machine(clock, dice, faults, stored)
                    machine.workflows = make(machine)
                    machine.task = asyncio.create_task(serve(machine))
                    tasks.append(machine.task)
            await _call(dice.choice([client, machines[0].workflows]), seed, tick, dice, is_disturbed)
            await clock.advance(TICK_SECONDS)
            await asyncio.sleep(0 if url == "memory://" else 0.002)
            if tick > 6 and tick % 10 == 0:
                states = {each.state async for each in client.all()}
                if "parked" in states or not states & {"running", "waiting"} or any(map(_has_failed, tasks)):
                    break
        for task in tasks:
            task.cancel()
        ends = await asyncio.gather(*tasks, return_exceptions=True)
        faults += [f"a worker has ended with {each!r}" for each in ends if isinstance(each, Exception)]
        for status in await client.all().run_collect():
            faults += await _check(journal, client, status)
        return faults, {} if faults else {key: await client.result(key) for key in ("0", "2", "4")}


def _has_failed(task):
    return task.done() and not task.cancelled() and task.exception()


async def _call(workflows, seed, tick, dice, is_disturbed):
    if tick < 6 and (is_disturbed or tick % 2 == 0):
        await workflows.start(str(tick), program, seed * 100 + tick, 3, tick % 2 == 1)
    elif 6 <= tick < WILD_TICKS and is_disturbed:
        with suppress(WorkflowEndedError):
            wild = dice.choice("135")
            await (workflows.cancel(wild) if dice.random() < 0.05 else workflows.signal(wild, Vote(tick)))


async def _check(journal, client, status):
    if status.state in ("running", "waiting", "parked"):
        return [f"{status.id} is {status.state}: {status.error}"]
    try:
        history = await read_history(journal, f"calliope:workflow:w:{status.id}")
    except KeyError as signal:
        return [f"{status.id} has two outcomes for the signal {signal}"]
    counts = Counter(each.call for each in history.outcomes)
    replay = Replay(status.id, history, client._parts.functions, Clear())
    replay.catch_up(len(history.outcomes))
    replay.close()
    if max(counts.values(), default=1) > 1:
        return [f"{status.id} has two outcomes for one call"]
    return [] if replay.end and replay.end.data == history.end.data else [f"{status.id} replays to another end"]
