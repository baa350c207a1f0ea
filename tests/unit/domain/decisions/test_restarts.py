"""A restart changes neither the cost of a decision nor what it may read, and no note hides an event."""

from dataclasses import dataclass

import pytest

from calliope import EventsRemovedError, Journal, Query, event, upcast
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import Attributes, NewEvent, StoredType, encode_plain
from calliope.streams.conditional import untagged
from calliope.streams.conditional.notes import NOTES_ID, SPARE_DISTANCE

pytestmark = pytest.mark.anyio

decoded: list[None] = []
HALLS = {"a": "north"}


@event("restarts.sold", tags="concert:{concert}")
@dataclass
class Sold:
    concert: str

    def __post_init__(self):
        decoded.append(None)


@event("restarts.seated", version=2, tags="hall:{hall}")
@dataclass
class Seated:
    hall: str


@upcast(Seated, from_version=1)
def name_the_hall(payload: dict) -> dict:
    return {"hall": HALLS[payload["code"]]}


@pytest.fixture
def opened(tmp_path, monkeypatch):
    monkeypatch.setattr(untagged, "NOTE_POSITIONS", 10)
    return lambda name="j.db", **options: Journal.open(tmp_path / name, durability="relaxed", **options)


async def sold(journal: Journal, concert: str, **options) -> int:
    return len((await journal.read(Query(tags=f"concert:{concert}", types=Sold, **options))).records)


async def write(journal: Journal, data: dict, *tags: str, name: str = "restarts.sold", count: int = 20) -> None:
    for _ in range(count):
        new = NewEvent(StoredType(name, 1), encode_plain(data), Attributes(tags=tags))
        await journal.store.append(AppendRequest("old", "plain", [new], 0))


@pytest.mark.slow
@pytest.mark.parametrize("read_only", [False, True])
async def test_a_start_compares_only_the_events_after_the_note(opened, read_only):
    async with opened() as journal:
        await write(journal, {"concert": "old"}, "concert:old")
        await sold(journal, "new")
        await write(journal, {"concert": "new"}, count=1)
    decoded.clear()
    async with opened(read_only=read_only) as journal:
        assert await sold(journal, "other", skip_removed=True) == 0
        assert len(decoded) == 1 + 21  # the comparison, and the search up to the event without a tag
        assert await sold(journal, "new") == 1
    async with opened() as journal:
        assert await sold(journal, "new") == 1


async def test_a_note_does_not_count_after_an_upcaster_has_changed(opened, monkeypatch):
    async with opened() as journal:
        await write(journal, {"code": "a"}, "hall:north", name="restarts.seated")
        assert (await journal.read(Query(tags="hall:south", types=Seated))).events == []
        assert await journal.store.load_snapshot(NOTES_ID, through=0)
    monkeypatch.setitem(HALLS, "a", "south")
    async with opened() as journal:
        assert len((await journal.read(Query(tags="hall:south", types=Seated))).events) == 20


async def test_a_note_does_not_count_for_other_events_at_its_positions(opened):
    async with opened() as journal:
        await write(journal, {"concert": "old"}, "concert:old")
        await sold(journal, "new")
        note = await journal.store.load_snapshot(NOTES_ID, through=0)
    async with opened("restored.db") as restored:
        await restored.store.take_id(journal_id := journal.store.journal_id)
        await write(restored, {"concert": "new"})
        await restored.store.save_snapshot(note)
    async with opened("restored.db") as restored:
        assert (restored.id, await sold(restored, "new")) == (journal_id, 20)


@pytest.mark.slow
async def test_a_note_from_a_program_without_the_archive_does_not_hide_archived_events(opened, tmp_path):
    async with opened(archive=tmp_path / "a.db") as journal:
        await write(journal, {"concert": "new"})
        await journal.archive(stream_id="old", whole_streams=True)
    async with opened() as journal:
        assert await sold(journal, "new", skip_removed=True) == 0
    async with opened(archive=tmp_path / "a.db") as journal:
        assert await sold(journal, "new") == 20


@pytest.mark.slow
@pytest.mark.parametrize("has_decided", [False, True])
@pytest.mark.parametrize(("tag", "expected"), [("concert:old", [None, 0]), ("town:bonn", [None, None])])
async def test_a_removal_has_the_same_effect_before_and_after_a_restart(opened, has_decided, tag, expected):
    async def outcome(journal: Journal, concert: str) -> int | None:
        try:
            return await sold(journal, concert)
        except EventsRemovedError:
            return None

    async with opened() as journal:
        await write(journal, {"concert": "old"}, tag, count=2)
        await write(journal, {"concert": "old"}, "concert:old", count=1)
        if has_decided:
            await sold(journal, "new")
        async with opened() as operator:
            await operator.delete_events(stream_id="old")
        assert [await outcome(journal, "old"), await outcome(journal, "new")] == expected
    async with opened() as journal:
        assert [await outcome(journal, "old"), await outcome(journal, "new")] == expected


async def warnings_of_two_starts(opened, caplog, query: Query) -> list[str]:
    caplog.clear()
    for _ in range(2):
        async with opened() as journal:
            assert [(await journal.read(query)).events for _ in range(2)] == [[], []]
    return caplog.messages


@pytest.mark.slow
@pytest.mark.parametrize("tag", ["concert:old", "concert:no-17"])
async def test_removed_events_with_other_values_of_the_tag_cause_no_warning(opened, caplog, tag):
    async with opened() as journal:
        await write(journal, {"concert": "old"}, tag, count=2)
        await write(journal, {"concert": "last"}, "concert:last", count=1)
        await journal.delete_events(stream_id="old")
    messages = await warnings_of_two_starts(opened, caplog, Query(tags="concert:new", types=Sold))
    assert not messages


async def test_an_unreadable_event_can_be_removed(opened):
    async with opened() as journal:
        await write(journal, {"code": "unknown"}, name="restarts.seated", count=2)
        assert (await journal.delete_events(stream_id="old")).events == 1


async def test_deleted_events_without_tags_are_gone_before_a_restart_too(opened):
    async with opened() as journal:
        await write(journal, {"concert": "old"}, count=2)
        assert await sold(journal, "old") == 2
        await journal.delete_events(stream_id="old")
        assert await sold(journal, "old", skip_removed=True) == 1


@pytest.mark.slow
async def test_a_start_compares_few_events_if_the_record_of_the_note_was_deleted(opened):
    async with opened() as journal:
        await journal.event_stream("many", Sold).persist([Sold("old")] * 2 * SPARE_DISTANCE)
        await journal.event_stream("last", Sold).persist(Sold("old"))
        await sold(journal, "new")
        await journal.delete_stream("last")
    decoded.clear()
    async with opened() as journal:
        assert await sold(journal, "new") == 0
    assert len(decoded) <= SPARE_DISTANCE
