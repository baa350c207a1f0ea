"""Receptors with commands and events that fail: rejections, outages, parking, retrying and skipping."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import pytest

from calliope import Journal, RecordedEvent, event
from calliope.domain import ParkedEvents, Rejection
from calliope.domain.reacting.delivering import routed
from calliope.domain.receptors.events import ReceptorEvent, ReceptorParked, ReceptorRejected
from calliope.testing import ManualClock
from tests.unit.domain.closed_client import request_of_closed_client
from tests.unit.domain.processes.billing import (
    CHECKPOINT,
    Bill,
    Greet,
    Office,
    Ordered,
    bill,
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


@pytest.mark.slow
async def test_a_repeated_parking_or_rejection_is_recorded_once(journal: Journal) -> None:
    await order(journal, Ordered(1), Ordered(2))
    for failures in ([OSError("unplugged")], []):  # only a retry delivers the parked command again
        office = Office([*failures, Rejection("no such order")])
        async with receptor(journal, deliver=office, attempts=1).running():
            await rest()
        await journal.snapshots.delete_snapshots(CHECKPOINT)
    recorded = await journal.event_stream("calliope:receptor:billing", ReceptorEvent).query().run_collect()
    assert [type(event) for event in recorded] == [ReceptorParked, ReceptorRejected]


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


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.event_loops("asyncio")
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
