from collections.abc import Iterator
from pathlib import Path

import anyio
import psycopg
import pytest

from calliope.errors import EventsRemovedError
from calliope.stores.postgres import PostgresStore, bases
from calliope.stores.postgres.writing.group_commit.protocol import GroupCommit
from calliope.stores.postgres.writing.transactions import Transactions
from calliope.stores.record import Selection
from calliope.testing import (
    ConditionalStoreContract,
    DurableDeletingStoreContract,
    DurableEventStoreContract,
    DurableRemovingStoreContract,
    DurableReplicaStoreContract,
    SearchingStoreContract,
)
from calliope.testing.log_entries import whole_log
from calliope.testing.requests import append_of
from tests.contract.deleted_states import DurablyDeletesStates
from tests.contract.long_versions import COUNT, LongVersionsContract, WithLowThreshold, entry
from tests.helpers.event_loops import trio_only_in_soak
from tests.helpers.pgbouncer import pgbouncer
from tests.helpers.postgres import new_schema, url_of_schema

pytestmark = trio_only_in_soak  # servers are slow


class OnPostgres:
    @pytest.fixture(autouse=True)
    def _a_schema_for_each_folder(self, postgres_url: str):
        self._url = postgres_url
        self._schemas: dict[Path, str] = {}

    async def open_store(self, folder: Path) -> PostgresStore:
        schema = self._schemas.setdefault(folder, new_schema())
        return await PostgresStore.open(url_of_schema(self._url, schema))


