"""Aggregates and processes carry personal data encrypted, and forget them with everything else."""

import logging
from datetime import timedelta
from typing import Any

import anyio
import pytest

from calliope import RecordedEvent
from calliope.domain import InMemory, ProcessManager, Projection, Receptor, Send
from calliope.testing import ManualClock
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
