from collections.abc import Iterator
from pathlib import Path

import pytest

from calliope.stores.nats import NatsStore
from calliope.testing import (
    DurableEventStoreContract,
    DurableRemovingStoreContract,
    DurableReplicaStoreContract,
    SearchingStoreContract,
)
from tests.contract.deleted_states import DurablyDeletesStates
from tests.helpers.event_loops import trio_only_in_soak
from tests.helpers.nats import new_journal, server, url_of_journal

pytestmark = trio_only_in_soak  # servers are slow


@pytest.fixture(scope="session")
def nats_url() -> Iterator[str]:
    with server() as url:
        yield url


class TestNatsStore(
    DurableEventStoreContract,
    DurableRemovingStoreContract,
    DurableReplicaStoreContract,
    SearchingStoreContract,
    DurablyDeletesStates,
):
    @pytest.fixture(autouse=True)
    def _a_journal_for_each_folder(self, nats_url: str):
        self._url = nats_url
        self._journals: dict[Path, str] = {}

    async def open_store(self, folder: Path) -> NatsStore:
        journal = self._journals.setdefault(folder, new_journal())
        return await NatsStore.open(url_of_journal(self._url, journal))
