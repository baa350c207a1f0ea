"""What is left of a person after `forget`: nothing of their data in any file, and everything else."""

import io
import logging
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

import pytest

from calliope import (
    EventDecodingError,
    EventEncodingError,
    Journal,
    RecordedEvent,
    UntypedEvent,
    event,
    upcast,
)
from calliope.copying import copy_journal
from calliope.errors import KeyStoreError, MissingKeyError
from calliope.event_log import columns_of, export_json_lines, export_msgpack, import_rows, reader_of
from calliope.personal import KeyFile, Personal
from calliope.verification import verify_journal
from tests.unit.personal.people import ADA, GRACE, Happened, MessageSent, Moved, Registered, files_with, opened

pytestmark = pytest.mark.anyio

EVENTS = [Registered("ada", ADA), Moved("ada", "GB"), Registered("grace", GRACE, "555-0100")]
WITHOUT_ADA = [Registered("ada", ""), Moved("ada", "GB"), Registered("grace", GRACE, "555-0100")]


async def all_events(journal: Journal) -> list[Any]:
    return await journal.event_stream("people", Happened).query().run_collect()


@pytest.mark.slow
async def test_no_file_ever_contains_personal_data_and_forgetting_leaves_everything_else(tmp_path, caplog):
    caplog.set_level(logging.DEBUG)
    async with opened(tmp_path) as journal:
        stream = journal.event_stream("people", Happened)
        reply = await stream.persist(EVENTS)
        assert [record.data for record in reply.records] == EVENTS
        assert await all_events(journal) == EVENTS
        assert files_with(ADA, tmp_path) == files_with(GRACE, tmp_path) == []  # while the write-ahead log is there
        await journal.forget("ada")
        assert await all_events(journal) == WITHOUT_ADA
        assert [record.data for record in reply.records] == WITHOUT_ADA
    async with opened(tmp_path) as journal:
        assert await all_events(journal) == WITHOUT_ADA
        await journal.event_stream("people", Happened).persist(Registered("ada", ADA))  # she comes back
        assert (await all_events(journal))[-1] == Registered("ada", ADA)
    assert ADA not in caplog.text
    assert verify_journal(tmp_path / "shop.db").event_count == 5


async def test_data_about_two_people_is_forgotten_with_either_of_them(tmp_path):
    async with opened(tmp_path) as journal:
        stream = journal.event_stream("messages", Happened)
        await stream.persist([MessageSent("ada", "grace", "hello"), MessageSent("grace", "alan", "hi")])
        assert await journal.forget("ada", "nobody") == 1
        with pytest.raises(TypeError, match="nobody was forgotten"):
            await journal.forget(["grace"])  # type: ignore[arg-type]
        assert await stream.query().run_collect() == [
            MessageSent("ada", "grace", ""),
            MessageSent("grace", "alan", "hi"),
        ]


@pytest.mark.slow
async def test_a_backup_with_keys_made_before_forgets_them_when_it_is_opened(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(EVENTS)
    shutil.copy(tmp_path / "keys.db", tmp_path / "old-keys.db")
    async with opened(tmp_path) as journal:
        await journal.forget("ada")
    shutil.copy(tmp_path / "old-keys.db", tmp_path / "keys.db")
    with pytest.raises(KeyStoreError, match="there is no key store"):
        async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "new.db", read_only=True):
            pass
    async with opened(tmp_path, read_only=True) as journal:
        assert await all_events(journal) == WITHOUT_ADA
    with KeyFile(tmp_path / "keys.db") as keys:
        assert len(keys.ids_of(["ada", "grace"])) == 2  # a journal that is only read changes nothing
    async with opened(tmp_path) as journal:
        assert await all_events(journal) == WITHOUT_ADA
    with KeyFile(tmp_path / "keys.db") as keys:
        assert len(keys.ids_of(["ada", "grace"])) == 1


@pytest.mark.slow
async def test_a_copy_needs_the_same_keys_and_forgets_with_them(tmp_path):
    async with opened(tmp_path) as journal, Journal.open(tmp_path / "copy.db") as copy:
        await journal.event_stream("people", Happened).persist(EVENTS)
        await copy_journal(journal, copy)
        await journal.forget("ada")
    async with Journal.open(tmp_path / "copy.db", keys=tmp_path / "keys.db") as copy:
        assert await all_events(copy) == WITHOUT_ADA


