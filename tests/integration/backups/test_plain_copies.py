"""Readers notice a restore of which the journal knows nothing, also if the event at their position was removed."""

import json
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest

from calliope import Condition, ConditionFailedError, Journal, Query
from calliope.copying import back_up, restore
from calliope.domain import InMemory
from calliope.retention import checksums
from calliope.retention.ledger import Ledger
from calliope.retention.same_event import checksum_at
from calliope.stores.notes import ids_with
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from calliope.stores.restoring import RESTORED_ID
from calliope.web.feed_ids import REPLACED, FeedId, id_at, why_stale
from tests.integration.backups.shop import Bought, buy
from tests.integration.backups.test_restored_views import items_in

pytestmark = pytest.mark.anyio

SAMPLE = json.loads((Path(__file__).parents[2] / "data/stored/restores-1.json").read_text())


async def restore_unnoted(backup: Path, url: str) -> None:
    await restore(backup, url)
    async with Journal.open(url) as journal:
        await journal.store.delete_snapshots(RESTORED_ID, keep=0)


@pytest.mark.parametrize("store", ["sqlite", "postgres", "nats"])
@pytest.mark.parametrize("lost", [2, 3], ids=["at an event", "at a ledger"])
@pytest.mark.parametrize("note_size", [1, 256], ids=["in notes", "in the ledger"])
async def test_only_readers_of_lost_events_start_again(new_url, store, lost, note_size, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(checksums, "NOTE_CHECKSUMS_MIN", note_size)
    view, behind, first, second = InMemory[list[str]](list), InMemory[list[str]](list), new_url(store), new_url(store)
    async with Journal.open(first) as journal:
        await buy(journal, "tea", "old")
        await items_in(behind, journal)
        kept_id = await id_at(journal, await journal.head())
        await back_up(first, tmp_path / "backup")
        await buy(journal, *["lost", "gone", "away"][:lost])
        await items_in(view, journal)
        lost_id = await id_at(journal, await journal.head())
    await restore_unnoted(tmp_path / "backup", second)
    async with Journal.open(second) as journal:
        await buy(journal, "milk", "deleted")
        for item in ("old", "deleted"):
            await journal.delete_stream(f"order-{item}")
        assert await items_in(view, journal) == ["tea", "milk"]
        assert await items_in(behind, journal) == ["tea", "old", "milk"]
        assert [await why_stale(journal, each) for each in (kept_id, lost_id)] == ["", REPLACED]
    assert "has no checksum" not in caplog.text


@pytest.mark.parametrize("store", ["sqlite", "postgres", "nats"])
async def test_the_feed_of_a_stream_checks_its_last_removed_event(new_url, store):
    async with Journal.open(new_url(store)) as journal:
        stream = journal.event_stream("order-tea", Bought)
        await stream.persist([Bought("tea")] * 3)
        seen = await id_at(stream, 2)
        await journal.delete_events(stream_id="order-tea", older_than=datetime(2999, 1, 1, tzinfo=UTC))
        assert await why_stale(stream, seen) == ""
        assert await why_stale(stream, FeedId(2, seen.checksum ^ 1)) == REPLACED


async def test_old_checksums_go_and_their_view_continues_with_one_warning(monkeypatch, caplog):
    monkeypatch.setattr(checksums, "NOTE_CHECKSUMS_MIN", 1)
    monkeypatch.setattr(checksums, "NOTES_KEPT", 2)
    view = InMemory[list[str]](list)
    async with Journal.open("memory://") as journal:
        await buy(journal, "tea")
        await items_in(view, journal)
        for _ in range(3):
            await buy(journal, "tea")
            await journal.delete_stream("order-tea")
        assert len([each async for each in ids_with(journal.store, "calliope:checksums:")]) == 2
        assert await items_in(view, journal) == ["tea"]
    assert caplog.text.count("view 'items' continues after an event") == 1


async def test_stored_checksums_are_read():
    assert msgspec.convert(SAMPLE["ledger"], Ledger).checksums == ((5, 77),)
    note_id, payload = SAMPLE["checksums"]
    async with Journal.open("memory://") as journal:
        await buy(journal, "tea")
        await journal.delete_stream("order-tea")
        note = StoredSnapshot(note_id, 0, StoredType("calliope.checksums", 1), 0, bytes.fromhex(payload))
        await journal.store.save_snapshot(note)
        assert [await checksum_at(journal.reader, position) for position in (7, 8, 9)] == [1, None, 2]


SEAT = Query(tags="seat:7")


async def book(journal: Journal, name: str, unless: Condition | None = None) -> None:
    await journal.event_stream("seats", Bought).persist(Bought(name), tags="seat:7", unless=unless, event_id=name)


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
@pytest.mark.parametrize("as_text", [True, False])
@pytest.mark.parametrize("booked", ["never", "before the backup", "and lost", "after the restore"])
async def test_a_kept_condition_fails_if_a_restore_has_changed_its_events(new_url, store, as_text, booked, tmp_path):
    first, second = new_url(store), new_url(store)
    async with Journal.open(first) as journal:
        await (book if booked == "before the backup" else buy)(journal, "Eve")
        await back_up(first, tmp_path / "backup")
        await (book if booked == "and lost" else buy)(journal, "Kim")
        seen = await journal.read(SEAT, event_type=Bought)
    unless = Condition(SEAT, after=seen.bookmark) if as_text else seen.changed
    await restore_unnoted(tmp_path / "backup", second)
    async with Journal.open(second) as journal:
        await (book if booked == "after the restore" else buy)(journal, "Ben")
        if booked in ("and lost", "after the restore"):
            with pytest.raises(ConditionFailedError):
                await book(journal, "Ada", unless)
            unless = Condition(SEAT, after=(await journal.read(SEAT, event_type=Bought)).bookmark)
        await book(journal, "Ada", unless)
        await book(journal, "Ada", seen.changed)  # a repeated event id is recognised first


async def test_numbers_still_work_after_a_restore_with_one_warning(new_url, tmp_path, caplog):
    first, second = new_url("sqlite"), new_url("sqlite")
    async with Journal.open(first) as journal:
        await buy(journal, "tea")
        await book(journal, "Eve", Condition(SEAT, after=1))
        await back_up(first, tmp_path / "backup")
    await restore(tmp_path / "backup", second)
    async with Journal.open(second) as journal:
        for name, warnings in [("Ada", 0), ("Ben", 1), ("Kim", 1)]:
            await book(journal, name, Condition(SEAT, after=await journal.head()))
            assert caplog.text.count("Keep seen.bookmark") == warnings


@pytest.mark.parametrize("text", ["", "-1", "7-xyz", "9" * 19])
def test_an_invalid_bookmark_is_refused(text):
    with pytest.raises(ValueError, match="after must be"):
        Condition(SEAT, after=text)
