"""The index of types in a journal file: a search reads only the rows of a rare type, and misses none."""

import asyncio
import gzip
import sqlite3
from contextlib import closing
from pathlib import Path
from random import Random

import anyio
import apsw
import pytest

from calliope.errors import CorruptRecordError
from calliope.stores.conditions import JointAppend
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.sqlite import SqliteStore
from calliope.stores.sqlite.search import blocks, by_type, seeking
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from tests.helpers.by_type import (
    PART,
    RARE_PLACES,
    RARE_TYPE,
    WITH_COMMON_TAG,
    check_random_search,
    haystack,
    random_request,
    use_small_parts,
)
from tests.unit.calliope.sqlite.damaged_journals import damages_of, execute
from tests.unit.calliope.sqlite.journal_files import format_of, opened, positions

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SAMPLE = Path(__file__).parents[3] / "data" / "stored" / "type-index-1.db.gz"
WITHOUT_INDEX = "DELETE FROM event_block WHERE block < 0"
ENTRIES = "block < -2"
RARE_AND_NEWEST_ROWS = {22, 150, 152, 334, 400}


@pytest.fixture
async def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, anyio_backend: str) -> Path:
    """A closed journal of 50 small parts, with a complete index."""
    use_small_parts(monkeypatch)
    async with await opened(tmp_path / "journal.db") as store:
        await asyncio.gather(*map(store.append, haystack()))
        await until_indexed(store)
    return tmp_path / "journal.db"


@pytest.fixture
def visited(monkeypatch: pytest.MonkeyPatch) -> set[int]:
    """The positions at which searches have looked for rows."""
    found, spans = set[int](), seeking.Seeker.spans

    def noted_spans(seeker, *arguments):
        for span in spans(seeker, *arguments):
            found.update(span.listed or range(span.low, min(span.high, seeker._head) + 1))
            yield span

    monkeypatch.setattr(seeking.Seeker, "spans", noted_spans)
    return found


async def until_indexed(store: SqliteStore) -> None:
    """Search once, and wait for the work that this starts."""
    await store.read_all(RARE_TYPE, after=0, limit=1)
    with anyio.fail_after(300):
        while await store._read(lambda reader: by_type.end_of_index(reader.connection)) < 400 // PART:  # noqa: ASYNC110 - a table has no event
            await anyio.sleep(0.005)


@pytest.mark.slow
@pytest.mark.parametrize("selection", [RARE_TYPE, WITH_COMMON_TAG])
async def test_a_search_reads_only_the_rows_of_a_rare_type_and_the_newest_part(
    path: Path, visited: set[int], selection: Selection
):
    async with await opened(path, read_only=True) as store:
        assert await positions(store, selection) == RARE_PLACES
    assert visited == RARE_AND_NEWEST_ROWS
    assert (format_of(path), damages_of(path)) == (2, [])


@pytest.mark.slow
@pytest.mark.parametrize(
    "statement",
    [
        WITHOUT_INDEX,
        "DELETE FROM event_block; DROP TABLE event_block",
        "UPDATE event_block SET summary = x'00' WHERE block = -2",
    ],
)
async def test_a_search_is_right_without_the_index_and_has_it_built(path: Path, visited: set[int], statement: str):
    execute(path, statement)
    async with await opened(path, read_only=True) as store:
        assert await positions(store, RARE_TYPE) == RARE_PLACES
    assert visited >= set(range(1, 401))
    async with await opened(path) as store:
        await until_indexed(store)
        visited.clear()
        assert await positions(store, RARE_TYPE) == RARE_PLACES
    assert (visited, damages_of(path)) == (RARE_AND_NEWEST_ROWS, [])


@pytest.mark.slow
async def test_each_commit_adds_one_step_and_reads_it_without_the_lock(path: Path, monkeypatch: pytest.MonkeyPatch):
    execute(path, WITHOUT_INDEX)
    steps, step_from = [], by_type.step_from

    def noted(connection, first, end):
        steps.append((first, connection.in_transaction))
        return step_from(connection, first, end)

    monkeypatch.setattr(by_type, "step_from", noted)
    async with await opened(path) as store:
        for _ in range(3):
            await store.append(append_of("a"))
    assert steps == [(0, False), (6, False), (11, False)]


