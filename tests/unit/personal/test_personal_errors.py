"""An error can quote a state, a view or anything that was loaded. Its text must reach neither a journal nor a log."""

import logging
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any, Literal

import anyio
import pytest

from calliope import EventDecodingError, Journal, UntypedEvent, event, upcast
from calliope.domain import (
    InMemory,
    Once,
    ParkedEvents,
    Process,
    ProcessManager,
    Projection,
    ProjectionParkedError,
    Receptor,
    Scheduler,
    Send,
    SetDeadline,
    SqlView,
    UnsavedSnapshotWarning,
)
from calliope.domain.projections.rebuilds.requests import RebuildRequests
from calliope.flow import Backoff
from calliope.personal import Personal
from calliope.streams.snapshots import UnreadableSnapshotWarning
from tests.unit.personal.addresses import TABLE, addresses, book
from tests.unit.personal.people import ADA, Moved, Registered, addresses_in, opened
from tests.unit.retention.journals import stored

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@dataclass(frozen=True)
class Charge:
    customer_id: str


@pytest.fixture
async def journal(caplog, anyio_backend):
    """A journal with two events. After the test, neither it nor the log may contain the address."""
    caplog.set_level(logging.DEBUG, "calliope")
    async with Journal.open("memory://", keys="memory://") as journal:
        await journal.event_stream("people", Registered | Moved).persist([Registered("ada", ADA), Moved("ada", "GB")])
        yield journal
        records = [record.data async for record in journal.records(prefix="calliope:", event_type=UntypedEvent)]
    assert ADA not in repr(records)
    assert ADA not in "".join(map(logging.Formatter().format, caplog.get_records("call")))


def fail(*arguments: object, **options: object) -> Any:
    raise ValueError(f"{ADA} does not fit")


def manager(journal, react, deliver=fail, evolve=lambda state, event: state, **options):
    process = Process("", lambda record: "ada", react, evolve, on_rejected=fail)
    return ProcessManager(
        journal, "p", process, events=Registered | Moved, commands=Charge, deliver=deliver, **{"attempts": 1, **options}
    )


def charge(state, event):
    return [Send(Charge("ada"), to="cards")] if isinstance(event, Moved) else []


async def test_a_process_fails_at_an_event_without_marks(journal):
    async with manager(journal, lambda state, event: fail() if isinstance(event, Moved) else []).running():
        await stored(journal, "event-parked")
    (parked,) = await ParkedEvents(journal).all()
    assert "ValueError; its text is left out" in parked.error
    assert "in fail" in parked.traceback


async def test_a_process_fails_at_the_event_of_a_deadline(journal):
    def react(state, event):
        if isinstance(event, Moved):
            return [SetDeadline("again", Registered("later", ADA), after=timedelta(0))]
        return fail() if event.customer_id == "later" else []

    async with manager(journal, react).running():
        await stored(journal, "event-parked")


async def test_a_process_cannot_be_loaded(journal, caplog):
    async with manager(journal, lambda state, event: []).running():
        await stored(journal, "process.event-received", 2)
    async with manager(journal, charge, evolve=fail).running():
        await journal.event_stream("people", Moved).persist(Moved("ada", "FR"))
        await stored(journal, "event-parked")
    assert "cannot load process" in caplog.text


async def test_a_command_without_marks_fails(journal):
    async with manager(journal, charge, attempts=2, backoff=Backoff(first_seconds=0.001)).running():
        await stored(journal, "event-parked")


@pytest.mark.slow
async def test_a_service_is_away(journal, caplog):
    errors, delivered = [ConnectionError(f"cannot send to {ADA}")], anyio.Event()

    async def deliver(stream_id, command, /, *, command_id):
        if errors:
            raise errors.pop()
        delivered.set()

    send = Send(Charge("ada"), to="cards")
    async with Receptor(journal, "r", lambda record: send, events=Moved, commands=Charge, deliver=deliver).running():
        await delivered.wait()
    assert "waits because of an outage: ConnectionError" in caplog.text


async def test_a_job_fails(journal):
    scheduler = Scheduler(journal, "s", {"mail": fail}, attempts=1)
    await scheduler.schedule("once", "mail", Once(datetime(2020, 1, 1, tzinfo=UTC)))
    async with scheduler.running():
        await stored(journal, "job.failed")


async def test_a_view_with_personal_data_fails_at_an_event_without_marks(journal):
    projection = Projection("people", journal, InMemory[list[str]](list), attempts=1)
    projection.on(Registered)(lambda record, view: None)
    projection.on(Moved)(fail)
    with pytest.raises(ProjectionParkedError, match="ValueError; its text is left out") as caught:
        await projection.catch_up()
    assert ADA in str(caught.value.__cause__.error)  # for a debugger


