"""Archiving and deleting reach every stream, and hide no removal, with more streams and types than one step names."""

import tarfile
from pathlib import Path

import pytest

from calliope import EventsRemovedError, Journal, Query, UntypedEvent
from calliope.domain import InMemory
from calliope.retention import closed, index, ledger, parts, remover, stamps
from calliope.retention.closed import is_closed
from tests.unit.domain.accounts import Deposited
from tests.unit.retention.journals import amounts_in, numbers, read, write

pytestmark = pytest.mark.anyio

STREAMS = [f"v{number}" for number in range(7)]


@pytest.mark.parametrize("whole_streams", [False, True])
async def test_streams_on_every_page_are_archived_and_found_in_their_order(whole, bare, monkeypatch, whole_streams):
    monkeypatch.setattr(remover, "_IDS_AT_ONCE", 2)
    monkeypatch.setattr(index, "_ENTRIES_MAX", 1)
    written = await write(whole, STREAMS * 2)
    await whole.archive(prefix="v", whole_streams=whole_streams)

    assert [await numbers(bare, stream_id) for stream_id in STREAMS] == [[] if whole_streams else [2]] * len(STREAMS)
    assert await read(whole) == written


async def test_every_part_of_a_stream_id_that_was_often_used_again_is_deleted(site, whole, monkeypatch):
    monkeypatch.setattr(parts, "_IDS_AT_ONCE", 2)
    for _ in range(6):
        await write(whole, "vv")
        await whole.archive(prefix="v", whole_streams=True)
        await whole.reopen_stream("v")
    assert len(await site.archive.streams(prefix=parts.FURTHER_PARTS, after="", limit=100)) == 5

    await whole.delete_stream("v")
    assert await site.archive.streams(prefix=parts.FURTHER_PARTS, after="", limit=100) == []
    assert await read(whole, skip_removed=True) == []


async def test_a_decision_notices_removed_events_of_more_types_than_the_ledger_names(whole, bare, monkeypatch):
    monkeypatch.setattr(ledger, "GAPS_MAX", 2)
    for stream_id in STREAMS:
        await write(bare, [stream_id] * 2, name=f"Type of {stream_id}")
    await whole.archive(prefix="v", whole_streams=True)
    assert len((await ledger.ledger_of(bare.store)).gaps) == 3

    for stream_id in STREAMS:
        with pytest.raises(EventsRemovedError):
            await bare.read(Query(types=f"Type of {stream_id}"), event_type=UntypedEvent)


async def test_streams_that_an_earlier_release_archived_are_closed_on_every_page(tmp_path, monkeypatch):
    monkeypatch.setattr(closed, "_IDS_AT_ONCE", 1)
    with tarfile.open(Path(__file__).parents[2] / "data/stored/archive-1.tar.gz") as sample:
        sample.extractall(tmp_path, filter="data")
    async with Journal.open(tmp_path / "j.db") as journal:
        await journal.archive(tmp_path / "old.db", prefix="z")
        assert await is_closed(journal.store, None, "b")


async def test_a_view_continues_behind_a_deleted_event_whose_stamp_was_not_kept(bare, monkeypatch, caplog):
    monkeypatch.setattr(stamps, "STREAM_STAMPS_MAX", 1)
    view = InMemory(list)
    await bare.event_stream("old", Deposited).persist(Deposited(1))
    await amounts_in(bare, view).catch_up()
    await write(bare, ["old"] * 3)
    await bare.delete_stream("old")
    await bare.event_stream("new", Deposited).persist(Deposited(2))
    assert 1 not in dict((await ledger.ledger_of(bare.store)).stamps)

    await amounts_in(bare, view).catch_up()
    assert (view.view, caplog.messages) == ([1, 2], [])
