"""No write is acknowledged into a journal or a key store whose file was deleted or replaced while it was open."""

import math
import os
import shutil
import sys
from collections.abc import Callable
from contextlib import chdir, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated

import apsw
import pytest

from calliope import CorruptJournalError, Journal, StorageError, event
from calliope.personal import Personal, key_cache
from calliope.personal.key_file import KeyFile
from calliope.personal.key_store import KEY_ID_BYTES, SECRET_BYTES, Key
from calliope.stores.sqlite import SqliteStore
from tests.unit.calliope.sqlite.journal_files import copy_with_backup_api, count_of, delete_all, persist

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(os.name != "posix", reason="Windows cannot delete a file that SQLite has open"),
    pytest.mark.event_loops("asyncio"),
]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "data").mkdir()
    return tmp_path / "data" / "a.db"


def contents(folder: Path) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def open_files() -> dict[str, Path]:
    return {os.path.realpath(link): link for link in Path("/proc/self/fd").iterdir()}


def replace_all(path: Path) -> None:
    for file in list(path.parent.iterdir()):
        file.unlink()
        file.write_text("another file")


def replace_database(path: Path) -> None:
    path.with_name("new").write_text("another file")
    path.with_name("new").replace(path)


LOSSES: list[Callable[[Path], object]] = [
    Path.unlink,
    delete_all,
    replace_all,
    replace_database,
    lambda path: path.parent.rename(path.parent.with_name("moved")),
    lambda path: shutil.rmtree(path.parent),
    lambda path: os.truncate(path, 0),
]


@pytest.mark.parametrize("lose", LOSSES)
async def test_a_lost_journal_refuses_every_write_and_changes_no_file(path, tmp_path, lose):
    async with Journal.open(path) as journal:
        await persist(journal)
        lose(path)
        left = contents(tmp_path)
        for _ in range(2):
            with pytest.raises(StorageError, match=r"a\.db was .*; nothing was written"):
                await persist(journal)
        with pytest.raises(StorageError):
            await journal.store.remember("fact", b"1")
    assert contents(tmp_path) == left


async def test_a_write_during_which_the_file_is_deleted_is_not_acknowledged(path):
    store = await SqliteStore.open(path)
    with pytest.raises(StorageError, match="the last write does not count as stored"):
        await store._write(lambda _: path.unlink())
    await store.aclose()


async def test_a_journal_that_is_moved_back_goes_on(path):
    async with Journal.open(path) as journal:
        await persist(journal)
        moved = path.parent.rename(path.parent.with_name("moved"))
        with pytest.raises(StorageError, match="move it back"):
            await persist(journal)
        moved.rename(path.parent)
        await persist(journal)
    assert await count_of(path) == 2


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has these links")
async def test_a_deleted_journal_can_be_saved_from_its_process(path, tmp_path):
    async with Journal.open(path) as journal:
        await persist(journal, 3)
        delete_all(path)
        with pytest.raises(StorageError, match=f"/proc/{os.getpid()}/fd"):
            await persist(journal)
        links = open_files()
        for end in ("", "-wal"):
            shutil.copyfile(links[f"{path}{end} (deleted)"], tmp_path / f"saved.db{end}")
    assert await count_of(tmp_path / "saved.db") == 3


@pytest.mark.parametrize("end", ["-wal", "-shm"])
async def test_closing_saves_the_events_of_a_deleted_log(path, end):
    async with Journal.open(path) as journal:
        await persist(journal, 3)
        path.with_name(path.name + end).unlink()
        with pytest.raises(StorageError, match=f"{end} was deleted or replaced"):
            await persist(journal)
    assert await count_of(path) == 3


@pytest.mark.parametrize(("later", "in_log"), [(1, 0), (1, 1), (100, 0), (100, 1)])
async def test_a_journal_that_a_backup_overwrites_refuses_writes_and_leaves_the_backup(path, tmp_path, later, in_log):
    await count_of(path, after_adding=2)
    backup = path.read_bytes()
    await count_of(path, after_adding=later)
    async with Journal.open(path) as journal:
        if in_log:
            await journal.store.remember("fact", b"1")
        path.write_bytes(backup)
        with pytest.raises(StorageError, match="was overwritten"):
            await persist(journal)
    for end in ("-wal", "-shm", "-mark"):
        path.with_name(path.name + end).rename(tmp_path / end)
    assert await count_of(path) == 2


async def test_a_new_time_a_hard_link_and_another_working_folder_change_nothing(path, tmp_path):
    with chdir(path.parent):
        async with Journal.open(path.name) as journal:
            with KeyFile("keys.db") as keys, chdir(tmp_path):
                for file in (path, path.with_name("keys.db")):
                    os.utime(file, (0, 0))
                    os.link(file, tmp_path / f"link to {file.name}")
                await persist(journal)
                keys.keys_of(["ann"])
    assert await count_of(path) == 1


async def test_a_link_may_go_but_not_lead_to_another_journal(path, tmp_path):
    link, other = tmp_path / "current.db", tmp_path / "other.db"
    link.symlink_to(path)
    await count_of(path)
    await count_of(other)
    async with Journal.open(link) as journal:
        link.unlink()
        await persist(journal)
        link.symlink_to(other)
        with pytest.raises(StorageError, match=r"current\.db was pointed to another file"):
            await persist(journal)
    assert await count_of(path) == 1


