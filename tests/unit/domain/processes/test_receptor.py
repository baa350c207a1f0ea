"""Receptors: events of one part of a program lead to commands for another part, in order, without overloading it."""

from collections.abc import AsyncIterator
from typing import Any

import anyio
import pytest

from calliope import Journal, RecordedEvent
from calliope.domain.processes.process import Send
from calliope.domain.reacting.delivering import routed
from calliope.domain.reacting.following import Checkpoint
from calliope.testing import ManualClock
from tests.unit.domain.processes.billing import (
    CHECKPOINT,
    Bill,
    Billed,
    Greet,
    Office,
    Ordered,
    billed,
    order,
    receptor,
    rest,
)

pytestmark = pytest.mark.anyio


@pytest.fixture
async def journal() -> AsyncIterator[Journal]:
    async with Journal.open("memory://") as journal:
        yield journal


async def test_events_become_commands_in_their_order(journal: Journal) -> None:
    await order(journal, Ordered(3), Ordered(1))
    async with receptor(journal).running():
        await order(journal, Ordered(2), Ordered(0), Ordered(5))
    assert await billed(journal) == [3, 1, 2, 5]


async def test_it_continues_where_it_stopped(journal: Journal) -> None:
    office = Office()
    for number in (1, 2, 3):
        async with receptor(journal, deliver=office).running():
            await order(journal, Ordered(number))
    assert office.taken == [Bill(1), Bill(2), Bill(3)]


async def test_a_command_that_is_delivered_again_is_recognised_by_its_id(journal: Journal) -> None:
    for _ in range(2):
        async with receptor(journal).running():
            await order(journal, Ordered(7))
        await journal.snapshots.delete_snapshots(CHECKPOINT)
    async with receptor(journal).running(), receptor(journal).running():
        await rest()
    assert await billed(journal) == [7, 7]


@pytest.mark.slow
async def test_one_of_several_programs_delivers_and_another_can_take_over(journal: Journal) -> None:
    clock, first, second = ManualClock(), Office(), Office()
    first_program = anyio.CancelScope()

    async def run_first() -> None:
        with first_program:
            await receptor(journal, deliver=first, clock=clock).run()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(run_first)
        await order(journal, Ordered(1))
        async with receptor(journal, deliver=second, clock=clock).running():
            await order(journal, Ordered(2))
            await clock.advance(60)
            assert (first.taken, second.taken) == ([Bill(1), Bill(2)], [])
            first_program.cancel()
            await order(journal, Ordered(3))
            await clock.advance(1)
            await rest()
    assert (first.taken, second.taken) == ([Bill(1), Bill(2)], [Bill(3)])


@pytest.mark.slow
async def test_a_receptor_takes_over_from_one_that_stopped_responding(journal: Journal) -> None:
    clock, office, stands_still = ManualClock(), Office(), ManualClock()
    async with anyio.create_task_group() as program:
        program.start_soon(receptor(journal, deliver=office, clock=stands_still).run)
        await order(journal, Ordered(1))
        async with receptor(journal, deliver=office, clock=clock).running():
            await clock.advance(10)
            assert len(await turns(journal)) == 2
            await clock.advance(10)
            assert len(await turns(journal)) == 1
            await stands_still.advance(10)  # it goes on, and finds that it has lost its turn
            await order(journal, Ordered(2))
            assert office.taken == [Bill(1), Bill(2)]
        program.cancel_scope.cancel()


async def turns(journal: Journal) -> list[str]:
    found = await journal.store.snapshot_ids(after="calliope:turn:", limit=10)
    return [snapshot_id for snapshot_id in found if snapshot_id.startswith("calliope:turn:")]


async def test_it_waits_for_the_commands_of_what_it_read(journal: Journal) -> None:
    gate = anyio.Event()
    started: list[int] = []

    async def slow(stream_id: str, command: Bill, /, *, command_id: str) -> None:
        started.append(command.number)
        await gate.wait()

    async with receptor(journal, deliver=slow, parallelism=2).running():
        await order(journal, *[Ordered(number, str(number)) for number in range(1, 6)])
        assert started == [1, 2]
        gate.set()
        await rest()
    assert sorted(started) == [1, 2, 3, 4, 5]


async def test_a_slow_aggregate_does_not_hold_up_the_others_of_a_chunk(journal: Journal) -> None:
    taken: list[Bill] = []

    async def stuck_with_ada(stream_id: str, command: Bill, /, *, command_id: str) -> None:
        if stream_id == "ledger-ada":
            await anyio.sleep_forever()
        taken.append(command)

    await order(journal, Ordered(1), Ordered(2, "bob"), Ordered(3, "cyd"))
    async with receptor(journal, deliver=stuck_with_ada, stop_seconds=0.01).running():
        await rest()
    assert set(taken) == {Bill(2), Bill(3)}


async def test_events_of_a_command_name_the_event_that_caused_it(journal: Journal) -> None:
    async with receptor(journal).running():
        [cause] = await order(journal, Ordered(1))
    [effect] = await journal.event_stream("ledger-ada", Billed).records().run_collect()
    assert effect.metadata["causation_id"] == cause.id


