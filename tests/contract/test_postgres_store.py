from collections.abc import Iterator
from pathlib import Path

import anyio
import pytest

from calliope.stores.postgres import PostgresStore
from calliope.testing import (
    ConditionalStoreContract,
    DurableEventStoreContract,
    DurableRemovingStoreContract,
    DurableReplicaStoreContract,
    SearchingStoreContract,
)
from tests.contract.deleted_states import DurablyDeletesStates
from tests.helpers.event_loops import trio_only_in_soak
from tests.helpers.pgbouncer import pgbouncer
from tests.helpers.postgres import new_schema, url_of_schema

pytestmark = trio_only_in_soak  # servers are slow


class TestPostgresStore(
    DurableEventStoreContract,
    DurableRemovingStoreContract,
    DurableReplicaStoreContract,
    SearchingStoreContract,
    ConditionalStoreContract,
    DurablyDeletesStates,
):
    @pytest.fixture(autouse=True)
    def _a_schema_for_each_folder(self, postgres_url: str):
        self._url = postgres_url
        self._schemas: dict[Path, str] = {}

    async def open_store(self, folder: Path) -> PostgresStore:
        schema = self._schemas.setdefault(folder, new_schema())
        return await PostgresStore.open(url_of_schema(self._url, schema))

    async def test_what_was_appended_is_in_the_tail_in_order(self, store: PostgresStore) -> None:
        """The server can report a commit before the writer does. The tail then skips it, unless a reader waits."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(store.tail.wait, "another stream")
            await anyio.wait_all_tasks_blocked()
            await super().test_what_was_appended_is_in_the_tail_in_order(store)
            tasks.cancel_scope.cancel()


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