@pytest.mark.parametrize("lose", LOSSES)
def test_a_lost_store_of_keys_hands_out_no_key_and_confirms_no_erasure(path, tmp_path, lose):
    KeyFile(path).close()
    with KeyFile(path) as keys:
        key = keys.keys_of(["ann"])["ann"]
        lose(path)
        left = contents(tmp_path)
        for call in (lambda: keys.keys_of(["ann"]), lambda: keys.keys_of(["bob"]), lambda: keys.destroy([key.id])):
            with pytest.raises(StorageError, match=r"a\.db was"):
                call()
    assert contents(tmp_path) == left


@pytest.mark.parametrize("write", [lambda keys: keys.keys_of(["ann"]), lambda keys: keys.add([Key(b"1", b"secret")])])
def test_a_store_of_keys_misses_its_newest_key_although_it_was_not_used_since_a_checkpoint(path, write):
    KeyFile(path).close()
    backup = path.read_bytes()
    with KeyFile(path) as keys:
        write(keys)
        with closing(apsw.Connection(str(path))) as other:
            other.pragma("wal_checkpoint", "TRUNCATE")
        path.write_bytes(backup)
        with pytest.raises(StorageError, match="was overwritten"):
            keys.keys_of(["bob"])


def test_a_store_of_keys_that_a_backup_overwrites_is_refused(path):
    KeyFile(path).close()
    backup = path.read_bytes()
    with KeyFile(path) as keys:
        keys.keys_of(["ann"])
    with KeyFile(path) as keys:
        path.write_bytes(backup)
        with pytest.raises(StorageError, match="was overwritten"):
            keys.keys_of(["bob"])
    assert path.read_bytes() == backup


@pytest.mark.parametrize("size", [0, 5000])
async def test_a_journal_whose_log_is_truncated_refuses_writes_and_keeps_the_older_events(path, size):
    await count_of(path, after_adding=2)
    async with Journal.open(path) as journal:
        await persist(journal, 3)
        os.truncate(f"{path}-wal", size)
        for _ in range(2):
            with pytest.raises(StorageError, match=r"a\.db-wal was truncated.*nothing was written"):
                await persist(journal)
    with pytest.raises(CorruptJournalError, match="was acknowledged; to continue with what is left"):
        await count_of(path)
    path.with_name("a.db-mark").unlink()
    assert await count_of(path) == 2


async def test_a_write_during_which_the_log_is_emptied_is_not_acknowledged(path):
    def write(connection: apsw.Connection) -> None:
        connection.execute("UPDATE meta SET other_writes = other_writes + 1")
        os.truncate(f"{path}-wal", 0)

    store = await SqliteStore.open(path)
    await store.remember("fact", b"1")
    with pytest.raises(StorageError, match=r"truncated.*the last write does not count as stored"):
        await store._write(write)
    await store.aclose()


@event("lost_files.joined")
@dataclass
class Joined:
    name: str
    email: Annotated[str, Personal("name")]


@pytest.mark.parametrize("is_replicated", [False, True])
@pytest.mark.parametrize("lose", [Path.unlink, lambda keys: copy_with_backup_api(keys.with_name("backup"), keys)])
async def test_no_event_gets_a_key_that_is_left_only_in_memory(path, monkeypatch, lose, is_replicated):
    monkeypatch.setattr(key_cache, "CHECK_SECONDS", math.inf)
    KeyFile(path.with_name("backup")).close()
    async with Journal.open(path, keys=path.with_name("keys.db")) as journal:
        replicated = partial(journal.replicated_event_stream, replica_id="a", follows="observed")
        stream = (replicated if is_replicated else journal.event_stream)("s", Joined)
        await stream.persist(Joined("ann", "ann@example.org"))
        lose(path.with_name("keys.db"))
        for _ in range(2):
            with pytest.raises(StorageError, match=r"keys\.db was (deleted|restored)"):
                await stream.persist(Joined("ann", "ann@example.com"))


async def test_a_key_of_another_process_that_a_restore_takes_away_is_not_used_again(path, monkeypatch):
    monkeypatch.setattr(key_cache, "CHECK_SECONDS", math.inf)
    keys = path.with_name("keys.db")
    KeyFile(path.with_name("backup")).close()
    async with Journal.open(path, keys=keys) as journal:
        with closing(apsw.Connection(str(keys))) as other:
            other.execute("INSERT INTO key VALUES (?, 'ann', ?)", (bytes(KEY_ID_BYTES), bytes(SECRET_BYTES)))
        await journal.event_stream("before", Joined).persist(Joined("ann", "ann@example.org"))
        copy_with_backup_api(path.with_name("backup"), keys)
        await journal.event_stream("after", Joined).persist(Joined("ann", "ann@example.com"))
    async with Journal.open(path, keys=keys) as journal:
        assert await journal.event_stream("after", Joined).query().run_collect() == [Joined("ann", "ann@example.com")]


def test_a_restore_that_brings_a_destroyed_key_back_is_refused(path):
    with KeyFile(path) as keys:
        key = keys.keys_of(["ann"])["ann"]
        copy_with_backup_api(path, path.with_name("backup"))
        keys.destroy([key.id])
        copy_with_backup_api(path.with_name("backup"), path)
        with pytest.raises(StorageError, match="was restored from an older backup"):
            keys.find([key.id])