async def test_commands_are_delivered_to_the_receiver_of_their_class(journal: Journal) -> None:
    bills, greetings = Office(), Office()

    def both(record: RecordedEvent[Ordered]) -> list[Send]:
        return [Send(Bill(record.data.number), to="ledger"), Send(Greet(record.data.customer), to="desk")]

    async with receptor(journal, both, deliver=routed({Bill: bills, Greet: greetings})).running():
        await order(journal, Ordered(1))
    assert (bills.taken, greetings.taken) == ([Bill(1)], [Greet("ada")])


async def test_leaving_the_block_finishes_the_command_under_way_and_begins_no_other(journal: Journal) -> None:
    started, gate, finished = anyio.Event(), anyio.Event(), list[int]()

    async def slow(stream_id: str, command: Any, /, *, command_id: str) -> None:
        started.set()
        await gate.wait()
        finished.append(command.number)

    async def open_the_gate() -> None:
        await rest()
        gate.set()

    await order(journal, *[Ordered(number) for number in range(1, 6)])
    async with anyio.create_task_group() as tasks, receptor(journal, deliver=slow).running():
        await started.wait()
        tasks.start_soon(open_the_gate)
    assert finished == [1]
    async with receptor(journal, deliver=slow).running():
        await rest()
    assert finished == [1, 2, 3, 4, 5]


async def test_a_kill_repeats_only_the_commands_that_were_being_delivered(journal: Journal) -> None:
    delivered: list[int] = []

    async def stuck_at_four(stream_id: str, command: Any, /, *, command_id: str) -> None:
        delivered.append(command.number)
        if len(delivered) == 4:
            await anyio.sleep_forever()

    await order(journal, *[Ordered(number) for number in range(1, 7)])
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(receptor(journal, deliver=stuck_at_four).run)
        await rest()
        checkpoint = await journal.snapshots.load_snapshot(CHECKPOINT, Checkpoint)
        tasks.cancel_scope.cancel()
    assert checkpoint is not None  # what a kill leaves behind
    await journal.snapshots.save_snapshot(CHECKPOINT, checkpoint.state, sequence_number=6)
    async with receptor(journal, deliver=stuck_at_four).running():
        await rest()
    assert delivered == [1, 2, 3, 4, 4, 5, 6]


@pytest.mark.slow
async def test_a_kill_soon_after_the_start_loses_nothing_that_the_last_run_left_open(journal: Journal) -> None:
    numbers, taken = list(range(1, 100)), list[int]()
    program = anyio.CancelScope()

    async def hangs(stream_id: str, command: Any, /, *, command_id: str) -> None:
        await anyio.sleep_forever()

    async def is_killed_at_the_third(stream_id: str, command: Any, /, *, command_id: str) -> None:
        if len(taken) == 2:
            program.cancel()
            await anyio.sleep_forever()
        taken.append(command.number)

    async with receptor(journal, deliver=hangs, stop_seconds=0.01).running():
        await order(journal, *(Ordered(number, str(number)) for number in numbers))
    with program:
        await receptor(journal, deliver=is_killed_at_the_third, parallelism=1).run()
    office = Office()
    async with receptor(journal, deliver=office).running():
        await rest()
    assert sorted(taken + [command.number for command in office.taken]) == numbers


@pytest.mark.slow
@pytest.mark.parametrize(("after", "expected"), [(0, [1, 2, 3, 4]), ("now", [3, 4]), (1, [2, 3, 4])])
async def test_a_new_receptor_starts_at_the_given_position(journal: Journal, after: Any, expected: list[int]) -> None:
    await order(journal, Ordered(1), Ordered(2))
    async with receptor(journal, after=after).running():
        await order(journal, Ordered(3))
    await journal.snapshots.delete_snapshots(CHECKPOINT)
    async with receptor(journal, after=after).running():
        await order(journal, Ordered(4))
    assert await billed(journal) == expected


async def test_a_start_after_the_end_of_the_journal_is_refused(journal: Journal) -> None:
    with pytest.raises(ValueError, match="cannot start after position 7: the journal ends at 0"):
        await receptor(journal, after=7).run()
    with pytest.raises(ValueError, match="position of the journal or \"now\", not 'yesterday'"):
        receptor(journal, after="yesterday")


@pytest.mark.slow
async def test_a_clean_stop_between_the_commands_of_one_event_repeats_none(journal: Journal) -> None:
    def thrice(record: RecordedEvent[Ordered]) -> list[Send]:
        return [Send(Bill(record.data.number + part), to="ledger") for part in range(3)]

    async def run_for_one_command() -> None:
        is_delivering, is_stopping = anyio.Event(), anyio.Event()

        async def deliver(stream_id: str, command: Bill, /, *, command_id: str) -> None:
            delivered.append(command.number)
            is_delivering.set()
            await is_stopping.wait()

        async with receptor(journal, thrice, deliver=deliver, stop_seconds=120).running():
            await is_delivering.wait()
            is_stopping.set()  # the stop is requested before `deliver` can continue

    delivered: list[int] = []
    await order(journal, Ordered(10), Ordered(20))
    for _ in range(6):
        await run_for_one_command()
    assert delivered == [10, 11, 12, 20, 21, 22]
