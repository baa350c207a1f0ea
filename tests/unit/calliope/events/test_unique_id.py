"""`RecordedEvent.unique_id` differs between events, and stays the same wherever an event goes."""

import io

import pytest

from calliope import Journal, RecordedEvent, UntypedEvent
from calliope.copying import copy_journal
from calliope.event_log import export_json_lines, import_rows, read_json_lines
from calliope.event_log.columns import EXACT_JSON_LINES
from calliope.stores.record import Attributes, StoredRecord, StoredType
from tests.unit.calliope.orders import Paid

pytestmark = pytest.mark.anyio


def unique_id(stream_id: str, timestamp: int, event_id: str | None = None) -> str:
    record = StoredRecord(7, stream_id, 1, StoredType("paid", 1), timestamp, b"", Attributes(event_id=event_id))
    return RecordedEvent(record, None, "0123456789abcdef").unique_id


async def unique_ids(journal: Journal) -> list[str]:
    return [record.unique_id async for record in journal.records()]


def test_the_values_never_change_because_other_systems_store_them():
    assert unique_id("a", 1, "run-1") == "b060dc6c-f834-527f-a679-33c63dc423ad"
    assert unique_id("a", 1) == "aaa05178-8071-5bb3-b80d-ce22599ad157"


def test_a_request_keeps_it_if_it_is_repeated_after_a_restore():
    assert unique_id("a", 1, "run-1") == unique_id("a", 2, "run-1") != unique_id("b", 1, "run-1")


def test_a_new_event_at_the_position_of_a_lost_one_gets_another():
    assert unique_id("a", 1) != unique_id("a", 2)


async def test_copies_and_exports_keep_it(journal: Journal):
    await journal.event_stream("plain", Paid).persist([Paid(1), Paid(2)], event_id="run-1")
    shared = journal.replicated_event_stream("shared", Paid, replica_id="berlin", follows="observed")
    await shared.persist([Paid(1), Paid(2)], event_id="run-1")
    expected = await unique_ids(journal)
    assert len(set(expected)) == 4
    await export_json_lines(journal.records(event_type=UntypedEvent), exported := io.StringIO())
    async with Journal.open("memory://") as copy, Journal.open("memory://") as imported:
        await copy_journal(journal, copy, plain_only=True)
        await import_rows(imported, read_json_lines(io.BytesIO(exported.getvalue().encode()), EXACT_JSON_LINES))
        assert await unique_ids(copy) == expected[:2]
        assert await unique_ids(imported) == expected
