"""Readers notice a restore of which the journal knows nothing, also if the event at their position was removed."""

import pickle
from datetime import UTC, datetime

import msgspec
import pytest

from calliope import Condition, ConditionFailedError, Journal, Query
from calliope.copying import back_up
from calliope.domain import InMemory
from calliope.domain.projections.lineage import Lineage
from calliope.events.bookmark import Bookmark
from calliope.retention import stamps
from calliope.retention.ledger import Ledger, ledger_of
from calliope.retention.same_event import bookmark_at
from calliope.stores.notes import ids_with
from calliope.stores.protocol import AppendRequest, StoredSnapshot
from calliope.stores.record import NewEvent, StoredType, encode_plain
from calliope.streams.conditional.notes import Notes
from calliope.streams.epochs import FIRST
from calliope.web.feed_ids import REPLACED, id_at, why_stale
from tests.integration.backups.restores import SAMPLE, items_in, restore_unnoted
from tests.integration.backups.shop import Bought, buy

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("store", ["sqlite", "postgres", "nats"])
@pytest.mark.parametrize("lost", [2, 3], ids=["at an event", "at a ledger"])
@pytest.mark.parametrize("note_size", [1, 256], ids=["in notes", "in the ledger"])
async def test_only_readers_of_lost_events_start_again(new_url, store, lost, note_size, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(stamps, "NOTE_STAMPS_MIN", note_size)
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


@pytest.mark.parametrize("store", ["sqlite", "postgres", "nats"])
async def test_the_feed_of_a_stream_checks_its_last_removed_event(new_url, store, caplog):
    async with Journal.open(new_url(store)) as journal:
        stream = journal.event_stream("order-tea", Bought)
        for _ in range(3):  # the last request of a stream is never removed
            await stream.persist(Bought("tea"))
        earlier, seen = await id_at(stream, 1), await id_at(stream, 2)
        await journal.delete_events(stream_id="order-tea", older_than=datetime(2999, 1, 1, tzinfo=UTC))
        assert await why_stale(stream, seen) == ""
        assert await why_stale(stream, seen._replace(stamp=seen.stamp ^ 0xFF)) == REPLACED
        assert [await why_stale(stream, earlier) for _ in range(2)] == ["", ""]
    assert not caplog.messages


async def test_old_stamps_go_and_their_view_continues(monkeypatch, caplog):
    monkeypatch.setattr(stamps, "NOTE_STAMPS_MIN", 1)
    monkeypatch.setattr(stamps, "NOTES_KEPT", 2)
    view = InMemory[list[str]](list)
    async with Journal.open("memory://") as journal:
        await buy(journal, "tea")
        await items_in(view, journal)
        for _ in range(3):
            await buy(journal, "tea")
            await journal.delete_stream("order-tea")
        assert len([each async for each in ids_with(journal.store, "calliope:stamps:")]) == 2
        assert await items_in(view, journal) == ["tea"]
    assert not caplog.messages


async def test_stored_stamps_are_read():
    assert msgspec.convert(SAMPLE["ledger"], Ledger).stamps == ((5, 77),)
    note_id, payload = SAMPLE["stamps"]
    async with Journal.open("memory://") as journal:
        await buy(journal, "tea")
        await journal.delete_stream("order-tea")
        note = StoredSnapshot(note_id, 0, StoredType("calliope.stamps", 1), 0, bytes.fromhex(payload))
        await journal.store.save_snapshot(note)
        stamps = [(await bookmark_at(journal.reader, position)).stamp for position in (7, 8, 9)]
        assert stamps == [1 ^ FIRST, None, 2 ^ FIRST]


def test_a_stored_lineage_and_a_stored_position_are_read():
    text, anchor = SAMPLE["lineage"]
    assert Lineage.parse(text) == Lineage(anchor, 2, cannot_be_ordered=True, notices_unknown=True)
    assert str(Lineage.parse(text)) == text
    assert int(text.partition(" forgotten=")[2]) == 2, "as earlier releases read it"
    position = pickle.loads(bytes.fromhex(SAMPLE["position"]))
    assert (position, position.bookmark_for([SEAT.selection])) == (9, Bookmark(7, 123, 5))


async def test_what_stays_of_a_deleted_event_does_not_depend_on_its_payload():
    left = []
    for pin in ("1234", "9876"):
        async with Journal.open("memory://") as journal:
            await journal.store.take_id("0123456789abcdef")
            event = NewEvent(StoredType("PinSet", 1), encode_plain(pin))
            await journal.store.append(AppendRequest("card", "plain", [event], 1))
            anchor = await Notes(journal.store).anchor(1)
            await journal.delete_stream("card")
            left.append((anchor, dict((await ledger_of(journal.store)).stamps)[1]))
    assert left[0] == left[1]


SEAT = Query(tags="seat:7")


async def book(journal: Journal, name: str, unless: Condition | None = None) -> None:
    await journal.event_stream("seats", Bought).persist(Bought(name), tags="seat:7", unless=unless, event_id=name)


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
@pytest.mark.parametrize("kept", ["bookmark", "position", "changed"])
@pytest.mark.parametrize("booked", ["never", "before the backup", "and lost", "after the restore"])
async def test_a_kept_condition_fails_if_a_restore_has_changed_its_events(new_url, store, kept, booked, tmp_path):
    first, second = new_url(store), new_url(store)
    async with Journal.open(first) as journal:
        await (book if booked == "before the backup" else buy)(journal, "Eve")
        await back_up(first, tmp_path / "backup")
        await (book if booked == "and lost" else buy)(journal, "Kim")
        seen = await journal.read(SEAT, event_type=Bought)
    unless = (
        seen.changed if kept == "changed" else Condition(SEAT, after=pickle.loads(pickle.dumps(getattr(seen, kept))))
    )
    await restore_unnoted(tmp_path / "backup", second)
    async with Journal.open(second) as journal:
        await (book if booked == "after the restore" else buy)(journal, "Ben")
        if booked in ("and lost", "after the restore"):
            with pytest.raises(ConditionFailedError):
                await book(journal, "Ada", unless)
            unless = Condition(SEAT, after=(await journal.read(SEAT, event_type=Bought)).bookmark)
        await book(journal, "Ada", unless)
        await book(journal, "Ada", seen.changed)  # a repeated event id is recognised first


async def test_a_read_does_not_continue_after_a_lost_event(new_url, tmp_path):
    first, second = new_url("sqlite"), new_url("sqlite")
    async with Journal.open(first) as journal:
        await back_up(first, tmp_path / "backup")
        await book(journal, "Kim")
        seen = await journal.read(SEAT, after=(await journal.read(SEAT)).position)
    await restore_unnoted(tmp_path / "backup", second)
    async with Journal.open(second) as journal:
        await book(journal, "Ben")
        for after in (seen.position, seen.bookmark):
            with pytest.raises(ValueError, match="from before a restore"):
                await journal.read(SEAT, after=after)


async def test_bare_numbers_work(caplog):
    async with Journal.open("memory://") as journal:
        await book(journal, "Eve", Condition(SEAT, after=0))
        for name, keep in [("Ada", lambda position: position), ("Ben", int), ("Kim", str)]:
            await book(journal, name, Condition(SEAT, after=keep((await journal.read(SEAT)).position)))
    assert not caplog.messages


@pytest.mark.parametrize("query", [SEAT, Query(), Query(tags="seat:8")])
async def test_a_position_of_any_read_works_in_another_process(tmp_path, query, caplog):
    async with Journal.open(tmp_path / "j.db") as journal:
        await book(journal, "Eve")
        await buy(journal, "tea")
        seen = await journal.read(query)
    async with Journal.open(tmp_path / "j.db") as journal:
        await book(journal, "Ada", Condition(SEAT, after=seen.position))
        with pytest.raises(ConditionFailedError):
            await book(journal, "Ben", Condition(SEAT, after=seen.position))
    assert not caplog.messages


@pytest.mark.parametrize("text", ["", "-1", "7-xyz", "9" * 19])
def test_an_invalid_bookmark_is_refused(text):
    with pytest.raises(ValueError, match="after must be"):
        Condition(SEAT, after=text)
