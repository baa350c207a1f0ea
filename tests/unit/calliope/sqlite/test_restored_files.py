"""A process never applies the positions of its open journal to a file that has replaced it."""

import os
import shutil
from contextlib import AsyncExitStack
from pathlib import Path

import anyio
import pytest

from calliope import Journal, StorageError, UntypedEvent
from calliope.stores.replica.log_state import new_log_id
from tests.unit.calliope.sqlite.test_lost_files import copy_with_backup_api, count_of, delete_all, persist

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(os.name != "posix", reason="Windows cannot delete a file that SQLite has open"),
]

REFUSAL = r"a\.db was replaced or restored .* Restart"


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def path(tmp_path: Path) -> Path:
    """A journal with three events. `backup.db` has the first."""
    (path := tmp_path / "data" / "a.db").parent.mkdir()
    await count_of(path, after_adding=1)
    shutil.copy(path, tmp_path / "backup.db")
    await count_of(path, after_adding=2)
    return path


def replace(backup: Path, path: Path) -> None:
    delete_all(path)
    shutil.copy(backup, path)


def overwrite(backup: Path, path: Path) -> None:
    for file in path.parent.glob("a.db-*"):
        file.unlink()
    shutil.copy(backup, path)


@pytest.mark.parametrize("new", [0, 2, 3])
@pytest.mark.parametrize("restore", [replace, overwrite, copy_with_backup_api])
@pytest.mark.parametrize("beside_writer", [False, True])
async def test_a_reader_refuses_a_restored_file(path, tmp_path, restore, new, beside_writer):
    await count_of(tmp_path / "backup.db", after_adding=new)
    async with AsyncExitStack() as writer:
        if beside_writer:
            await writer.enter_async_context(Journal.open(path))
        async with Journal.open(path, read_only=True) as reader:
            assert await reader.head() == 3
            await writer.aclose()
            restore(tmp_path / "backup.db", path)
            if restore is copy_with_backup_api:
                path.with_name("a.db-mark").unlink()
                await count_of(path)  # gives the pages their checksums
            for _ in range(2):
                with pytest.raises(StorageError, match=REFUSAL):
                    await reader.head()


@pytest.mark.parametrize(("read_only", "restore"), [(True, replace), (False, replace), (False, copy_with_backup_api)])
async def test_a_waiting_live_query_gets_the_error(path, tmp_path, read_only, restore):
    await count_of(tmp_path / "backup.db", after_adding=3)

    async def follow() -> None:
        with pytest.raises(StorageError, match=r"a\.db was replaced"):
            await journal.event_stream("s", UntypedEvent).live_records().take(4).run_drain()

    with anyio.fail_after(30):
        async with Journal.open(path, read_only=read_only) as journal, anyio.create_task_group() as tasks:
            tasks.start_soon(follow)
            while not journal.store.tail.awaited:  # noqa: ASYNC110 - nothing announces it
                await anyio.sleep(0.01)
            restore(tmp_path / "backup.db", path)


@pytest.mark.parametrize("new", [0, 1, 2])
async def test_a_writer_refuses_a_file_that_has_lost_its_own_event(path, tmp_path, new):
    await count_of(shutil.copy(path, tmp_path / "later.db"), after_adding=new)
    async with Journal.open(path) as journal:
        await persist(journal)
        copy_with_backup_api(tmp_path / "later.db", path)
        with pytest.raises(StorageError, match=REFUSAL):
            await persist(journal)
        assert "restored" in journal.store.file_loss()


async def test_a_reader_refuses_a_link_to_another_file(path, tmp_path):
    (link := tmp_path / "a.db").symlink_to(path)
    async with Journal.open(link, read_only=True) as reader:
        link.unlink()
        assert await reader.head() == 3
        link.symlink_to(tmp_path / "backup.db")
        with pytest.raises(StorageError, match=REFUSAL):
            await reader.head()


async def test_a_writer_reads_nothing_until_its_replaced_file_is_back(path, tmp_path):
    async with Journal.open(path) as journal:
        await journal.head()
        moved = path.rename(tmp_path / "moved.db")
        shutil.copy(tmp_path / "backup.db", path)
        with pytest.raises(StorageError, match=r"nothing was read\. Do not stop the process yet"):
            await journal.head()
        moved.replace(path)
        assert await journal.head() == 3


async def test_a_node_keeps_reading_what_may_be_the_only_copy(path, tmp_path):
    async with Journal.open(path) as journal:  # a whole node may need a further connection, which is refused
        await journal.store.begin_node(new_log_id("a"), lambda log_id, number: None)
        await journal.head()
        replace(tmp_path / "backup.db", path)
        assert await journal.head() == 3
        assert "was replaced" in journal.store.file_loss()


async def test_a_reader_follows_a_newer_copy_even_if_that_has_removed_its_last_event(path, tmp_path):
    async with Journal.open(shutil.copy(path, tmp_path / "newer.db")) as newer:
        await newer.event_stream("t", UntypedEvent).persist(UntypedEvent("t", 1))
        assert await newer.store.delete_stream("s")
    async with Journal.open(path, read_only=True) as reader:
        assert await reader.head() == 3
        replace(tmp_path / "newer.db", path)
        assert await reader.head() == 4