async def test_a_requested_rebuild_fails(journal, caplog):
    class Failing(InMemory[list[str]]):
        async def switch(self, name, rebuilt):
            fail()

    projection = Projection("people", journal, Failing(list))
    projection.on(Registered)(lambda record, view: None)
    requests = RebuildRequests(journal, "people")
    await requests.request()
    async with projection.running():
        await stored(journal, "rebuild-ended")
    assert "the requested rebuild failed" in caplog.text


async def test_a_view_without_personal_data_shows_the_text(journal):
    projection = Projection("countries", journal, InMemory[dict[str, int]](dict), attempts=1)
    projection.on(Moved)(lambda record, view: view[record.data.country])
    with pytest.raises(ProjectionParkedError, match="KeyError: 'GB'"):
        await projection.catch_up()


@pytest.mark.slow
async def test_the_state_of_a_process_cannot_be_saved(journal, recwarn):
    with_wrong_type = manager(journal, charge, evolve=lambda state, event: ADA, state_type=Charge, snapshot_every=1)
    async with with_wrong_type.running():
        await stored(journal, "event-parked")
    assert ADA not in str(recwarn.pop(UnsavedSnapshotWarning).message)


async def test_an_encrypted_snapshot_does_not_fit_its_type(journal):
    await journal.snapshots.save_snapshot("people", ADA, sequence_number=2)
    with pytest.warns(UnreadableSnapshotWarning) as warned:
        assert await journal.snapshots.load_snapshot("people", Literal["other"]) is None
    assert ADA not in str(warned[0].message)


async def error_of(journal, look_up, target=None, **options) -> str:
    """Return the error of a projection whose handler quotes what it has looked up."""
    projection = Projection("mails", journal, target or InMemory(list), attempts=1, **options)

    @projection.on(Moved)
    async def send(record, view) -> None:
        raise ValueError(await look_up(view))

    with pytest.raises(ProjectionParkedError) as caught:
        await projection.catch_up()
    return str(caught.value)


HIDDEN = "ValueError; its text is left out"


async def test_a_handler_quotes_the_result_of_a_command(journal, caplog):
    customers = book(journal)
    await customers.load("people")  # the handler then needs no key
    assert HIDDEN in await error_of(journal, lambda _: customers.execute("people", Moved("ada", "FR")))
    assert "on_forgotten" not in caplog.text


async def test_a_handler_quotes_a_view_in_memory(journal):
    projection, target = addresses_in(journal)
    await projection.catch_up()

    async def look_up(_):
        return target.view["ada"]

    assert HIDDEN in await error_of(journal, look_up)


@pytest.mark.slow
async def test_a_handler_quotes_another_table_in_its_first_batch(journal, tmp_path):
    path, sent = tmp_path / "views.db", "CREATE TABLE IF NOT EXISTS sent (id TEXT)"
    async with SqlView(path, TABLE) as people, SqlView(path, sent) as view:
        await addresses(journal, people).catch_up()
        assert HIDDEN in await error_of(journal, lambda rows: rows.fetch("SELECT email FROM person"), view)


async def test_a_handler_that_keeps_no_personal_data_may_have_them_from_anywhere(journal):
    assert HIDDEN in await error_of(journal, fail, keeps_personal_data=False)


@pytest.mark.parametrize("keeps", [False, True])
async def test_a_journal_without_keys_hides_texts_only_after_a_lookup(journal, keeps):
    async with Journal.open("memory://") as plain:
        await plain.event_stream("moves", Moved).persist(Moved("ada", "GB"))
        assert "KeyError: 'GB'" in await error_of(plain, lambda _: {}["GB"], keeps_personal_data=keeps)
        assert HIDDEN in await error_of(plain, lambda _: book(journal).load("people"), keeps_personal_data=keeps)


@event("errors-enrolled")
@dataclass
class EnrolledAtFirst:
    patient_id: str
    name: Annotated[str, Personal("patient_id")]


@event("errors-enrolled", version=2)
@dataclass
class Enrolled:
    patient_id: str
    initial: Annotated[str, Personal("patient_id")]


upcast(Enrolled, from_version=1)(lambda old: {**old, "initial": old["name"][0]})


@pytest.mark.slow
async def test_the_error_of_an_upcaster_points_to_the_erasure(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("patients", EnrolledAtFirst).persist(EnrolledAtFirst("ada", "Ada"))
        await journal.forget("ada")
    async with opened(tmp_path) as journal:
        with pytest.raises(EventDecodingError, match="may have met an erased value"):
            await journal.event_stream("patients", Enrolled).query().run_collect()
