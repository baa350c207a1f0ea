"""Journals write, search, decide and copy with more streams, blocks and snapshots than a cache or a page holds."""

from dataclasses import dataclass

import pytest

from calliope import ExpectedVersionError, Journal, Query, UntypedEvent, event
from calliope.copying import copied_snapshots, copy_journal
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import NewEvent, Selection, StoredType, decode_plain, encode_plain
from calliope.stores.rows import block_summary
from calliope.stores.sqlite import writer
from calliope.stores.sqlite.files import page_checksums
from calliope.stores.sqlite.search import blocks, seeking
from calliope.streams.conditional import notes, untagged

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

IDS = [f"id {number}" for number in range(7)]


@event("beyond.sold", tags="concert:{concert}")
@dataclass
class Sold:
    concert: str


@event("beyond.refunded", tags="concert:{concert}")
@dataclass
class Refunded:
    concert: str


async def test_a_stream_that_the_writer_no_longer_remembers_continues_at_its_version(tmp_path, monkeypatch):
    monkeypatch.setattr(writer, "STREAMS_REMEMBERED_MAX", 2)
    async with Journal.open(tmp_path / "j.db", durability="relaxed") as journal:
        streams = [journal.event_stream(stream_id, UntypedEvent) for stream_id in IDS]
        for version in range(2):
            for stream in streams:
                await stream.persist(UntypedEvent("Counted", version), expected_version=version)
        with pytest.raises(ExpectedVersionError):
            await streams[0].persist(UntypedEvent("Counted", 2), expected_version=1)


async def test_a_type_whose_note_was_dropped_has_its_tags_compared_again(tmp_path, monkeypatch):
    monkeypatch.setattr(notes, "NOTES_MAX", 1)
    monkeypatch.setattr(untagged, "NOTE_POSITIONS", 1)
    async with Journal.open(tmp_path / "j.db", durability="relaxed") as journal:
        for name in ("beyond.sold", "beyond.refunded"):
            without_tags = NewEvent(StoredType(name, 1), encode_plain({"concert": "a"}))
            await journal.store.append(AppendRequest("old", "plain", [without_tags], 0))
    for kind in (Sold, Refunded, Sold):
        async with Journal.open(tmp_path / "j.db", durability="relaxed") as journal:
            assert (await journal.read(Query(tags="concert:a", types=kind))).events == [kind("a")]
            assert len(decode_plain((await journal.store.load_snapshot(notes.NOTES_ID, through=0)).payload)) == 1


async def test_a_copy_has_the_snapshots_of_every_page(monkeypatch):
    monkeypatch.setattr(copied_snapshots, "IDS_AT_ONCE", 2)
    async with Journal.open("memory://") as source, Journal.open("memory://") as copy:
        for stream_id in IDS:
            await source.event_stream(stream_id, UntypedEvent).persist(UntypedEvent("Counted", 1))
            await source.snapshots.save_snapshot(stream_id, stream_id, sequence_number=1)
        await copy_journal(source, copy)
        assert [(await copy.snapshots.load_snapshot(stream_id, str)).state for stream_id in IDS] == IDS


async def test_a_search_finds_all_records_in_more_blocks_than_it_keeps_summaries_of(tmp_path, monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_POSITIONS", 2**20)  # so the writer stores no summary
    async with Journal.open(tmp_path / "j.db", durability="relaxed") as journal:
        for stream_id in IDS * 6:
            await journal.event_stream(stream_id, UntypedEvent).persist(UntypedEvent("Counted", 1))
    monkeypatch.setattr(blocks, "BLOCK_POSITIONS", 4)
    monkeypatch.setattr(blocks, "UNSAVED_MAX", 2)
    for name in ("FEW_ROWS", "LISTED_ROWS_MAX", "STREAMS_MAX"):
        monkeypatch.setattr(seeking, name, 0)
    made, summary_of = [], blocks.summary_of
    monkeypatch.setattr(blocks, "summary_of", lambda *columns: made.append(columns) or summary_of(*columns))

    async with Journal.open(tmp_path / "j.db", read_only=True) as journal:
        for _ in range(2):
            made.clear()
            found = await journal.records(prefix=IDS[0], event_type=UntypedEvent).run_collect()
            assert [record.position for record in found] == list(range(1, 42, 7))
            assert len(made) > 2


def test_a_block_with_more_tags_than_a_summary_names_is_searched_for_every_tag(monkeypatch):
    monkeypatch.setattr(block_summary, "NAMES_MAX", 2)
    tags = block_summary.digests(IDS)
    summary = block_summary.BlockSummary(0, 9, 0, 0, block_summary.id_ranges(["a"]), None, tags)
    assert tags is None
    assert all(summary.may_contain(Selection(tags=frozenset({tag}))) for tag in IDS)


@pytest.mark.slow
async def test_a_file_that_is_too_large_for_cleaning_its_pages_still_removes_events(tmp_path, monkeypatch):
    monkeypatch.setattr(page_checksums, "CLEANED_FILE_BYTES_MAX", 0)
    async with Journal.open(tmp_path / "j.db", durability="relaxed") as journal:
        for stream_id in IDS * 20:
            await journal.event_stream(stream_id, UntypedEvent).persist(UntypedEvent("Counted", "x" * 100))
        for stream_id in IDS[:-1]:
            await journal.delete_stream(stream_id)
    async with Journal.open(tmp_path / "j.db") as journal:
        left = await journal.records(prefix="id", event_type=UntypedEvent, skip_removed=True).run_collect()
        assert [record.stream_id for record in left] == IDS[-1:] * 20
