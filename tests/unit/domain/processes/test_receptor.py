"""Receptors: events of one part of a program lead to commands for another part, in order, without overloading it."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import anyio
import pytest

from calliope import Journal, RecordedEvent, event
from calliope.domain import Decider, ParkedEvents, Rejection, Repository
from calliope.domain.processes.process import Send
from calliope.domain.reacting.delivering import routed
from calliope.domain.reacting.following import Checkpoint
from calliope.domain.receptors.events import ReceptorEvent, ReceptorParked, ReceptorRejected
from calliope.domain.receptors.receptor import Receptor
from calliope.flow import Backoff
from calliope.flow.clock import settle
from calliope.testing import ManualClock
from tests.unit.domain.closed_client import request_of_closed_client

pytestmark = pytest.mark.anyio

CHECKPOINT = "calliope:receptor:billing/checkpoint"


@dataclass(frozen=True)
class Ordered:
    number: int
    customer: str = "ada"


@dataclass(frozen=True)
class Bill:
    number: int


@dataclass(frozen=True)
class Billed:
    number: int


@dataclass(frozen=True)
class Greet:
    customer: str


def decide(command: Bill, state: int) -> Billed:
    if command.number < 0:
        raise Rejection("no such order")
    return Billed(command.number)


ledger: Decider[int, Bill, Billed] = Decider(0, decide, lambda state, event: state + 1)


def bill(record: RecordedEvent[Ordered]) -> Send | None:
    return Send(Bill(record.data.number), to=f"ledger-{record.data.customer}") if record.data.number else None


@dataclass
class Office:
    """Receives commands and can be told to fail."""

    failures: list[Exception] = field(default_factory=list)
    taken: list[Any] = field(default_factory=list)
    ids: list[str] = field(default_factory=list)

    async def __call__(self, stream_id: str, command: Any, /, *, command_id: str) -> None:
        self.ids.append(command_id)
        if self.failures:
            raise self.failures.pop(0)
        self.taken.append(command)


@pytest.fixture
async def journal() -> AsyncIterator[Journal]:
    async with Journal.open("memory://") as journal:
        yield journal


def receptor(journal: Journal, react: Any = bill, **options: Any) -> Receptor[Ordered]:
    options = {"deliver": Repository(journal, ledger, Billed).execute, "backoff": Backoff(1, 1, jitter=0), **options}
    return Receptor(journal, "billing", react, events=Ordered, commands=Bill | Greet, **options)


async def order(journal: Journal, *events: Ordered) -> list[RecordedEvent[Ordered]]:
    reply = await journal.event_stream("orders", Ordered).persist(events)
    await rest()
    return list(reply.records)


async def rest() -> None:
    for _ in range(20):
        await settle()


async def billed(journal: Journal, customer: str = "ada") -> list[int]:
    return [event.number async for event in journal.event_stream(f"ledger-{customer}", Billed).query()]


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


async def test_after_a_rejection_is_recorded_the_next_event_is_handled(journal: Journal) -> None:
    async with receptor(journal).running():
        [cause, _] = await order(journal, Ordered(-1), Ordered(2))
    [rejected] = await journal.event_stream("calliope:receptor:billing", ReceptorEvent).records().run_collect()
    assert isinstance(rejected.data, ReceptorRejected)
    assert rejected.data.reasons == ("no such order",)
    assert rejected.metadata["causation_id"] == cause.id
    assert await billed(journal) == [2]


async def test_a_command_that_fails_in_all_attempts_is_parked_and_can_be_retried(journal: Journal) -> None:
    clock = ManualClock()
    office = Office([OSError("unplugged")] * 4)
    carrying = receptor(journal, deliver=office, attempts=3, clock=clock)
    async with carrying.running():
        await order(journal, Ordered(1), Ordered(2))
        await clock.advance(10)
        await rest()
    assert office.taken == [Bill(2)]
    [parked] = await carrying.parked()
    assert isinstance(parked.data, ReceptorParked)
    assert parked.data.error == "OSError: unplugged"
    assert await carrying.retry(parked)
    assert await carrying.parked() == []
    assert office.taken == [Bill(2), Bill(1)]
    assert len(set(office.ids)) == 2


async def test_a_retry_that_fails_leaves_the_command_parked(journal: Journal) -> None:
    office = Office([OSError("unplugged")] * 2)
    carrying = receptor(journal, deliver=office, attempts=1)
    async with carrying.running():
        await order(journal, Ordered(1))
    [parked] = await carrying.parked()
    assert not await carrying.retry(parked)
    assert len(await carrying.parked()) == 1


async def test_a_repeated_parking_or_rejection_is_recorded_once(journal: Journal) -> None:
    await order(journal, Ordered(1), Ordered(2))
    for _ in range(2):
        office = Office([OSError("unplugged"), Rejection("no such order")])
        async with receptor(journal, deliver=office, attempts=1).running():
            await rest()
        await journal.snapshots.delete_snapshots(CHECKPOINT)
    recorded = await journal.event_stream("calliope:receptor:billing", ReceptorEvent).query().run_collect()
    assert [type(event) for event in recorded] == [ReceptorParked, ReceptorRejected]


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


async def test_a_command_without_a_receiver_is_parked_with_that_error(journal: Journal) -> None:
    carrying = receptor(journal, deliver=routed({Greet: Office()}), attempts=1)
    async with carrying.running():
        await order(journal, Ordered(1))
    assert [record.data.error for record in await carrying.parked()] == [
        "TypeError: there is no route for Bill, only for Greet"
    ]


async def test_an_event_for_which_react_fails_is_parked_and_the_others_are_handled(
    journal: Journal, caplog: pytest.LogCaptureFixture
) -> None:
    def fussy(record: RecordedEvent[Ordered]) -> Any:
        return ["bill it"] if record.data.number == 2 else bill(record)

    await order(journal, Ordered(1), Ordered(2), Ordered(3))
    async with receptor(journal, fussy).running():
        await rest()
    assert await billed(journal) == [1, 3]
    [parked] = await ParkedEvents(journal).all()
    assert (parked.follower, parked.position) == ("receptor:billing", 2)
    assert "must return Send" in parked.error
    assert any(record.exc_info for record in caplog.records)


async def test_a_parked_event_is_retried_from_elsewhere_while_the_receptor_runs(journal: Journal) -> None:
    broken = [True]

    def fussy(record: RecordedEvent[Ordered]) -> Any:
        if broken[0]:
            raise LookupError(record.data.number)
        return bill(record)

    await order(journal, Ordered(1))
    async with receptor(journal, fussy).running():
        await rest()
        [parked] = await ParkedEvents(journal).all()
        await ParkedEvents(journal).retry(parked)
        await rest()
        [still_parked] = await ParkedEvents(journal).all()
        broken[0] = False
        await ParkedEvents(journal).retry(parked)
        await rest()
    assert not still_parked.is_retried
    assert await billed(journal) == [1]
    assert await ParkedEvents(journal).all() == []


async def test_a_retry_requested_while_no_receptor_runs_happens_in_the_next_run(journal: Journal) -> None:
    await order(journal, Ordered(1), Ordered(2))
    async with receptor(journal, lambda record: ["bill it"]).running():
        await rest()
    parked = ParkedEvents(journal)
    first, second = await parked.all()
    await parked.skip(first)
    await parked.retry(second)
    async with receptor(journal).running():
        await rest()
    assert await billed(journal) == [2]
    assert await parked.all() == []


async def test_an_event_that_cannot_be_read_is_parked_and_the_others_are_handled(journal: Journal) -> None:
    @event("Ordered")
    @dataclass
    class Foreign:
        other: str

    await journal.event_stream("elsewhere", Foreign).persist(Foreign("x"))
    await order(journal, Ordered(2))
    async with receptor(journal).running():
        await order(journal, Ordered(3))
        await journal.event_stream("elsewhere", Foreign).persist(Foreign("y"))
        await order(journal, Ordered(4))
    assert await billed(journal) == [2, 3, 4]
    assert [parked.stream_id for parked in await ParkedEvents(journal).all()] == ["elsewhere", "elsewhere"]


async def test_a_parked_command_is_listed_and_retried_or_skipped_from_elsewhere(journal: Journal) -> None:
    office = Office([OSError("unplugged")] * 2)
    async with receptor(journal, deliver=office, attempts=1).running():
        await order(journal, Ordered(1), Ordered(2))
        parked = ParkedEvents(journal)
        first, second = await parked.all()
        await parked.retry(first)
        await parked.skip(second)
        await rest()
        assert await parked.all() == []
        assert await receptor(journal).parked() == []
    assert office.taken == [Bill(1)]


async def test_a_command_is_not_parked_while_its_destination_is_unavailable(
    journal: Journal, caplog: pytest.LogCaptureFixture
) -> None:
    clock, office = ManualClock(), Office([ConnectionRefusedError("away")] * 300)
    async with receptor(journal, deliver=office, attempts=2, clock=clock).running():
        await order(journal, Ordered(1))
        for _ in range(3600):
            await clock.advance(1)
        await rest()
    assert office.taken == [Bill(1)]
    assert [record.message for record in caplog.records] == [
        "receptor 'billing' waits because of an outage: ConnectionRefusedError: away",
        "receptor 'billing' continues after 300 attempts",
    ]


async def test_a_destination_that_alone_does_not_answer_holds_up_no_other_command(journal: Journal) -> None:
    taken: list[Any] = []

    async def one_is_gone(stream_id: str, command: Any, /, *, command_id: str) -> None:
        if command.number == 1:
            raise ConnectionRefusedError("away")
        taken.append(command.number)

    clock = ManualClock()
    async with receptor(journal, deliver=one_is_gone, attempts=3, clock=clock).running():
        for number in range(1, 8):
            await order(journal, Ordered(number, str(number)))
            await clock.advance(60)
    assert taken == [2, 3, 4, 5, 6, 7]
    assert len(await ParkedEvents(journal).all()) == 1


@pytest.mark.parametrize("anyio_backend", ["asyncio"])
async def test_a_delivery_that_awaits_something_cancelled_is_tried_again(journal: Journal) -> None:
    """This error looks as if the receptor itself were cancelled; it would then stop without a message."""
    office = Office()

    async def fails_once(stream_id: str, command: Any, /, *, command_id: str) -> None:
        if not office.ids:
            office.ids.append(command_id)
            await request_of_closed_client()
        await office(stream_id, command, command_id=command_id)

    clock = ManualClock()
    async with receptor(journal, deliver=fails_once, clock=clock).running():
        await order(journal, Ordered(1), Ordered(2))
        await clock.advance(1)
        await rest()
        assert office.taken == [Bill(1), Bill(2)]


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
