"""The contract of event stores, as test classes to inherit from."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from calliope.stores.protocol import EventStore
from calliope.stores.replica_store import ReplicaStore
from calliope.testing.append_contract import AppendContract
from calliope.testing.deletion_contract import DeletionContract, DurableDeletionContract
from calliope.testing.durable_contract import DurableContract
from calliope.testing.durable_replica_contract import DurableReplicaContract
from calliope.testing.live_contract import LiveContract
from calliope.testing.read_contract import ReadContract
from calliope.testing.removal_contract import DurableRemovalContract, RemovalContract
from calliope.testing.replica_contract import ReplicaContract
from calliope.testing.snapshot_contract import SnapshotContract


class EventStoreContract(AppendContract, ReadContract, LiveContract, SnapshotContract):
    """Tests every promise of `EventStore`. Subclass it, implement `open_store`, and run pytest.

        class TestMyStore(EventStoreContract):
            async def open_store(self, folder):
                return await MyStore.open(folder / "journal")

    The pytest plugin of anyio runs the tests, on the event loops that the fixture `anyio_backend` names. It is
    installed with anyio.
    """

    pytestmark = pytest.mark.anyio

    async def open_store(self, folder: Path) -> EventStore:
        """Open a new store. If it has files, it keeps them in this folder; each test has its own empty folder."""
        raise NotImplementedError

    @pytest.fixture
    async def store(self, tmp_path: Path, anyio_backend: object) -> AsyncIterator[EventStore]:
        """An empty store; it is closed after the test."""
        store = await self.open_store(tmp_path)
        yield store
        await store.aclose()


class DurableEventStoreContract(DurableContract, EventStoreContract):
    """Also tests stores that keep their data after the process ends, and that several processes can open at once.

    The tests call `open_store` again with the same folder, both after closing the first store and while it is open.
    """


class RemovingStoreContract(RemovalContract):
    """Tests `Store.remove_events` and `Store.delete_stream`; inherit from it together with `EventStoreContract`."""

    pytestmark = pytest.mark.anyio


class DurableRemovingStoreContract(DurableRemovalContract, RemovingStoreContract):
    """Also tests that removals last, and that other processes learn of them; see `DurableEventStoreContract`."""


class ReplicaStoreContract(ReplicaContract):
    """Tests the additional promises of `ReplicaStore`; inherit from it together with `EventStoreContract`."""

    pytestmark = pytest.mark.anyio

    async def open_store(self, folder: Path) -> ReplicaStore:
        """Open a new store, as for `EventStoreContract`."""
        raise NotImplementedError

    @pytest.fixture
    async def replica(self, tmp_path: Path, anyio_backend: object) -> AsyncIterator[ReplicaStore]:
        """An empty store; it is closed after the test."""
        store = await self.open_store(tmp_path)
        yield store
        await store.aclose()


class DurableReplicaStoreContract(DurableReplicaContract, ReplicaStoreContract):
    """Also tests that the data survives the process, and that several processes can replicate one journal."""


class DeletingStoreContract(DeletionContract):
    """Tests `Store.erase_replicated`, `raise_floor` and `thin_entries`; inherit from it and `ReplicaStoreContract`."""

    pytestmark = pytest.mark.anyio


class DurableDeletingStoreContract(DurableDeletionContract, DeletingStoreContract):
    """Also tests that other processes learn of deleted replicated events; see `DurableEventStoreContract`."""
