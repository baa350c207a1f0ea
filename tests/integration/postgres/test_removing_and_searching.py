"""What removals and summaries leave in the tables of PostgreSQL, and how much a search reads."""

from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest

from calliope.errors import CorruptRecordError, EventsRemovedError, JournalFormatError, StorageError
from calliope.stores.conditions import JointAppend
from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.history import PostgresHistory
from calliope.stores.postgres.reading import ranges, search, summaries
from calliope.stores.postgres.reading.reader import PostgresReader
from calliope.stores.postgres.reading.statements import rows_between, rows_of_tags
from calliope.stores.postgres.removing import steps
from calliope.stores.record import Selection
from calliope.testing.everything import everything
from calliope.testing.requests import PAYLOAD, append_of
from calliope.testing.search_contract import backwards
from tests.helpers.postgres import new_schema, url_of_schema
from tests.helpers.searches import LEFT, RARE, check_searches, live_a_day, write_haystack
from tests.helpers.waiting import until
from tests.integration.postgres.statements import value_of

pytestmark = pytest.mark.anyio

ADDED = "event_summary, removed_range, removed_start"


@pytest.fixture
def url(postgres_url: str, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(summaries, "BLOCK_POSITIONS", 8)
    monkeypatch.setattr(ranges, "SCAN_POSITIONS_MAX", 20)
    monkeypatch.setattr(steps, "STEP_ROWS_MAX", 3)
    return url_of_schema(postgres_url, new_schema())


@pytest.fixture
async def store(url: str) -> AsyncIterator[PostgresStore]:
    async with aclosing(await PostgresStore.open(url)) as opened:
        yield opened


async def until_summarised(url: str) -> None:
    unsummarized = "SELECT head - (SELECT coalesce(max(last), 0) FROM event_summary) FROM journal"
    await until(lambda: value_of(url, unsummarized) <= 16, seconds=300)


async def test_the_format_changes_with_the_first_removed_event(url: str, store: PostgresStore) -> None:
    await write_haystack(store, 8)
    await store.remove_events("parked", through=0)
    await store.delete_stream("unknown")
    assert value_of(url, "SELECT format FROM journal") == 2
    await store.remove_events("parked", through=1)
    assert value_of(url, "SELECT format FROM journal") == 3


@pytest.mark.parametrize(("days", "kept"), [(20, 2), pytest.param(90, 30, marks=pytest.mark.soak)])
async def test_no_table_grows_when_old_events_are_removed(url: str, store: PostgresStore, days: int, kept: int) -> None:
    await store.append(append_of("never removed"))
    for day in range(days):
        await live_a_day(store, day, kept_days=kept)
    rows = {"event": 4 * kept + 1, "event_key": 4 * kept, "event_tag": 4 * kept, "stream": kept + 2, "snapshot": kept}
    rows |= {"removed_range": 1, "removed_start": 1}
    assert {table: value_of(url, f"SELECT count(*) FROM {table}") for table in rows} == rows
    assert value_of(url, "SELECT count(*) FROM event_summary") <= kept // 2 + 4
    assert len(await everything(store, LEFT)) == len(await backwards(store, LEFT)) == rows["event"]


async def test_a_lost_row_next_to_removed_ones_is_damage(url: str, store: PostgresStore) -> None:
    for _ in range(5):
        await store.append(append_of("a"))
    await store.remove_events("a", through=2)
    value_of(url, "DELETE FROM event WHERE position = 3")
    for read in (everything, backwards):
        with pytest.raises(CorruptRecordError, match="is missing"):
            await read(store, LEFT)
    with pytest.raises(CorruptRecordError, match="number 3 is missing"):
        await store.read_stream("a", after=2, limit=9)


async def test_a_damaged_row_is_removed_with_its_id_and_tags(url: str, store: PostgresStore) -> None:
    await store.append(append_of("a", event_id="id", tags=("red",)))
    await store.append(append_of("b"))
    value_of(url, "UPDATE event SET attributes = '\\xc1' WHERE position = 1")
    assert await store.delete_stream("a")
    assert value_of(url, "SELECT (SELECT count(*) FROM event_key) + count(*) FROM event_tag") == 0


async def test_an_interrupted_deletion_loses_nothing_else_and_is_completed(url: str, store: PostgresStore) -> None:
    log = [(await store.append(append_of(stream_id)))[0] for stream_id in "a" * 8 + "b"]
    value_of(url, "ALTER TABLE removed_start ADD CONSTRAINT second_step_fails CHECK (through < 4)")
    with pytest.raises(StorageError):
        await store.delete_stream("a")
    assert await everything(store) == log[3:]
    await store.append(append_of("a"))  # the stream goes on, so readers must learn what it lacks
    with pytest.raises(EventsRemovedError):
        await everything(store)
    log += await store.append(append_of("b"))
    value_of(url, "ALTER TABLE removed_start DROP CONSTRAINT second_step_fails")
    assert await store.delete_stream("a")
    assert await everything(store) == log[8:]


async def test_a_writer_that_wrote_last_notices_a_deleted_stream(url: str, store: PostgresStore) -> None:
    for stream_id in "aab":
        await store.append(append_of(stream_id))
    with PostgresAddress.parse(url).connect() as connection:
        history = PostgresHistory(PostgresReader(connection), 2)
    async with aclosing(await PostgresStore.open(url)) as other:
        assert await other.delete_stream("a")
    assert (await store.append(append_of("a", expected_version=0)))[0].sequence_number == 1
    with PostgresAddress.parse(url).connect() as connection:  # nor does a new connection take it for a loss
        assert history.compare(PostgresReader(connection)) == 0


async def test_roles_of_an_older_journal_work_before_and_after_its_tables_are_added(url: str) -> None:
    role = PostgresAddress.parse(url).schema
    await (await PostgresStore.open(url)).aclose()
    value_of(url, f"DROP TABLE {ADDED}; CREATE ROLE {role}; GRANT USAGE ON SCHEMA {role} TO {role}")
    value_of(url, f"GRANT ALL ON ALL TABLES IN SCHEMA {role} TO {role}")
    async with aclosing(await PostgresStore.open(f"{url}&options=-c%20role%3D{role}")) as store:
        log = await write_haystack(store, 20)
        with pytest.raises(JournalFormatError, match="permission denied"):
            await store.delete_stream("parked")
        await check_searches(store, log)
        async with aclosing(await PostgresStore.open(url)):
            await until_summarised(url)
        assert await store.delete_stream("parked")
        await check_searches(store, Selection(prefix="order").among(log), [LEFT, *RARE])


async def test_a_search_reads_few_blocks_and_does_not_depend_on_summaries(
    url: str, store: PostgresStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = await write_haystack(store)
    await until_summarised(url)
    read: set[int] = set()

    def counted(connection, selection, low, high, limit, **options):
        read.update(range(low, min(high, len(log))))
        return rows_between(connection, selection, low, high, limit, **options)

    monkeypatch.setattr(search, "rows_between", counted)
    await check_searches(store, log, [selection for selection in RARE if selection.tags != {"rare"}])
    assert 0 < len(read) < len(log) / 3
    value_of(
        url, "DELETE FROM event_summary WHERE last % 3 = 0; UPDATE event_summary SET summary = '' WHERE last % 3 = 1"
    )
    await check_searches(store, log)


async def test_common_tags_are_searched_and_a_rare_one_takes_one_statement(
    store: PostgresStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    tags = [("common", "rare") if number % 100 == 7 else ("common",) for number in range(600)]
    parts = [append_of("a", PAYLOAD, PAYLOAD, type=f"T{number % 400}", tags=each) for number, each in enumerate(tags)]
    log = [record for part in await store.append_jointly(JointAppend(parts)) for record in part]
    common, rare = frozenset({"common"}), frozenset({"rare"})
    await check_searches(
        store, log, [Selection(tags=common, types=frozenset({name})) for name in ("T0", "T199", "T300", "no")]
    )
    monkeypatch.delattr(search, "rows_between")
    for selection in (Selection(tags=rare, types=frozenset({"T7", "T207"})), Selection(tags=rare | common)):
        page = await store.read_all(selection, after=0, limit=100)
        assert (page.records, page.complete) == (selection.among(log), True)


async def test_a_search_by_a_rare_type_finds_out_once_that_its_tag_is_common(
    url: str, store: PostgresStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    parts = [
        append_of(
            "a", type="Rare" if number in (300, 330, 360, 390) else "T", tags=() if number == 390 else ("common",)
        )
        for number in range(400)
    ]
    log = [record for part in await store.append_jointly(JointAppend(parts)) for record in part]
    starts: list[int] = []

    def counted(connection, selection, start, limit):
        starts.append(start)
        return rows_of_tags(connection, selection, start, limit)

    monkeypatch.setattr(search, "rows_of_tags", counted)
    selection, found, after = Selection(tags=frozenset({"common"}), types=frozenset({"Rare"})), [], 0
    with PostgresAddress.parse(url).connect() as connection:
        reader = PostgresReader(connection)
        while reader.summaries.write_next(len(log)):
            pass
        while after < len(log):
            page = reader.all_page(selection, after, 100)
            found, after = [*found, *page.records], page.through
    assert found == selection.among(log)
    assert len(found) == 3
    assert [start for start in starts if start <= 390] == [0]


async def test_an_empty_page_says_that_no_stream_has_its_id(store: PostgresStore) -> None:
    await store.append(append_of("a"))
    assert (await store.read_stream("b", after=0, limit=1, kind="plain")).is_id_unused
