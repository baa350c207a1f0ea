"""A sync stops only the thread that needs it, and is as durable as that of SQLite."""

import errno
import os
import subprocess
import sys
from contextlib import closing, nullcontext
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest

from calliope.stores.sqlite.files import syncing
from tests.integration.crashes.watched_syncs import CAN_WATCH, watching_environment

LOG = apsw.SQLITE_OPEN_WAL | apsw.SQLITE_OPEN_READWRITE
DATABASE = apsw.SQLITE_OPEN_MAIN_DB | apsw.SQLITE_OPEN_READWRITE


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """Return a function that runs one of `syncing_programs.py`, and returns its lines."""
    if not CAN_WATCH:
        pytest.skip("needs Linux and a C compiler")
    environment = watching_environment(tmp_path_factory.mktemp("library"))
    environment["PYTHONPATH"] = str(Path(__file__).parents[3])

    def run(program: str) -> list[str]:
        folder = tmp_path_factory.mktemp(program)
        command = [sys.executable, "-m", "tests.integration.crashes.syncing_programs", program]
        printed = subprocess.check_output(command, cwd=folder, env=environment, text=True, timeout=300)
        return printed.replace(str(folder), ".").splitlines()

    return run


def test_while_a_commit_syncs_the_loop_runs_and_another_journal_commits(run):
    run("hold")


def test_while_a_new_key_syncs_a_reader_of_personal_data_does_not_stop_the_loop(run):
    run("hold_a_key")


def test_a_failed_system_call_leaves_the_outcome_unknown_even_on_a_full_disk(run):
    assert ["it is unknown whether the request was written" in error for error in run("fail")] == [True, True]


def test_the_same_files_and_folders_are_synced_in_the_same_order_as_by_sqlite(run):
    ours, theirs = run("write"), run("write_without_descriptors")
    assert {"process .", "process ./shop.db", "process ./shop.db-wal"} <= set(theirs)
    assert ours == [line.replace("process", "thread") for line in theirs]


def test_no_sync_of_a_hub_or_a_device_stops_the_event_loop(run):
    syncs = run("serve")
    assert {f"thread ./{name}" for name in ("till.db", "keys.db-wal", "till.mark", "till.index")} <= set(syncs)
    assert [line for line in syncs if not line.startswith("thread ")] == []


def test_a_log_has_its_descriptor_from_its_first_write_until_it_closes(tmp_path):
    (tmp_path / "shop.db").touch()
    (path := tmp_path / "shop.db-wal").touch()
    synced = []
    file = syncing.SyncedFile("", str(path), [LOG, 0], lambda descriptor, _: synced.append(descriptor))
    file.xWrite(b"frame", 0)
    path.unlink()
    file.xSync(apsw.SQLITE_SYNC_FULL)
    assert [os.pread(each, 5, 0) for each in synced] == [b"frame"]
    status = os.fstat(synced[0])
    file.xClose()
    assert syncing.Borrowed(str(path), (status.st_dev, status.st_ino)).is_surely_closed


def test_another_file_at_the_path_of_a_log_is_not_synced_in_its_place(tmp_path):
    (tmp_path / "shop.db").touch()
    (path := tmp_path / "shop.db-wal").touch()
    synced = []
    file = syncing.SyncedFile("", str(path), [LOG, 0], lambda descriptor, _: synced.append(descriptor))
    path.unlink()
    path.touch()
    file.xWrite(b"frame", 0)
    file.xSync(apsw.SQLITE_SYNC_FULL)
    file.xClose()
    assert synced == []


def test_a_database_is_synced_through_a_writable_descriptor_and_keeps_its_locks(tmp_path):
    path, written = str(tmp_path / "shop.db"), []
    with closing(apsw.Connection(path)) as writer, closing(apsw.Connection(path, flags=apsw.SQLITE_OPEN_READONLY)):
        writer.execute("CREATE TABLE sales (cents); BEGIN EXCLUSIVE")
        file = syncing.SyncedFile("", path, [DATABASE, 0], lambda each, _: written.append(os.pwrite(each, b"S", 0)))
        with closing(apsw.Connection(path, flags=apsw.SQLITE_OPEN_READONLY)):
            file.xSync(apsw.SQLITE_SYNC_FULL)
        file.xClose()
        other = f"import sqlite3; sqlite3.connect({path!r}, timeout=0).execute('BEGIN EXCLUSIVE')"
        assert b"is locked" in subprocess.run([sys.executable, "-c", other], capture_output=True, check=False).stderr
    assert written == [1]


@pytest.mark.parametrize(
    ("flags", "failure", "expected"),
    [
        (apsw.SQLITE_SYNC_FULL | apsw.SQLITE_SYNC_DATAONLY, 0, ["F_FULLFSYNC"]),
        (apsw.SQLITE_SYNC_FULL, errno.ENOTSUP, ["F_FULLFSYNC", "fsync"]),
        (apsw.SQLITE_SYNC_FULL, errno.EIO, ["F_FULLFSYNC"]),
        (apsw.SQLITE_SYNC_NORMAL, 0, ["fsync"]),
    ],
)
def test_on_macos_a_full_sync_flushes_the_drive(monkeypatch, flags, failure, expected):
    calls = []

    def fcntl(_, command):
        calls.append(command)
        if failure:
            raise OSError(failure, "injected")

    monkeypatch.setattr(syncing, "sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(syncing, "os", SimpleNamespace(fsync=lambda _: calls.append("fsync")))
    monkeypatch.setattr(syncing, "fcntl", SimpleNamespace(fcntl=fcntl, F_FULLFSYNC="F_FULLFSYNC"), raising=False)
    with pytest.raises(OSError, match="injected") if failure == errno.EIO else nullcontext():
        syncing.sync_descriptor(3, flags)
    assert calls == expected


@pytest.mark.soak
@pytest.mark.release_check
@pytest.mark.skipif(not CAN_WATCH, reason="needs Linux and a C compiler")
def test_the_benchmark_of_a_slow_disk_runs(tmp_path):
    sizes = ["--spaces", "2", "--seconds", "0.1", "--rounds", "1", "--directory", tmp_path]
    command = [sys.executable, "-m", "benchmarks.slow_disk", *sizes]
    assert "writes/s" in subprocess.check_output(command, cwd=Path(__file__).parents[3], text=True, timeout=300)
    assert not list(tmp_path.iterdir())