@pytest.mark.slow
async def test_a_large_batch_is_indexed_by_its_own_commit(path: Path):
    async with await opened(path) as store:
        await store.append_jointly(JointAppend([append_of("a")] * 2 * PART))
        assert await store._read(lambda reader: by_type.end_of_index(reader.connection)) == 400 // PART + 2


@pytest.mark.slow
async def test_rows_that_cannot_be_read_for_the_index_do_not_stop_writing(path: Path, monkeypatch: pytest.MonkeyPatch):
    execute(path, WITHOUT_INDEX)

    def fail(*_):
        raise apsw.CorruptError

    monkeypatch.setattr(by_type, "step_from", fail)
    async with await opened(path) as store:
        assert (await store.append(append_of("a", type="Rare")))[0].position == 401
        assert await positions(store, RARE_TYPE) == [*RARE_PLACES, 401]


@pytest.mark.slow
async def test_damaged_entries_hide_nothing(path: Path):
    execute(path, f"UPDATE event_block SET summary = zeroblob(9) WHERE {ENTRIES}")
    async with await opened(path) as store:
        assert await positions(store, RARE_TYPE) == RARE_PLACES


@pytest.mark.slow
async def test_a_row_with_damaged_types_is_reported_by_a_search(path: Path):
    execute(path, f"{WITHOUT_INDEX}; UPDATE event SET type = x'c1' WHERE position = 150")
    async with await opened(path) as store:
        await until_indexed(store)
        with pytest.raises(CorruptRecordError, match="150"):
            await everything(store, RARE_TYPE)


@pytest.mark.slow
async def test_verification_finds_a_missing_entry(path: Path):
    execute(path, f"DELETE FROM event_block WHERE block = {-(2**51) + 3 * 2**37 + 333 // PART}")
    assert damages_of(path) == ["index of types for positions 328 to 335: it does not include all of their events"]


@pytest.mark.slow
async def test_types_with_high_numbers_are_found(path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(by_type, "TYPES_MAX", 2)
    execute(path, WITHOUT_INDEX)
    async with await opened(path) as store:
        await until_indexed(store)
        assert await positions(store, RARE_TYPE) == RARE_PLACES


@pytest.mark.slow
async def test_entries_are_deleted_with_the_last_row_of_their_part(path: Path):
    async with await opened(path) as store:
        assert await store.delete_stream("s-0")
        assert await positions(store, Selection(types=RARE_TYPE.types, skip_removed=True)) == [333]
    with closing(sqlite3.connect(path)) as connection:
        keys = [key for (key,) in connection.execute("SELECT block FROM event_block WHERE block < -2")]
    assert min(key % 2**37 for key in keys) == 200 // PART


async def test_the_stored_sample_keeps_its_meaning(tmp_path: Path, visited: set[int]):
    (tmp_path / "sample.db").write_bytes(gzip.decompress(SAMPLE.read_bytes()))
    async with await opened(tmp_path / "sample.db") as store:
        assert await positions(store, RARE_TYPE) == [701, 1_402]
    assert visited == {701, 1_402, *range(2_048, 2_104)}
    assert damages_of(tmp_path / "sample.db") == []


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.slow
async def test_searches_agree_with_a_list_while_two_writers_append_and_remove(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
):
    chance, path = Random(seed), tmp_path / "journal.db"
    use_small_parts(monkeypatch)
    monkeypatch.setattr(blocks, "BLOCK_POSITIONS", 4 * PART)
    monkeypatch.setattr(seeking, "_ENTRIES_MIN", chance.choice((1, 16)))
    monkeypatch.setattr(seeking, "COMMON_TAG_ROWS", 2)
    monkeypatch.setattr(seeking, "PAGE_EFFORT_MAX", chance.choice((100, 8_192)))
    log: list[StoredRecord] = []
    async with await opened(path) as one, await opened(path) as two:
        for now in range(30):
            store, victim = chance.choice((one, two)), chance.choice("abcd")
            requests = [random_request(chance, now) for _ in range(chance.randint(1, 12))]
            log += [record for records in await asyncio.gather(*map(store.append, requests)) for record in records]
            through = await store.remove_events(victim, through=chance.randrange(60))
            log = [record for record in log if record.stream_id != victim or record.sequence_number > through]
            for _ in range(4):
                await check_random_search(chance.choice((one, two)), log, chance)
    assert damages_of(path) == []
