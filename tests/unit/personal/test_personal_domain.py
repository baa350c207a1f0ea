"""Aggregates and processes carry personal data encrypted, and forget them with everything else."""

import logging
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated, Any

import anyio
import pytest

from calliope import RecordedEvent
from calliope.domain import InMemory, Process, ProcessManager, Projection, Receptor, Send, SetDeadline
from calliope.inspection import remains_of
from calliope.personal import Personal
from calliope.testing import ManualClock
from tests.helpers.waiting import until
from tests.unit.personal.addresses import book
from tests.unit.personal.people import ADA, GRACE, Moved, Registered, files_with, opened
from tests.unit.personal.welcoming import WELCOMING, Reminded, Welcome

pytestmark = pytest.mark.anyio


@pytest.mark.slow
async def test_commands_and_deadlines_of_a_process_forget(tmp_path, caplog):
    caplog.set_level(logging.DEBUG)
    clock = ManualClock(1_000_000)
    sent, delivered = anyio.create_memory_object_stream[Welcome](10)

    async def deliver(stream_id: str, command: Any, /, *, command_id: str) -> None:
        if command.address == GRACE:
            raise ValueError(f"no such address: {command.address}")
        await sent.send(command)

    def microseconds() -> int:
        return round(clock.now() * 1_000_000)

    async with opened(tmp_path, clock=microseconds) as journal:
        manager = ProcessManager(
            journal, "welcome", WELCOMING, events=Registered | Reminded, commands=Welcome, deliver=deliver,
            clock=clock, wall_clock=microseconds, state_type=tuple[str, ...], snapshot_every=1, attempts=1,
        )  # fmt: skip
        async with manager.running():
            stream = journal.event_stream("people", Registered)
            await stream.persist([Registered("ada", ADA), Registered("grace", GRACE)])
            assert await delivered.receive() == Welcome("ada", ADA)
            assert files_with(ADA, tmp_path) == files_with(GRACE, tmp_path) == []
            await journal.forget("ada")
            await clock.advance(timedelta(minutes=5).total_seconds())
            assert await delivered.receive() == Welcome("ada", "('',) ")
        assert files_with(ADA, tmp_path) == files_with(GRACE, tmp_path) == []
    assert ADA not in caplog.text
    assert GRACE not in caplog.text
    sent.close()
    delivered.close()


@pytest.mark.slow
async def test_a_parked_event_is_recorded_without_the_text_of_the_error(tmp_path, caplog):
    async def deliver(stream_id: str, command: Any, /, *, command_id: str) -> None:
        raise AssertionError

    def react(record: RecordedEvent[Registered]) -> Send:
        raise ValueError(record.data.email)

    async with opened(tmp_path) as journal:
        receptor = Receptor(journal, "mails", react, events=Registered, commands=Welcome, deliver=deliver)
        async with receptor.running():
            await journal.event_stream("people", Registered).persist(Registered("ada", ADA))
            await journal.live_records(types="calliope.event-parked").run_first()
        target = InMemory[list[str]](list)
        projection = Projection("people", journal, target, attempts=1)
        projection.on(Registered)(lambda record, view: view.remove(record.data.email))
        with pytest.raises(Exception, match="ValueError; its text is left out") as caught:
            await projection.catch_up()
        assert ADA not in f"{caught.value} {caught.value.__cause__}"
        assert files_with(ADA, tmp_path) == []
    assert "ValueError; its text is left out, because a Registered has personal data" in caplog.text
    assert ADA not in caplog.text


@pytest.mark.slow
async def test_an_aggregate_in_memory_forgets(tmp_path):
    async with opened(tmp_path) as journal:
        addresses = book(journal)
        await addresses.execute("book", Registered("ada", ADA))
        assert (await addresses.load("book")).state == {"ada": ADA}
        await journal.forget("ada")
        executed = await addresses.execute("book", Moved("ada", "GB"))
        assert executed.state == {"ada": ""}
        assert (await addresses.load("book")).state == {"ada": ""}


@dataclass(frozen=True)
class Invited:
    customer_id: str
    email: Annotated[str | None, Personal("customer_id")]
    host_id: str
    host_email: Annotated[str | None, Personal("host_id")]


def passing_on_in_a_receptor(journal, deliver):
    def react(record: RecordedEvent[Invited]) -> Send:
        return Send(record.data, to="mails")

    return Receptor(journal, "mails", react, events=Invited, commands=Invited, deliver=deliver)


def passing_on_in_a_process(journal, deliver):
    def react(_: None, event: Invited):
        return [Send(event, to="mails"), SetDeadline("again", event, after=timedelta(days=1))]

    process = Process[None, Invited](None, lambda record: record.data.customer_id, react, lambda *_: None)
    return ProcessManager(journal, "mails", process, events=Invited, commands=Invited, deliver=deliver)


@pytest.mark.slow
@pytest.mark.parametrize("worker", [passing_on_in_a_receptor, passing_on_in_a_process])
async def test_a_worker_that_passes_on_an_erased_field_gives_the_person_no_new_key(tmp_path, worker):
    delivered: list[Invited] = []

    async def deliver(stream_id: str, command: Invited, /, *, command_id: str) -> None:
        delivered.append(command)

    async with opened(tmp_path) as journal:
        await journal.event_stream("invitations", Invited).persist(Invited("ada", ADA, "grace", GRACE))
        await journal.forget("ada")
        async with worker(journal, deliver).running():
            await until(lambda: delivered)
        assert delivered == [Invited("ada", None, "grace", GRACE)]
        assert not await remains_of(journal, "ada")
        assert files_with(GRACE, tmp_path) == []
