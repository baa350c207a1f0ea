"""Of several workers, one delivers each command of a process. One other worker takes over if it is killed."""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import anyio
import pytest

from calliope import Journal, StorageError
from calliope.domain import ParkedEvents
from calliope.domain.reacting import workers as worker_notes
from calliope.testing import ManualClock
from tests.helpers.scale import scaled
from tests.unit.domain.processes.payments import Notify, Paid, Refused, World
from tests.unit.domain.processes.workers import TAKEOVER_SECONDS, Workers

pytestmark = pytest.mark.anyio


@asynccontextmanager
async def some_workers() -> AsyncIterator[Workers]:
    clock = ManualClock(1_000_000)
    journal = Journal.open("memory://", clock=lambda: round(clock.now() * 1_000_000))
    async with journal as opened, anyio.create_task_group() as tasks:
        yield Workers(World(opened, clock, [0]), tasks)
        tasks.cancel_scope.cancel()


async def owner_and_three_others(workers: Workers, **options: Any) -> None:
    await workers.start("owner")
    await workers.world.happens(Paid("17"))
    await workers.start("b", "c", "d", **options)


@pytest.mark.slow
async def test_one_of_four_workers_delivers_slow_commands_also_if_others_record_later_reactions(caplog):
    async with some_workers() as workers:
        workers.seconds = lambda: 40
        await workers.start("owner", correlate=lambda record: "17" if isinstance(record.data, Paid) else None)
        await workers.world.happens(Paid("17"))
        await workers.start("b", "c", "d")
        await workers.world.happens(Refused("17", []))  # the owner cannot win the race for this reaction
        await workers.world.clock.advance(90)
        assert [(call.worker, call.command.text) for call in workers.calls] == [
            ("owner", "1a"),
            ("owner", "1b"),
            ("owner", "2a"),
        ]
    assert not caplog.records


@pytest.mark.slow
@pytest.mark.parametrize(("end", "seconds"), [(Workers.stop, 2), (Workers.kill, TAKEOVER_SECONDS)])
@pytest.mark.parametrize("after_seconds", [0, 10.5])
async def test_exactly_one_worker_takes_over(end, seconds, after_seconds):
    async with some_workers() as workers:
        await owner_and_three_others(workers)
        await workers.world.clock.advance(after_seconds)
        await end(workers, "owner")
        await workers.world.clock.advance(seconds)
        assert workers.steps == ["1a", "1a"]
        await workers.start("owner")  # its name no longer gives it the command
        await workers.world.clock.advance(20)
        first, second = workers.calls
        assert first.command_id == second.command_id


async def test_a_worker_whose_program_is_known_to_have_ended_is_replaced_at_the_first_look(monkeypatch):
    async with some_workers() as workers:
        with monkeypatch.context() as patch:
            patch.setattr(worker_notes, "this_program", lambda: "the owner")
            await workers.start("owner")
        await workers.world.happens(Paid("17"))
        await workers.start("b", "c")
        await workers.kill("owner")
        monkeypatch.setattr(worker_notes, "is_gone", lambda program: program == "the owner")
        await workers.world.clock.advance(2)
        assert workers.steps == ["1a", "1a"]


async def test_an_explicit_takeover_seconds_is_waited_for_whether_or_not_the_owner_lives():
    async with some_workers() as workers:
        await owner_and_three_others(workers, takeover_seconds=20)
        await workers.stop("owner")
        await workers.world.clock.advance(19)
        assert workers.steps == ["1a"]
        await workers.world.clock.advance(1)
        assert workers.steps == ["1a"] * 4


async def test_only_the_worker_that_answered_first_delivers_the_next_command():
    async with some_workers() as workers:
        workers.seconds = lambda: 15
        await workers.start("owner")
        await workers.world.happens(Paid("17"))
        await workers.start("impatient", takeover_seconds=14)
        await workers.world.clock.advance(31)
        assert workers.steps == ["1a", "1a", "1b"]


@pytest.mark.slow
async def test_an_outage_of_the_journal_is_not_taken_for_the_silence_of_the_owner(monkeypatch):
    async def unavailable(*arguments: object, **options: object) -> None:
        raise StorageError("the database restarts")

    async with some_workers() as workers:
        await owner_and_three_others(workers)
        await workers.world.clock.advance(3)
        with monkeypatch.context() as patch:
            for method in ("load_snapshot", "save_snapshot"):
                patch.setattr(type(workers.world.journal.store), method, unavailable)
            await workers.world.clock.advance(20)
        await workers.world.clock.advance(10)
        assert workers.steps == ["1a"]


async def test_a_command_that_is_parked_after_a_takeover_stays_listed_when_its_events_are_read_again():
    async def fails(to: str, command: Notify, /, *, command_id: str) -> None:
        raise KeyError("currency")

    async with some_workers() as workers:
        await owner_and_three_others(workers, deliver=fails, attempts=1)
        await workers.stop("owner")
        await workers.world.clock.advance(2)
        await workers.world.journal.snapshots.delete_snapshots("calliope:process:payment/checkpoint")
        await workers.start("late")
        assert len(await ParkedEvents(workers.world.journal).all()) == 1


@pytest.mark.slow
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("seed", range(scaled(20)))
async def test_four_workers_with_slow_commands_and_kills_keep_the_guarantees(seed, caplog):
    chance, events = Random(seed), Counter[str]()
    async with some_workers() as workers:
        world = workers.world
        workers.seconds = lambda: chance.choice([0, 0.5, 3, 12, 35])
        await workers.start("a", "b", "c", "d")
        for step in range(24):
            order_id = str(chance.randrange(8))
            events[order_id] += 1
            await world.happens(Paid(order_id))
            await world.clock.advance(chance.uniform(0, 6))
            if step % 4 == 3:  # the pauses between kills can be shorter than a takeover
                busy = workers.busy or sorted(workers.running)
                await chance.choice([workers.kill, workers.kill, workers.stop])(victim := chance.choice(busy))
                await workers.start(chance.choice([victim, f"new-{step}"]))
        for _ in range(60):
            if sum(call.is_answered for call in workers.calls) < 2 * events.total():
                await world.clock.advance(10)

    workers.check_guarantees(events)
    assert not caplog.records
