"""Searching a journal file: indexes skip most rows, and never a matching one."""

import asyncio
import sqlite3
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from calliope.errors import CorruptJournalError, CorruptRecordError
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import Selection, StoredRecord, StoredType
from calliope.stores.sqlite import SqliteStore, writer
from calliope.stores.sqlite.search import blocks, seeking, summary
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from calliope.testing.search_contract import backwards
from tests.unit.calliope.sqlite.damaged_journals import damages_of, execute
from tests.unit.calliope.sqlite.journal_files import format_of, opened, positions, write

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

BLOCK = 16
RARE_TYPE = Selection(types=frozenset({"Rare"}))
RARE = (RARE_TYPE, Selection(prefix="rare"), Selection(tags=frozenset({"rare"})), Selection(since=99, before=100))
STREAM_IDS = ("a", "a-1", "a-10", "a-2", "b", "é", "\uffff", "\U0010ffff", "l" * 70 + "1", "l" * 70 + "2", "12", "2")


@pytest.fixture
async def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, anyio_backend: str) -> Path:
    """A closed journal of 25 small blocks, whose event at position 100 differs from all others."""
    monkeypatch.setattr(blocks, "BLOCK_POSITIONS", BLOCK)
    requests = [append_of(f"{'az'[n % 2]}-{n % 7}", timestamp=n) for n in range(400)]
    requests[99] = append_of("rare", type="Rare", tags=("rare",), timestamp=99)
    for part in (requests[:105], requests[105:]):
        async with await opened(tmp_path / "journal.db") as store:
            await asyncio.gather(*map(store.append, part))
    return tmp_path / "journal.db"


@pytest.fixture
def visited(monkeypatch: pytest.MonkeyPatch) -> set[int]:
    """The blocks whose rows searches have read."""
    found, spans = set[int](), seeking.Seeker.spans

    def noted_spans(*arguments):
        for span in spans(*arguments):
            found.update(map(blocks.block_of, span.listed or range(span.low, span.high + 1)))
            yield span

    def noted_columns(connection, block, **options):
        found.add(block)
        return blocks.columns_of(connection, block, **options)

    monkeypatch.setattr(seeking.Seeker, "spans", noted_spans)
    monkeypatch.setattr(seeking, "columns_of", noted_columns)
    return found


