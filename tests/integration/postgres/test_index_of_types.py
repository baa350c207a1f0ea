"""The index of types in PostgreSQL: a search reads only the rows of a rare type, and misses none."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from random import Random

import pytest

from calliope.errors import CorruptRecordError
from calliope.stores.conditions import JointAppend
from calliope.stores.postgres import PostgresStore, by_type
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.reading import search, statements, summaries
from calliope.stores.postgres.reading.reader import PostgresReader
from calliope.stores.record import StoredRecord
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
from tests.helpers.searches import check_searches
from tests.helpers.waiting import until
from tests.integration.postgres.statements import value_of

pytestmark = pytest.mark.anyio

END = "(SELECT coalesce(max(part), 0) FROM event_by_type WHERE type = -1)"


@pytest.fixture(autouse=True)
def small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    use_small_parts(monkeypatch)
    monkeypatch.setattr(summaries, "BLOCK_POSITIONS", 4 * PART)


@pytest.fixture
async def log(url: str) -> list[StoredRecord]:
    """The records of a closed journal of 50 small parts."""
    async with aclosing(await PostgresStore.open(url)) as store:
        return [record for records in await asyncio.gather(*map(store.append, haystack())) for record in records]


@pytest.fixture
async def store(url: str, log: list[StoredRecord]) -> AsyncIterator[PostgresStore]:
    async with aclosing(await PostgresStore.open(url)) as opened:
        await until_indexed(url)
        yield opened


async def until_indexed(url: str, position: int = 400) -> None:
    await until(lambda: value_of(url, f"SELECT {END}") >= position // PART)


async def test_a_rare_type_takes_two_statements_and_only_its_rows(
    url: str, store: PostgresStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    listings = []

    def noted(connection, selection, listing, limit, **options):
        listings.append(listing[:3])
        return statements.rows_listed(connection, selection, listing, limit, **options)

    monkeypatch.setattr(search, "rows_listed", noted)
    monkeypatch.delattr(search, "rows_between")
    monkeypatch.delattr(summaries.PostgresSummaries, "_read")
    page = await store.read_all(RARE_TYPE, after=0, limit=100)
    backward = await store.read_backwards(RARE_TYPE, before=999, limit=100)
    assert ([record.position for record in page.records], page.complete) == (RARE_PLACES, True)
    assert backward == (page.records[::-1], 0)
    assert listings == [([22, 150, 152, 334], 399, 400)] * 2


async def test_a_rare_type_leads_a_search_with_a_common_tag(
    url: str, store: PostgresStore, log: list[StoredRecord], monkeypatch: pytest.MonkeyPatch
) -> None:
    common = [append_of("a", tags=("common",))] * 600  # more rows than two statements follow in the index of tags
    parts = [*common, append_of("a", type="Rare"), append_of("a", type="Rare", tags=("common",)), *common]
    log += [record for part in await store.append_jointly(JointAppend(parts)) for record in part]
    async with aclosing(await PostgresStore.open(url)):
        await until_indexed(url, len(log))
    monkeypatch.delattr(search, "rows_between")
    await check_searches(store, log, [WITH_COMMON_TAG])


async def test_roles_of_an_older_journal_search_before_and_after_the_index_is_added(
    url: str, log: list[StoredRecord]
) -> None:
    role = PostgresAddress.parse(url).schema
    value_of(url, f"DROP TABLE event_by_type; CREATE ROLE {role}; GRANT USAGE ON SCHEMA {role} TO {role}")
    value_of(url, f"GRANT ALL ON ALL TABLES IN SCHEMA {role} TO {role}")
    as_role = f"{url}&options=-c%20role%3D{role}"
    async with aclosing(await PostgresStore.open(as_role)) as store:
        await check_searches(store, log, [RARE_TYPE])
        await (await PostgresStore.open(url)).aclose()
        value_of(url, "DELETE FROM event_by_type")
        async with aclosing(await PostgresStore.open(as_role)):
            await until_indexed(url)
        await check_searches(store, log, [RARE_TYPE])


async def test_a_role_without_rights_on_the_index_searches_and_removes(url: str, store: PostgresStore) -> None:
    role = PostgresAddress.parse(url).schema
    value_of(url, f"CREATE ROLE {role}; GRANT USAGE ON SCHEMA {role} TO {role}")
    value_of(url, f"GRANT ALL ON ALL TABLES IN SCHEMA {role} TO {role}; REVOKE ALL ON event_by_type FROM {role}")
    async with aclosing(await PostgresStore.open(f"{url}&options=-c%20role%3D{role}")) as limited:
        assert await limited.delete_stream("s-0")
        for each in (limited, store):
            assert [record.position for record in await everything(each, RARE_TYPE)] == [333]


async def test_the_index_is_built_while_a_writer_holds_the_journal(url: str, log: list[StoredRecord]) -> None:
    value_of(url, "DELETE FROM event_by_type")
    address = PostgresAddress.parse(url)
    with address.connect() as writer, address.connect() as connection, writer.transaction():
        writer.execute("SELECT FROM journal FOR UPDATE; LOCK event IN ROW EXCLUSIVE MODE")
        index = PostgresReader(connection).type_index
        assert sum(iter(lambda: index.write_next(len(log)), False)) == 10
    assert value_of(url, f"SELECT {END}") == 400 // PART


async def test_a_row_with_damaged_types_is_reported_by_a_search(url: str, log: list[StoredRecord]) -> None:
    value_of(url, "DELETE FROM event_by_type; UPDATE event SET types = '\\xc1' WHERE position = 150")
    async with aclosing(await PostgresStore.open(url)) as store:
        await until_indexed(url)
        with pytest.raises(CorruptRecordError, match="150"):
            await everything(store, RARE_TYPE)


async def test_entries_are_deleted_with_the_last_row_of_their_part(url: str, store: PostgresStore) -> None:
    assert await store.delete_stream("s-0")
    assert value_of(url, "SELECT min(part) FROM event_by_type") == 200 // PART


@pytest.mark.parametrize("seed", range(2))
async def test_searches_agree_with_a_list_while_two_writers_append_and_remove(
    url: str, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    chance, log = Random(seed), list[StoredRecord]()
    monkeypatch.setattr(by_type, "UNINDEXED_PARTS_MAX", 8 * seed)
    async with aclosing(await PostgresStore.open(url)) as one, aclosing(await PostgresStore.open(url)) as two:
        for now in range(20):
            store, victim = chance.choice((one, two)), chance.choice("abcd")
            requests = [random_request(chance, now) for _ in range(chance.randint(1, 12))]
            log += [record for records in await asyncio.gather(*map(store.append, requests)) for record in records]
            log.sort(key=lambda record: record.position)
            through = await store.remove_events(victim, through=chance.randrange(60))
            log = [record for record in log if record.stream_id != victim or record.sequence_number > through]
            for _ in range(3):
                await check_random_search(chance.choice((one, two)), log, chance)