@pytest.mark.slow
@pytest.mark.parametrize("form", ["jsonl", "msgpack"])
async def test_an_export_without_keys_can_be_imported_and_read_with_them(form, tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(EVENTS)
        await journal.forget("ada")
    lines, packed = io.StringIO(), io.BytesIO()
    async with Journal.open(tmp_path / "shop.db") as journal:
        records = journal.records(event_type=UntypedEvent)
        await (export_json_lines(records, lines) if form == "jsonl" else export_msgpack(records, packed))
    log = lines.getvalue().encode() if form == "jsonl" else packed.getvalue()
    assert GRACE.encode() not in log
    async with Journal.open(tmp_path / "imported.db") as journal:
        await import_rows(journal, reader_of(form)(io.BytesIO(log), columns_of(form, None, None, None)))
    async with Journal.open(tmp_path / "imported.db", keys=tmp_path / "keys.db") as journal:
        assert await all_events(journal) == WITHOUT_ADA


@pytest.mark.slow
async def test_without_the_right_keys_personal_data_are_an_error_and_never_empty(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(EVENTS)
    async with Journal.open(tmp_path / "shop.db") as journal:
        with pytest.raises(KeyStoreError, match="open the journal with its keys"):
            await all_events(journal)
        with pytest.raises(KeyStoreError, match="nothing was written; open the journal with its keys"):
            await journal.event_stream("people", Happened).persist(Registered("alan", "alan@x.org"))
        with pytest.raises(KeyStoreError, match="nobody was forgotten"):
            await journal.forget("ada")
        await journal.event_stream("people", Happened).persist(Moved("ada", "FR"))
    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "other.db") as journal:
        with pytest.raises(MissingKeyError, match="never in this key store"):
            await all_events(journal)


@pytest.mark.slow
async def test_replicated_streams_forget_without_a_node(tmp_path):
    async with opened(tmp_path) as journal:
        stream = journal.replicated_event_stream("people", Happened, replica_id="london", follows="observed")
        await stream.persist(Moved("ada", "GB"))
        await stream.persist(Registered("ada", ADA))
        assert await stream.query(1).run_collect() == [Registered("ada", ADA)]
        assert await journal.forget("ada") == 1
        assert await stream.query(1).run_collect() == [Registered("ada", "")]


async def test_a_repeated_persist_is_recognised_though_it_is_encrypted_anew(tmp_path):
    async with opened(tmp_path) as journal:
        stream = journal.event_stream("people", Happened)
        first = await stream.persist(EVENTS[0], event_id="request-1")
        again = await stream.persist(EVENTS[0], event_id="request-1")
        assert again == first
        assert await all_events(journal) == EVENTS[:1]


@pytest.mark.slow
async def test_errors_do_not_show_personal_data(tmp_path):
    async with opened(tmp_path) as journal:
        stream: Any = journal.event_stream("people", Registered)
        for wrong in (Registered("ada", ADA, 17), Registered("ada", [ADA])):  # type: ignore[arg-type]
            with pytest.raises(EventEncodingError) as caught:
                await stream.persist(wrong)
            assert "ada" not in str(caught.value)
        with pytest.raises(TypeError, match="a MessageSent with personal data is not an event"):
            await stream.persist(MessageSent("ada", "grace", "hello"))


async def test_a_payload_cannot_pass_off_an_encrypted_value_as_its_own(tmp_path):
    @dataclass
    class Anything:
        data: Any

    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Registered).persist(Registered("ada", ADA))
        [stolen] = await journal.event_stream("people", UntypedEvent).query().run_collect()
        with pytest.raises(EventEncodingError, match="reserved for encrypted values"):
            await journal.event_stream("other", Anything).persist(Anything(stolen.data["email"]))


@event("signed")
@dataclass
class SignedInTheFirstVersion:
    who: str
    name: Annotated[str, Personal("who")]


@event("signed", version=2)
@dataclass
class Signed:
    who: str
    full_name: str  # no longer marked, but stored encrypted
    place: str


@upcast(Signed, from_version=1)
def _name_is_full(payload: dict[str, Any]) -> dict[str, Any]:
    return {"who": payload["who"], "full_name": payload["name"], "place": "?"}


@pytest.mark.slow
async def test_upcasters_get_what_readers_get(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("signatures", SignedInTheFirstVersion).persist(
            [SignedInTheFirstVersion("ada", "Ada"), SignedInTheFirstVersion("grace", "Grace")]
        )
        await journal.forget("ada")
    async with opened(tmp_path) as journal:
        read = await journal.event_stream("signatures", Signed).query().run_collect()
        assert read == [Signed("ada", "", "?"), Signed("grace", "Grace", "?")]


@event("registered-later")
@dataclass
class Unreadable:
    customer_id: str
    email: int


@pytest.mark.slow
async def test_an_event_that_does_not_fit_its_class_is_reported_without_its_data(tmp_path):
    @event("registered-later")
    @dataclass
    class Before:
        customer_id: str
        email: Annotated[str, Personal("customer_id")]

    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Before).persist(Before("ada", ADA))
    async with opened(tmp_path) as journal:
        with pytest.raises(EventDecodingError, match="does not fit its class: ValidationError") as caught:
            await journal.event_stream("people", Unreadable).query().run_collect()
        assert ADA not in str(caught.value)
        assert caught.value.__suppress_context__


async def test_readers_across_streams_and_live_readers_get_the_same(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(EVENTS)
        assert await journal.records(types=Registered).map(_data).run_collect() == [EVENTS[0], EVENTS[2]]
        assert await journal.live_records(event_type=Happened).take(3).map(_data).run_collect() == EVENTS


def _data(record: RecordedEvent[Any]) -> Any:
    return record.data


async def test_a_file_that_is_no_store_of_keys_is_left_alone(tmp_path: Path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(EVENTS)
    before = (tmp_path / "shop.db").read_bytes()
    with pytest.raises(KeyStoreError, match="not one of keys"):
        KeyFile(tmp_path / "shop.db")
    assert (tmp_path / "shop.db").read_bytes() == before
    (tmp_path / "notes.txt").write_text("no database" * 1000)
    with pytest.raises(KeyStoreError, match="cannot be used"):
        KeyFile(tmp_path / "notes.txt")
    with pytest.raises(KeyStoreError, match="cannot be opened"):
        KeyFile(tmp_path / "missing" / "keys.db")
    with pytest.raises(TypeError, match="keys must be"):
        Journal.open("memory://", keys=17)  # type: ignore[arg-type]
