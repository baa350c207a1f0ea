"""An event whose dicts have objects or tuples as keys passes through each feature that reads it without its class."""

import io
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Annotated

import anyio
import pytest

from calliope import Journal, StoredAs, UntypedEvent
from calliope.domain import JobRun, Receptor, Scheduler, Send
from calliope.domain.jobs.schedule import Once
from calliope.event_log.imported_rows import fingerprint
from calliope.event_log.msgpack_records import export_msgpack, read_msgpack
from calliope.events.payload import current_decoder, stored_type_of
from calliope.inspection import check_code
from calliope.inspection.clear_text import ClearText
from calliope.payload import decode_plain
from calliope.personal import Personal
from calliope.streams.saved_state import decoded_state
from tests.unit.personal.people import ADA, files_with, opened

pytestmark = pytest.mark.anyio

NEW_YEAR = datetime.fromisoformat("2027-01-01T00:30+02:00")


@dataclass(frozen=True)
class Shelf:
    aisle: int
    built: datetime


@dataclass
class Counted:
    by_shelf: dict[Shelf, int]
    by_place: Annotated[frozendict[tuple[int, int], datetime], StoredAs("places")]
    earlier: tuple[dict[Shelf, int], ...] = ()


@dataclass
class Inspected:
    person: str
    email: Annotated[str, Personal("person")]
    seen: Annotated[dict[Shelf, int], Personal("person")]
    counted: Counted


@pytest.fixture(params=[NEW_YEAR, NEW_YEAR.astimezone(UTC)], ids=["with an offset", "in UTC"])
def counted(request):
    shelves = {Shelf(1, request.param): 30, Shelf(2, request.param): 4}
    return Counted(shelves, frozendict({(3, 14): request.param}), (dict(shelves),))


async def stored_payload(journal: Journal, stream_id: str) -> bytes:
    return (await journal.store.read_stream(stream_id, after=0, limit=1)).records[0].payload


async def test_it_is_exported_and_imported_as_it_was_stored(memory_journal, counted):
    await memory_journal.event_stream("stock", Counted).persist(counted)
    await export_msgpack(memory_journal.records(event_type=UntypedEvent), file := io.BytesIO())
    [row] = read_msgpack(io.BytesIO(file.getvalue()))
    assert row.event.payload == await stored_payload(memory_journal, "stock")
    assert repr(current_decoder(Counted).one(row.event.payload)) == repr(counted)
    assert fingerprint(row.event, "stock", None)
    assert [*decode_plain(row.event.payload)["by_shelf"].values()] == [30, 4]


async def test_it_is_copied_as_plain_data(memory_journal, counted):
    await memory_journal.event_stream("stock", Counted).persist(counted)
    plain = await memory_journal.event_stream("stock", UntypedEvent).query().run_first()
    await memory_journal.event_stream("copy", UntypedEvent).persist(plain)
    assert repr(await memory_journal.event_stream("copy", Counted).query().run_first()) == repr(counted)


async def test_its_personal_fields_are_encrypted_and_erased(tmp_path, counted):
    inspected = Inspected("ada", ADA, counted.by_shelf, counted)
    async with opened(tmp_path) as journal:
        await (stream := journal.event_stream("stock", Inspected)).persist(inspected)
        assert repr(await stream.query().run_first()) == repr(inspected)
        assert await check_code(journal, Inspected)
        await journal.forget("ada")
        assert await stream.query().run_first() == replace(inspected, email="", seen={})
    assert not files_with(ADA, tmp_path)


async def test_personal_data_in_clear_text_are_found_beside_them(memory_journal, counted):
    await memory_journal.event_stream("stock", Counted).persist(counted)
    plain = await memory_journal.event_stream("stock", UntypedEvent).query().run_first()
    data = {"person": "ada", "email": ADA, "counted": plain.data}
    await memory_journal.event_stream("old", UntypedEvent).persist(UntypedEvent("Unmarked", data))
    clear = ClearText({"ada"}, lambda name: [Inspected])
    clear.look_at((await memory_journal.store.read_stream("old", after=0, limit=1)).records[0])
    assert clear.stream_ids == {"old"}


async def test_it_is_the_command_of_a_receptor(memory_journal, counted):
    sent, received = anyio.create_memory_object_stream[Counted](1)

    async def deliver(stream_id, command, /, *, command_id):
        sent.send_nowait(command)

    await memory_journal.event_stream("stock", Counted).persist(counted)
    receptor = Receptor(
        memory_journal, "r", lambda record: Send(record.data, to="x"), events=Counted, commands=Counted, deliver=deliver
    )
    with sent, received, anyio.fail_after(30):
        async with receptor.running():
            assert repr(await received.receive()) == repr(counted)


async def test_it_is_the_data_of_a_job(memory_journal, counted):
    async def count(run: JobRun[Counted]) -> None:
        """Declare the type of the data."""

    scheduler = Scheduler(memory_journal, "stock", {"count": count})
    await scheduler.schedule("yearly", "count", Once(datetime(2100, 1, 1, tzinfo=UTC)), data=counted)
    assert repr((await Scheduler(memory_journal, "stock", {"count": count}).job("yearly")).data) == repr(counted)


async def test_it_is_a_state_whose_snapshot_has_no_header(memory_journal, counted):
    await memory_journal.event_stream("stock", Counted).persist(counted)
    payload = await stored_payload(memory_journal, "stock")
    assert decoded_state(payload, Counted, stored_type_of(Counted), 1) == counted
