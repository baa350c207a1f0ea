"""Only the library writes its own streams, and a journal survives what others have already put there."""

import io
from dataclasses import dataclass

import pytest

from calliope import EventEncodingError, Journal, UntypedEvent
from calliope.errors import KeyStoreError
from calliope.event_log import (
    EventLogError,
    columns_of,
    export_csv,
    export_json_lines,
    import_rows,
    reader_of,
    without_reserved,
)
from calliope.personal import KeyFile
from calliope.personal.payloads import key_ids_in
from calliope.stores.record import encode_plain
from tests.unit.personal.people import ADA, GRACE, Happened, Registered, opened

pytestmark = pytest.mark.anyio

FORGOTTEN = "calliope.personal.forgotten"


def rows(text, form="jsonl"):
    return reader_of(form)(io.BytesIO(text.encode()), columns_of(form, None, None, None))


async def people(journal):
    return await journal.event_stream("people", Happened).query().run_collect()


async def exported(journal, export=export_json_lines):
    text = io.StringIO()
    await export(journal.records(event_type=UntypedEvent), text)
    return text.getvalue()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["plain", "replicated"])
@pytest.mark.parametrize("stream_id", ["calliope:forgotten", "calliope:keys", "calliope:removed"])
async def test_foreign_events_destroy_no_keys_and_forgetting_goes_on(stream_id, kind, tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist([Registered("ada", ADA), Registered("grace", GRACE)])
    with KeyFile(tmp_path / "keys.db") as keys:
        ids = [key_id.hex() for key_id in keys.ids_of(["ada", "grace"])]
    foreign = [UntypedEvent("Note", {"keys": ids}), UntypedEvent(FORGOTTEN, {"keys": ids}, 2)]
    foreign += [UntypedEvent(FORGOTTEN, data) for data in ({"keys": [*ids, "xy"]}, {"keys": [*ids, "00"]}, {}, 7)]
    async with Journal.open(tmp_path / "shop.db") as journal:
        if kind == "plain":
            await journal.event_stream(stream_id, UntypedEvent).persist(foreign)
        else:
            await journal.replicated_event_stream(
                stream_id, UntypedEvent, replica_id="berlin", follows="observed"
            ).persist(foreign)
    async with opened(tmp_path) as journal:
        assert await people(journal) == [Registered("ada", ADA), Registered("grace", GRACE)]
        before = await journal.forgotten_count()
        assert await journal.forget("ada") == 1
    async with opened(tmp_path) as journal:
        assert await people(journal) == [Registered("ada", ""), Registered("grace", GRACE)]
        assert await journal.forgotten_count() > before


async def test_a_row_of_an_ordinary_log_cannot_name_a_reserved_stream():
    log = "stream,type,time\na,Note,2026-03-02\ncalliope:forgotten,Note,2026-03-02\nb,Note,2026-03-02\n"
    async with Journal.open("memory://") as journal:
        with pytest.raises(EventLogError, match="line 3 names the stream 'calliope:forgotten', which is reserved"):
            await import_rows(journal, rows(log, "csv"))
        assert (await import_rows(journal, without_reserved(rows(log, "csv")))).added == 1
        assert [each.stream_id for each in await journal.streams().run_collect()] == ["a", "b"]


@pytest.mark.slow
async def test_reserved_streams_are_restored_only_into_a_journal_without_other_events(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(Registered("ada", ADA))
        await journal.forget("ada")
        log, table = await exported(journal), await exported(journal, export_csv)
    first, notice = log.splitlines(keepends=True)
    async with Journal.open("memory://") as journal:
        await import_rows(journal, rows(first))
        with pytest.raises(EventLogError, match=r"line 1 .* no other events than this export"):
            await import_rows(journal, rows(notice))
        assert [(await import_rows(journal, rows(log))).added for _ in range(2)] == [1, 0]
        assert await exported(journal) == log
    async with Journal.open("memory://") as journal:
        await journal.event_stream("other", UntypedEvent).persist(UntypedEvent("Note", {}))
        with pytest.raises(EventLogError, match="reserved"):
            await import_rows(journal, rows(first * 3 + notice))
        assert await journal.head() == 2
    async with Journal.open("memory://") as journal:
        assert (await import_rows(journal, rows(table, "csv"))).added == 1


@dataclass(frozen=True)
class Noted:
    values: dict[str, str]


async def test_a_value_with_the_name_of_encrypted_values_gets_a_clear_error(tmp_path):
    values = {"calliope.personal": "a"}
    async with opened(tmp_path) as journal:
        with pytest.raises(EventEncodingError, match="reserved for encrypted values"):
            await journal.event_stream("notes", Noted).persist(Noted(values))
    assert key_ids_in(encode_plain(values)) == set()


@pytest.mark.slow
async def test_a_plain_stream_in_the_place_of_the_shared_keys_can_be_deleted(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("calliope:keys", UntypedEvent).persist(UntypedEvent("Note", {}))
        stream = journal.replicated_event_stream("people", Happened, replica_id="berlin", follows="observed")
        with pytest.raises(KeyStoreError, match="calliope delete-stream JOURNAL calliope:keys"):
            await stream.persist(Registered("ada", ADA))
        assert await journal.delete_stream("calliope:keys")
        await stream.persist(Registered("ada", ADA))
        with pytest.raises(ValueError, match="Calliope needs these streams"):
            await journal.delete_stream("calliope:keys")
        assert await journal.forget("ada") == 1
