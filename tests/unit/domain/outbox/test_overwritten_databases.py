"""An outbox warns of a copy over its SQLite file wherever it cannot tell whether the contents have mixed."""

import os
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from calliope.domain import Outbox
from calliope.domain.outbox import lost_files, overwrites
from calliope.domain.outbox.database import Database, connector
from tests.outboxes import Placed
from tests.unit.domain.outbox.test_lost_databases import add_with, database_with, shop_at

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows that a file was emptied")

WARNING = "shop.db was written by another program than SQLite"


@pytest.mark.parametrize("is_overwritten", [False, True])
@pytest.mark.parametrize(
    ("mode", "before"), [("WAL", "create"), ("WAL", "add"), ("DELETE", "create"), ("DELETE", "add")]
)
def test_a_copy_over_a_known_file_is_reported_once(tmp_path, caplog, mode, before, is_overwritten):
    path = shutil.copy(backup := database_with(shop_at(tmp_path / "backup.db"), 2, mode), tmp_path / "shop.db")
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript("PRAGMA synchronous=OFF; INSERT INTO t VALUES (3)")
        with closing(sqlite3.connect(path)) as earlier, earlier:
            add_with(earlier) if before == "add" else Outbox(Placed).create_table(earlier)
        lost_files._watched.clear()  # as after many other files
        connection.executescript("VACUUM; PRAGMA wal_checkpoint(TRUNCATE)")
        connection.execute("INSERT INTO t VALUES (4)")
        if is_overwritten:
            shutil.copy(backup, path)
        add_with(connection)
        add_with(connection)
    assert [WARNING in each for each in caplog.messages] == [True] * is_overwritten


def test_a_connection_without_a_log_reports_a_copy_between_add_and_commit_at_its_next_add(tmp_path, caplog):
    path = shutil.copy(backup := database_with(shop_at(tmp_path / "backup.db"), 2), tmp_path / "shop.db")
    with closing(sqlite3.connect(path)) as connection:
        with connection:
            Outbox(Placed).add(connection, "order", Placed(1))
            shutil.copy(backup, path)
        add_with(connection)
    assert WARNING in caplog.text


def test_an_unknown_file_that_is_newer_than_its_log_is_reported(tmp_path, caplog):
    path = shutil.copy(backup := shop_at(tmp_path / "backup.db"), tmp_path / "shop.db")
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript("INSERT INTO t VALUES (2)")
        shutil.copy(backup, path)
        os.utime(f"{path}-wal", (0, 0))  # the clock of files is coarse
        add_with(connection)
    assert caplog.text.count(WARNING) == 1


@pytest.mark.parametrize("are_deleted", [False, True])
def test_more_files_than_a_process_watches_cause_one_warning(tmp_path, caplog, monkeypatch, are_deleted):
    monkeypatch.setattr(overwrites, "FILES_MAX", 3)
    watches, backup = overwrites.Overwrites(), shop_at(tmp_path / "backup.db")
    for number in range(6):
        with (path := shutil.copy(backup, tmp_path / f"{number}.db")).open():
            watches.look(str(path))
        if are_deleted:
            path.unlink()
    assert caplog.text.count("more than 3 SQLite files") == (not are_deleted)


@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
async def test_a_relay_reports_a_copy_without_any_add(tmp_path, caplog, anyio_backend):
    path = shutil.copy(backup := database_with(tmp_path / "backup.db", 1), tmp_path / "shop.db")
    with closing(Database(connector(path))) as database:
        await database.execute("SELECT n FROM t")
        shutil.copy(backup, path)
        await database.execute("SELECT n FROM t")
    assert caplog.text.count(WARNING) == 1


def test_a_large_first_transaction_and_its_rollback_are_no_copy(tmp_path, caplog):
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        for _ in range(2):  # SQLite writes the header last, and a rollback empties the file again
            connection.executescript("PRAGMA cache_size=5; BEGIN; CREATE TABLE t AS SELECT zeroblob(200000)")
            Outbox(Placed).create_table(connection)
            Outbox(Placed).add(connection, "order", Placed(1))
            connection.rollback()
    assert not caplog.messages


def test_a_template_that_replaces_a_deleted_file_is_not_reported(tmp_path, caplog):
    template = shop_at(tmp_path / "template.db")
    for _ in range(2):
        with closing(sqlite3.connect(path := shutil.copy(template, tmp_path / "shop.db"))) as connection:
            add_with(connection)
        path.unlink()
    assert not caplog.messages


@pytest.mark.slow
@pytest.mark.parametrize("is_overwritten", [False, True])
def test_a_copy_after_the_last_use_is_reported_when_the_process_ends(tmp_path, is_overwritten):
    path = shutil.copy(backup := shop_at(tmp_path / "backup.db"), tmp_path / "shop.db")
    program = (
        "import shutil, sqlite3, sys; from calliope import UntypedEvent; from calliope.domain import Outbox;"
        "Outbox(UntypedEvent).create_table(connection := sqlite3.connect(sys.argv[2]));"
    ) + "shutil.copy(*sys.argv[1:])" * is_overwritten
    done = subprocess.run([sys.executable, "-c", program, backup, path], capture_output=True, text=True, check=True)
    assert done.stderr.count(WARNING) == is_overwritten