class TestPostgresStore(
    OnPostgres,
    DurableEventStoreContract,
    DurableRemovingStoreContract,
    DurableReplicaStoreContract,
    DurableDeletingStoreContract,
    SearchingStoreContract,
    ConditionalStoreContract,
    DurablyDeletesStates,
):
    async def test_what_was_appended_is_in_the_tail_in_order(self, store: PostgresStore) -> None:
        """The server can report a commit before the writer does. The tail then skips it, unless a reader waits."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(store.tail.wait, "another stream")
            await anyio.wait_all_tasks_blocked()
            await super().test_what_was_appended_is_in_the_tail_in_order(store)
            tasks.cancel_scope.cancel()


class TestPostgresStoreWithLowThreshold(OnPostgres, WithLowThreshold, DurableReplicaStoreContract):
    pass


class TestLongVersionsOnPostgres(OnPostgres, LongVersionsContract):
    FORMAT = "SELECT format FROM journal"
    BASES = "SELECT split_part(name, '/', 3)::bigint FROM replica_fact WHERE name LIKE 'version-base/%' ORDER BY 1"
    DAMAGE = "UPDATE replica_fact SET value = 'x' WHERE name = 'version-base/1/{:019}'"
    LOSS = "DELETE FROM replica_fact WHERE name = 'version-base/1/{:019}'"

    def column(self, folder: Path, sql: str) -> list:
        with psycopg.connect(self._url, autocommit=True) as connection:
            connection.execute(f"SET search_path TO {self._schemas[folder]}")
            cursor = connection.execute(sql)
            return [value for (value,) in cursor] if cursor.description else []

    def check_damages(self, folder: Path, count: int) -> None:
        """Only SQLite files can be verified."""

    @pytest.mark.event_loops("asyncio")
    @pytest.mark.parametrize("read", ["stream", "all", "backwards", "log"])
    async def test_archiving_between_a_page_and_its_bases_is_no_damage(self, filled, monkeypatch, read):
        versions, token = bases._PostgresBaseRows.versions, anyio.lowlevel.current_token()
        async with self.opened(filled) as archiver, self.opened(filled) as store:

            def archived_first(rows, keys):
                monkeypatch.undo()
                anyio.from_thread.run(self.archive, archiver, 16, 20, token=token)
                return versions(rows, keys)

            monkeypatch.setattr(bases._PostgresBaseRows, "versions", archived_first)
            left = Selection(skip_removed=True)
            if read == "stream":
                with pytest.raises(EventsRemovedError):
                    await store.read_stream("s", after=0, limit=COUNT)
            elif read == "log":
                assert await whole_log(store) == [entry(number) for number in range(21, COUNT + 1)]
            elif read == "all":
                assert len((await store.read_all(left, after=0, limit=COUNT)).records) == COUNT - 16
            else:
                assert len((await store.read_backwards(left, before=COUNT + 1, limit=COUNT)).records) == COUNT - 16
        assert self.column(filled, self.BASES)[0] == 17

    async def test_a_page_reads_the_bases_of_all_its_streams_at_once(self, tmp_path, monkeypatch):
        async with self.opened(tmp_path) as store:
            await store.receive([entry(number, stream_id=f"s{number}") for number in range(1, 101)])
        versions, reads = bases._PostgresBaseRows.versions, []
        monkeypatch.setattr(bases._PostgresBaseRows, "versions", lambda *call: reads.append(call) or versions(*call))
        async with self.opened(tmp_path) as store:
            assert len((await store.read_all(Selection(), after=0, limit=100)).records) == 100
        assert len(reads) == 1

    async def test_versions_stay_whole_in_a_journal_that_lacks_the_tables_of_removals(self, tmp_path):
        async with self.opened(tmp_path) as store:
            self.column(tmp_path, "DROP TABLE removed_range, removed_start")
            await store.receive([entry(1)])
        assert (self.column(tmp_path, self.FORMAT), self.column(tmp_path, self.BASES)) == ([2], [])
        async with self.opened(tmp_path) as store:
            assert await whole_log(store) == [entry(1)]


@pytest.fixture(scope="module")
def pooled_url(postgres_url: str) -> Iterator[str]:
    with pgbouncer(postgres_url) as url:
        yield url


@pytest.mark.event_loops("asyncio")  # the pooler concerns only worker threads
class TestPostgresStoreBehindPooler(TestPostgresStore):
    @pytest.fixture(autouse=True)
    def _a_schema_for_each_folder(self, pooled_url: str):
        self._url = pooled_url
        self._schemas = {}


@pytest.mark.event_loops("asyncio")
class TestPostgresStoreBesideOtherWriters(TestPostgresStore):
    """The server places each batch that it can, as if other processes wrote all the time."""

    @pytest.fixture(autouse=True)
    def _never_alone(self, monkeypatch: pytest.MonkeyPatch):
        monkeypatch.setattr(Transactions, "foreseen", lambda *_: None)

    async def test_its_appends_are_relative(self, store: PostgresStore, monkeypatch: pytest.MonkeyPatch) -> None:
        await store.append(append_of("a"))
        monkeypatch.delattr(Transactions, "prepared")  # the usual way
        assert [record.position for record in await store.append(append_of("a"))] == [2]


@pytest.mark.event_loops("asyncio")
class TestPostgresStoreWithGroupCommit(TestPostgresStore):
    """The writer makes an offer of each batch that can be one, as if other processes wrote all the time."""

    @pytest.fixture(autouse=True)
    def _a_schema_for_each_folder(self, postgres_url: str, monkeypatch: pytest.MonkeyPatch):
        self._url = f"{postgres_url}{'&' if '?' in postgres_url else '?'}group_commit=yes"
        self._schemas = {}
        note_commit = GroupCommit.note_commit
        monkeypatch.setattr(GroupCommit, "note_commit", lambda *call, **_: note_commit(*call, others_wrote=True))
        monkeypatch.setattr(Transactions, "foreseen", lambda *_: None)

    async def test_its_appends_are_offers(self, store: PostgresStore, monkeypatch: pytest.MonkeyPatch) -> None:
        await store.append(append_of("a"))
        monkeypatch.delattr(Transactions, "prepared")  # the usual way
        assert [record.position for record in await store.append(append_of("b"))] == [2]
