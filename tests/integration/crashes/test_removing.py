"""The power fails or the process dies while events are removed: nothing else is lost, and the removal can continue."""

import shutil
from contextlib import aclosing
from copy import deepcopy
from pathlib import Path
from random import Random

import pytest

from calliope.errors import StorageError, StorageFullError
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.sqlite import SqliteStore
from calliope.stores.sqlite.removal import steps
from calliope.stores.sqlite.search import blocks
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from calliope.verification import verify_journal
from tests.integration.crashes.faulty_file_layer import Fault, FaultyFileLayer, FileCall, fail_io, fill_disk
from tests.integration.crashes.power_cut import Disk, write_files

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

LEFT = Selection(skip_removed=True)


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(steps, "STEP_EVENTS", 2)
    monkeypatch.setattr(blocks, "BLOCK_POSITIONS", 2)


async def fill(path: Path, layer: FaultyFileLayer) -> list[StoredRecord]:
    """Create a journal, and return the records that `remove` leaves."""
    async with aclosing(await SqliteStore.open(path, vfs=layer.vfs)) as store:
        for n, name in enumerate("abc" * 5):
            await store.append(append_of(name, b"x" * (1 + 400 * n), tags=(name,), event_id=f"id-{n}"))
        return [each for each in await everything(store) if each.stream_id == "c" or each.position == 13]


async def remove(store: SqliteStore) -> None:
    assert await store.remove_events("a", through=4) == 4
    assert await store.delete_stream("b")


def after_kill(disk: Disk) -> dict[str, bytes]:
    """Return the files with everything that was written, synced or not."""
    disk = deepcopy(disk)
    for name in ("journal.db", "journal.db-wal", "journal.db-mark"):
        disk.carry_out(FileCall("sync", name))
    return disk.after_power_cut(None)


@pytest.mark.parametrize("every", [40, pytest.param(2, marks=pytest.mark.soak(seconds=15))])
async def test_a_power_cut_or_a_kill_during_a_removal_loses_nothing_else(folder_in_memory: Path, every: int):
    layer, path = FaultyFileLayer(), folder_in_memory / "journal.db"
    kept = await fill(path, layer)
    start = len(layer.calls)
    async with aclosing(await SqliteStore.open(path, vfs=layer.vfs)) as store:
        await remove(store)
        layer.acknowledge(path)
        acknowledged = len(layer.calls)
    disk, chance, left = Disk(), Random(every), folder_in_memory / "left"
    for number, call in enumerate(layer.calls):
        if number >= start and (number % every == 0 or call.kind == "sync"):
            for files in (after_kill(disk), disk.after_power_cut(chance)):
                left.mkdir()
                write_files(left, files)
                async with aclosing(await SqliteStore.open(left / path.name)) as store:
                    if number < acknowledged:
                        await remove(store)
                    assert await everything(store, LEFT) == kept
                assert verify_journal(left / path.name).damages == []
                shutil.rmtree(left)
        disk.carry_out(call)


@pytest.mark.parametrize("strike", [fail_io, fill_disk])
async def test_the_first_removal_can_be_repeated_after_the_disk_failed(folder_in_memory: Path, strike):
    layer, path = FaultyFileLayer(), folder_in_memory / "journal.db"
    kept = await fill(path, layer)
    async with aclosing(await SqliteStore.open(path, vfs=layer.vfs)) as store:
        layer.fault = Fault(7, strike)
        with pytest.raises((StorageError, StorageFullError)):
            await remove(store)
        assert len(await everything(store)) == 15
        await remove(store)
        assert await everything(store, LEFT) == kept
    assert verify_journal(path).damages == []
