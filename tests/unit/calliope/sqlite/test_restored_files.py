"""A process never applies the positions of its open journal to a file that has replaced it."""

import os
import shutil
from contextlib import AsyncExitStack, closing
from pathlib import Path

import anyio
import apsw
import pytest
from anyio import from_thread, to_thread

from calliope import Journal, StorageError, UntypedEvent
from calliope.domain import InMemory, Projection
from calliope.stores.replica.log_state import new_log_id
from calliope.stores.sqlite.connection import connected
from calliope.stores.sqlite.files.page_checksums import VFS_NAME
from calliope.stores.sqlite.sessions import SESSIONS, SESSIONS_MAX, session_at
from tests.helpers.outboxes import Placed
from tests.helpers.waiting import until
from tests.unit.calliope.sqlite.journal_files import copy_with_backup_api, count_of, delete_all, persist

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(os.name != "posix", reason="Windows cannot delete a file that SQLite has open"),
    pytest.mark.event_loops("asyncio"),
]

REFUSAL = r"a\.db was replaced or restored .* Restart"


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


@pytest.mark.slow
@pytest.mark.parametrize(("read_only", "restore"), [(True, replace), (False, replace), (False, copy_with_backup_api)])
async def test_a_waiting_live_query_gets_the_error(path, tmp_path, read_only, restore):
    await count_of(tmp_path / "backup.db", after_adding=3)

    async def follow() -> None:
        with pytest.raises(StorageError, match=r"a\.db was replaced"):
            await journal.event_stream("s", UntypedEvent).live_records().take(4).run_drain()

    with anyio.fail_after(30):
        async with Journal.open(path, read_only=read_only) as journal, anyio.create_task_group() as tasks:
            tasks.start_soon(follow)
            await until(lambda: journal.store.tail.awaited)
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


async def write(journal: Journal, *stream_ids: str) -> None:
    for stream_id in stream_ids:
        await journal.event_stream(stream_id, UntypedEvent).persist(UntypedEvent("t", 1))


def with_kept_time(path: Path) -> Journal:
    """Its events can come again with the same time and checksum, as imported and replicated ones do."""
    return Journal.open(path, clock=lambda: 1_000_000)


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("use", [Journal.head, persist])
async def test_a_restore_shows_although_the_last_event_came_again_or_is_removed(path, tmp_path, is_removed, use):
    async with with_kept_time(path) as journal:
        await write(journal, "kept")
        copy_with_backup_api(path, tmp_path / "later.db")
        await write(journal, "lost", "last")
        copy_with_backup_api(tmp_path / "later.db", path)
        path.with_name("a.db-mark").unlink()
        async with Journal.open(path) if is_removed else with_kept_time(path) as other:
            await write(other, "new", "last")
            if is_removed:
                await other.delete_stream("last")
        with pytest.raises(StorageError, match=REFUSAL):
            await use(journal)


async def test_a_restore_shows_if_a_writer_that_has_lost_nothing_refills_the_positions(path, tmp_path):
    async with with_kept_time(path) as journal, with_kept_time(path) as other:
        await write(journal, "kept")
        await write(other, "kept")
        copy_with_backup_api(path, tmp_path / "later.db")
        await count_of(tmp_path / "later.db")  # gives the pages their checksums
        await write(journal, "lost", "last")
        copy_with_backup_api(tmp_path / "later.db", path)
        await write(other, "new", "last")
        with pytest.raises(StorageError, match=REFUSAL):
            await journal.head()


@pytest.mark.parametrize("restore", [replace, overwrite])
async def test_a_reader_refuses_another_file_with_the_same_last_event(path, tmp_path, restore):
    shutil.copy(path, tmp_path / "later.db")
    async with with_kept_time(path) as journal, with_kept_time(tmp_path / "later.db") as other:
        await write(journal, "lost", "last")
        await write(other, "new", "last")
    async with Journal.open(path, read_only=True) as reader:
        restore(tmp_path / "later.db", path)
        with pytest.raises(StorageError, match=REFUSAL):
            await reader.head()


@pytest.mark.parametrize("statement", ["VACUUM", "CREATE INDEX mine ON stream (kind)", "CREATE TABLE mine (a)"])
async def test_maintenance_removals_and_a_new_format_are_no_restore(path, statement, caplog):
    async with Journal.open(path) as journal:
        await write(journal, "last")
        with closing(apsw.Connection(str(path))) as connection:
            connection.execute(statement)
        async with Journal.open(path) as other:
            await other.delete_stream("last")
            head = await other.head()
        await persist(journal)
        assert await journal.head() == head + 1
    assert not caplog.records