@pytest.mark.slow
@pytest.mark.parametrize("listed", [0, 256])
async def test_a_search_reads_only_the_block_with_a_match_and_the_newest_one(
    path: Path, visited: set[int], monkeypatch: pytest.MonkeyPatch, listed: int
):
    for name in ("FEW_ROWS", "LISTED_ROWS_MAX", "STREAMS_MAX"):
        monkeypatch.setattr(seeking, name, listed)
    async with await opened(path, read_only=True) as store:
        for selection in RARE:
            assert await positions(store, selection) == [100]
    assert visited == {100 // BLOCK, 400 // BLOCK}
    assert (format_of(path), damages_of(path)) == (2, [])


@pytest.mark.slow
@pytest.mark.parametrize(
    "statement",
    [
        "DELETE FROM event_block; DROP TABLE event_block",  # as earlier releases leave a journal
        "DELETE FROM event_block WHERE block IN (3, 6)",
        "UPDATE event_block SET summary = (SELECT summary FROM event_block WHERE block = 0)",
        "UPDATE event_block SET summary = zeroblob(4)",
    ],
)
async def test_a_search_replaces_missing_and_damaged_summaries(path: Path, visited: set[int], statement: str):
    execute(path, statement)
    assert bool(damages_of(path)) == statement.startswith("UPDATE")
    for read_only, reads_more in [(True, True), (False, True), (True, False)]:
        visited.clear()
        async with await opened(path, read_only=read_only) as store:
            assert await positions(store, RARE_TYPE) == [100]
        assert (len(visited) > 2) == reads_more
    assert damages_of(path) == []


@pytest.mark.slow
async def test_a_read_only_journal_keeps_its_new_summaries_in_memory(
    path: Path, visited: set[int], monkeypatch: pytest.MonkeyPatch
):
    for name in ("FEW_ROWS", "LISTED_ROWS_MAX", "STREAMS_MAX"):
        monkeypatch.setattr(seeking, name, 0)
    execute(path, "DELETE FROM event_block WHERE block % 2")
    async with await opened(path, read_only=True) as store:
        for selection in RARE:
            await everything(store, selection)
            visited.clear()
            assert await positions(store, selection) == [100]
            assert len(visited) <= 2


async def test_stored_summaries_keep_their_meaning():
    stored = bytes.fromhex("94050992010292a161a1624e6446e4")
    assert summary.decode_summary(7, stored) == summary.Summary(5, 9, [1, 2], ["a", "b"])
    assert (blocks.bounds_of(7), summary.ID_CHARACTERS) == ((28_672, 32_767), 64)


async def test_verification_finds_a_summary_that_omits_an_event(path: Path):
    wrong = summary.encode_summary(6, summary.summary_of(["a"], [1], [0]))
    execute(path, f"UPDATE event_block SET summary = x'{wrong.hex()}' WHERE block = 6")
    assert damages_of(path) == ["summary of positions 96 to 111: it does not include all of their events"]


@pytest.mark.parametrize(("table", "selection"), [("recent_event_by_stream", RARE[1]), ("event_tag", RARE[2])])
async def test_an_index_that_another_program_changed_is_an_error(path: Path, table: str, selection: Selection):
    with closing(sqlite3.connect(path, isolation_level=None)) as other:
        assert other.execute(f"DELETE FROM {table} WHERE position = 100").rowcount == 1
    with pytest.raises(CorruptJournalError):
        async with await opened(path) as store:
            await everything(store, selection)


@pytest.mark.parametrize("position", [1, 159, 160, 390])
@pytest.mark.parametrize("statement", ["DELETE FROM event", "UPDATE event SET payload = x'00'"])
async def test_reading_backwards_stops_at_damage(path: Path, statement: str, position: int):
    execute(path, f"{statement} WHERE position = {position}")
    async with await opened(path) as store:
        page = await store.read_backwards(Selection(), before=position + 3, limit=9)
        assert [record.position for record in page.records] == [position + 2, position + 1]
        for before in (page.searched + 1, 401):
            with pytest.raises(CorruptRecordError, match=f"position {position}:"):
                await backwards(store, Selection(), before=before)


@pytest.mark.slow
async def test_a_backward_page_of_large_events_ends_early(path: Path):
    async with await opened(path) as store:
        await write(store, "abcdef", 2**20)
        assert len((await store.read_backwards(Selection(), before=999, limit=99)).records) == 4


def random_request(chance: Random, now: int) -> AppendRequest:
    stream_id = chance.choice(STREAM_IDS if chance.random() < 0.3 else STREAM_IDS[:2])
    tags = tuple(tag for tag, share in (("x", 0.5), ("y", 0.1)) if chance.random() < share)
    request = append_of(stream_id, *[b"1"] * chance.choice((1, 1, 1, 3, 12)), tags=tags, timestamp=now)
    rare = StoredType("Rare", chance.choice((1, 2)))
    return replace(
        request, events=[replace(each, type=rare) if chance.random() < 0.04 else each for each in request.events]
    )


def random_selection(chance: Random) -> Selection:
    conditions = {
        "stream_id": chance.choice(STREAM_IDS),
        "prefix": chance.choice(STREAM_IDS)[: chance.choice((1, 2, 3, 99))],
        "types": frozenset({"Rare"}),
        "tags": frozenset(chance.choice(("x", "y", "xy"))),
        "since": chance.randrange(30),
        "before": chance.randrange(30),
    }
    return Selection(skip_removed=True, **dict(chance.sample(list(conditions.items()), chance.choice((0, 1, 1, 2)))))


async def forwards(store: SqliteStore, selection: Selection, after: int, limit: int) -> list[StoredRecord]:
    page = await store.read_all(selection, after=after, limit=limit)
    assert page.complete or page.through > after
    return page.records + ([] if page.complete else await forwards(store, selection, page.through, limit))


@pytest.mark.parametrize("seed", [*range(3), *[pytest.param(seed, marks=pytest.mark.soak) for seed in range(3, 12)]])
@pytest.mark.slow
async def test_searches_agree_with_a_list_while_two_writers_append_and_remove(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
):
    chance, path = Random(seed), tmp_path / "journal.db"
    monkeypatch.setattr(blocks, "BLOCK_POSITIONS", chance.choice((5, 16)))
    monkeypatch.setattr(summary, "ID_RANGES_MAX", chance.choice((1, 3, 40)))
    monkeypatch.setattr(writer, "RECENT_ROWS_MAX", 25)
    log: list[StoredRecord] = []
    async with await opened(path) as one, await opened(path) as two:
        for now in range(30):
            store, victim = chance.choice((one, one, two)), chance.choice(STREAM_IDS)
            requests = [random_request(chance, now + chance.randint(-2, 2)) for _ in range(chance.randint(1, 8))]
            log += [record for records in await asyncio.gather(*map(store.append, requests)) for record in records]
            is_deleted = chance.random() < 0.2 and await store.delete_stream(victim)
            through = 9_999 if is_deleted else await store.remove_events(victim, through=chance.randrange(20))
            log = [record for record in log if record.stream_id != victim or record.sequence_number > through]
            for _ in range(4):
                for name in ("FEW_ROWS", "LISTED_ROWS_MAX", "STREAMS_MAX"):
                    monkeypatch.setattr(seeking, name, chance.choice((0, 50)))
                monkeypatch.setattr(seeking, "PAGE_EFFORT_MAX", chance.choice((1_100, 8_192)))
                selection, limit = random_selection(chance), chance.choice((7, 500))
                middle = chance.randint(0, log[-1].position)
                older = await backwards(one, selection, before=middle + 1, limit=limit)
                assert older[::-1] + await forwards(two, selection, middle, limit) == selection.among(log), selection
    assert damages_of(path) == []


@pytest.mark.parametrize(
    ("block", "checksum"),
    [(7, "3536aa9a"), (2**32 + 7, "3536aa9a"), (-2, "748bce02"), (-2251662374731756, "0046e81f")],
)
def test_a_block_number_beyond_32_bits_keeps_its_stored_checksum(block: int, checksum: str):
    stored, content = bytes.fromhex("940102910390" + checksum), summary.Summary(1, 2, [3], [])
    assert summary.encode_summary(block, content) == stored
    assert summary.decode_summary(block, stored) == content