async def test_a_commit_that_a_reader_sees_during_a_poll_is_no_restore(path, monkeypatch, caplog):
    def overtaken(connection):
        monkeypatch.undo()
        from_thread.run(persist, other)
        assert from_thread.run(journal.head) == 5
        return writer.history.compare_content(connection)

    async with Journal.open(path) as journal, Journal.open(path) as other:
        await persist(other)
        writer = journal._store._writer  # its own thread is idle, because nothing waits for events
        monkeypatch.setattr(writer.history, "compare_content", overtaken)
        advance = await to_thread.run_sync(writer.poll)
        assert [record.position for record in advance.records] == [4, 5]
    assert not caplog.records


async def test_an_error_that_keeps_its_cursor_keeps_no_reader_in_the_past(path, caplog):
    def fail(reader):
        for _ in (rows := reader.connection.execute("SELECT position FROM event")):
            raise ValueError(rows)

    async with Journal.open(path) as journal:
        with pytest.raises(ValueError, match="Cursor") as _kept:
            await journal._store._read(fail)
        await persist(journal)
        assert await journal.head() == 4
    assert not caplog.records


@pytest.mark.slow
@pytest.mark.parametrize("is_restored", [False, True])
async def test_a_forgotten_session_is_no_sign_of_a_restore(path, tmp_path, is_restored, caplog):
    async with Journal.open(path) as journal:
        if is_restored:
            copy_with_backup_api(shutil.copy(path, tmp_path / "same.db"), path)
        for _ in range(SESSIONS_MAX):
            await count_of(path, after_adding=1)
        assert await journal.head() == await journal.head() == 3 + SESSIONS_MAX
    assert not caplog.messages


async def test_stored_sessions_are_read_and_continued(path):
    with closing(connected(path, VFS_NAME)) as connection:
        connection.execute((Path(__file__).parents[3] / "data/stored/sqlite-sessions-1.sql").read_text())
        await count_of(path, after_adding=1)
        sessions = connection.execute(SESSIONS).get
    assert [session_at(sessions, position).after for position in (1, 2, 3, 4)] == [0, 1, 1, 3]
    assert session_at(sessions, 3) == (1, 473110385, 16)


@pytest.mark.parametrize("read_only", [False, True])
async def test_a_view_confirms_no_position_of_a_replaced_file(path, tmp_path, read_only):
    async with Journal.open(path, read_only=read_only) as journal:
        view = Projection("items", journal, InMemory(list))
        view.on(Placed)(lambda record, items: items.append(record.position))
        await view.catch_up()
        await view.wait_for(3, timeout=60)
        replace(tmp_path / "backup.db", path)
        with pytest.raises(StorageError, match="was replaced"):
            await journal.head()
        with pytest.raises(StorageError, match="was replaced"):
            await view.wait_for(3, timeout=60)


@pytest.mark.slow
async def test_a_live_query_that_cannot_read_a_restored_copy_is_logged(path, tmp_path, caplog):
    copy_with_backup_api(tmp_path / "backup.db", tmp_path / "copy.db")
    async with Journal.open(path, read_only=True) as journal, anyio.create_task_group() as tasks:
        tasks.start_soon(journal.live_records(event_type=UntypedEvent).run_drain)
        await until(lambda: journal.store.tail.awaited)
        replace(tmp_path / "copy.db", path)
        await until(lambda: "stand still" in caplog.text)
        tasks.cancel_scope.cancel()
    assert "restart this process" in caplog.text


@pytest.mark.slow
async def test_nothing_is_acknowledged_after_a_copy_of_sqlites_tools_has_overwritten_the_file(path, tmp_path):
    copy_with_backup_api(tmp_path / "backup.db", tmp_path / "copy.db")
    async with Journal.open(path) as journal:
        await journal.delete_stream("s")
        await anyio.run_process(["cp", tmp_path / "copy.db", path])
        with pytest.raises(StorageError, match="overwritten"):
            await journal.event_stream("t", UntypedEvent).persist(UntypedEvent("New", 1))


async def test_a_fixed_clock_causes_no_warning(path, caplog):
    async with Journal.open(path, clock=lambda: 1) as journal:
        await write(journal, "a", "b")
    assert not caplog.messages
