"""An outbox or a view whose SQLite file is deleted or replaced says so, and damages no replacement."""

import os
import shutil
import sqlite3
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, closing, suppress
from pathlib import Path
from random import Random

import anyio
import pytest
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.pool import AsyncAdaptedQueuePool

from calliope import Journal, StorageError
from calliope.domain import Outbox, OutboxError, Projection
from calliope.domain.outbox.database import Database, connector
from calliope.domain.projections.errors import OffsetMovedError
from calliope.domain.sql_view import SqlView
from calliope.stores.sqlite.files.open_file import OpenFile
from calliope.testing import ManualClock
from tests.helpers.outboxes import Placed
from tests.unit.domain.outbox.shops import TABLE, add_with, database_with, shop_at

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(os.name != "posix", reason="Windows cannot delete a file that SQLite has open"),
    pytest.mark.event_loops("asyncio"),
]


async def test_a_relay_reports_a_replaced_file_and_then_uses_the_new_one(tmp_path):
    path = database_with(tmp_path / "shop.db", 1)
    async with aclosing(Database(connector(path))) as database:
        assert await database.execute("SELECT n FROM t") == [(1,)]
        database_with(tmp_path / "new.db", 2).replace(path)
        with pytest.raises(StorageError, match=r"shop\.db was replaced"):
            await database.execute("SELECT n FROM t")
        assert await database.execute("SELECT n FROM t") == [(2,)]


async def test_a_relay_does_not_apply_the_old_log_to_a_replacement(tmp_path):
    path = database_with(tmp_path / "shop.db", 1, "WAL")
    async with aclosing(Database(connector(path))) as database:
        await database.execute("UPDATE t SET n = 3")
        database_with(tmp_path / "new.db", 2, "WAL").replace(path)
        for _ in range(2):
            with pytest.raises(StorageError, match=r"shop\.db-wal"):
                await database.execute("SELECT n FROM t")
        for end in ("-wal", "-shm"):
            path.with_name(path.name + end).unlink()
        with pytest.raises(StorageError):
            await database.execute("SELECT n FROM t")
        assert await database.execute("SELECT n FROM t") == [(2,)]


def test_no_event_is_added_to_a_deleted_database(tmp_path):
    outbox, path = Outbox(Placed), database_with(tmp_path / "shop.db", 1, "WAL")
    with closing(sqlite3.connect(path)) as connection:
        outbox.create_table(connection)
        connection.commit()
        path.unlink()
        with pytest.raises(OutboxError, match=r"shop\.db was deleted or moved"):
            outbox.add(connection, "order", Placed(1))


async def advance(view: SqlView, offset: int, meanwhile=lambda: None) -> None:
    async with view.transaction("p", offset) as batch:
        batch.reached = offset + 1
        meanwhile()


@pytest.mark.parametrize("lost", ["view.db*", "view.db-wal"])
async def test_a_view_in_a_deleted_file_takes_no_batch_and_creates_no_file(tmp_path, lost):
    async with SqlView(tmp_path / "view.db", TABLE) as view:
        await advance(view, 0)
        for file in tmp_path.glob(lost):
            file.unlink()
        with pytest.raises(StorageError, match="nothing was written"):
            await advance(view, 1)
    assert not list(tmp_path.glob(lost))


async def test_a_view_in_a_deleted_file_opens_no_further_connection(tmp_path):
    async with SqlView(tmp_path / "view.db", TABLE) as view:
        (tmp_path / "view.db").unlink()
        with pytest.raises(StorageError, match=r"view\.db was deleted"):
            await view.offset("p")
    assert not (tmp_path / "view.db").exists()


async def test_a_batch_during_which_the_file_of_an_engine_is_replaced_does_not_count(tmp_path):
    path = database_with(tmp_path / "view.db", 1, "WAL")
    engine = create_async_engine(f"sqlite+aiosqlite:///{path}", poolclass=AsyncAdaptedQueuePool)
    async with SqlView(engine, TABLE) as view:
        with pytest.raises(StorageError, match="does not count as stored"):
            await advance(view, 0, lambda: database_with(tmp_path / "new.db", 2).replace(path))
    await engine.dispose()


@asynccontextmanager
async def adding(library: str, path: Path) -> AsyncIterator[Callable[[], Awaitable[None]]]:
    """Yield a function that commits a row, always with the same connection, which has already read the database."""
    outbox = Outbox(Placed)

    async def add() -> None:
        if library == "aiosqlite":
            async with engine.begin() as pooled:
                await outbox.add_async(pooled, "order", Placed(1))
        elif library == "sqlalchemy":
            with engine.begin() as pooled:
                outbox.add(pooled, "order", Placed(1))
        else:
            with connection:
                outbox.add(connection, "order", Placed(1))

    async with AsyncExitStack() as stack:
        if library == "aiosqlite":
            engine = create_async_engine(f"sqlite+aiosqlite:///{path}", poolclass=AsyncAdaptedQueuePool)
            stack.push_async_callback(engine.dispose)
            async with engine.connect() as first:
                await first.exec_driver_sql("SELECT n FROM t")
        elif library == "sqlalchemy":
            engine = create_engine(f"sqlite:///{path}")
            stack.callback(engine.dispose)
            with engine.connect() as first:
                first.exec_driver_sql("SELECT n FROM t")
        else:
            connection = stack.enter_context(closing(sqlite3.connect(path)))
            connection.execute("SELECT n FROM t").fetchall()
        yield add


LIBRARIES = ["sqlite3", "sqlalchemy", "aiosqlite"]


@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize("has_added", [False, True])
@pytest.mark.parametrize("is_new_file_open", [False, True])
async def test_no_event_is_added_to_a_replaced_database(tmp_path, library, has_added, is_new_file_open):
    path = shop_at(tmp_path / "shop.db")
    async with adding(library, path) as add, AsyncExitStack() as stack:
        if has_added:
            await add()
        for file in tmp_path.glob("shop.db*"):
            file.rename(tmp_path / f"old-{file.name}")
        shop_at(path, 2)
        add_to_new = await stack.enter_async_context(adding(library, path)) if is_new_file_open else None
        for _ in range(2):
            with pytest.raises(OutboxError, match=r"shop\.db was replaced.*nothing was added"):
                await add()
        if add_to_new:
            await add_to_new()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux names the deleted files of a process")
@pytest.mark.parametrize("is_old_file_open", [False, True])
async def test_a_process_that_holds_a_replaced_file_beside_the_new_one_is_warned(tmp_path, is_old_file_open, caplog):
    path = shop_at(tmp_path / "shop.db")
    async with AsyncExitStack() as old:
        add_to_old = await old.enter_async_context(adding("sqlite3", path))
        if not is_old_file_open:
            await old.aclose()
        for file in tmp_path.glob("shop.db*"):
            file.unlink()
        with closing(sqlite3.connect(shop_at(path, 2))) as new:
            new.execute("BEGIN IMMEDIATE")  # its lock passes for that of the old connection
            await add_to_old() if is_old_file_open else Outbox(Placed).add(new, "order", Placed(1))
    assert caplog.text.count("still has the old file open") == is_old_file_open


@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize("count", [1, 2])
async def test_no_event_is_added_to_an_overwritten_database(tmp_path, library, count):
    backup = shop_at(tmp_path / "shop.db").read_bytes()
    path = database_with(tmp_path / "shop.db", 2, "WAL")
    async with adding(library, path) as add:
        for _ in range(count):
            await add()
        path.write_bytes(backup)
        for _ in range(2):
            with pytest.raises(OutboxError, match=r"shop\.db was overwritten"):
                await add()


@pytest.mark.slow
async def test_checkpoints_a_new_time_and_a_vacuum_are_no_loss(tmp_path):
    path = shop_at(tmp_path / "shop.db")
    steps = [
        "PRAGMA wal_checkpoint",
        "PRAGMA wal_checkpoint(TRUNCATE)",
        "VACUUM",
        "INSERT INTO t VALUES (zeroblob(9000))",
    ]
    random = Random(0)
    async with adding("sqlite3", path) as add:
        with closing(sqlite3.connect(path, isolation_level=None)) as other:
            other.execute("PRAGMA synchronous=OFF")
            for number in range(60):
                for step in random.choices(steps, k=random.randrange(4)):
                    other.execute(step).fetchall()
                os.utime(path, (number, number))
                await add()
            assert other.execute("SELECT count(*) FROM calliope_outbox").fetchall() == [(60,)]


@pytest.mark.parametrize("is_new", [False, True])
def test_no_event_is_added_to_a_database_that_is_overwritten_right_after_a_checkpoint(tmp_path, is_new):
    backup = (path := shop_at(tmp_path / "shop.db")).read_bytes()
    with closing(sqlite3.connect(path)) as first, closing(sqlite3.connect(path)) as second:
        add_with(first)
        second.execute("PRAGMA wal_checkpoint").fetchall()
        path.write_bytes(backup)
        with pytest.raises(OutboxError, match=r"shop\.db was overwritten"):
            add_with(second if is_new else first)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows that a file was emptied")
@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize("overwrite", ["copied", "copied with its time", "emptied"])
@pytest.mark.parametrize("afterwards", ["", "INSERT INTO t VALUES (4)", "PRAGMA wal_checkpoint(TRUNCATE)"])
async def test_a_connection_that_missed_a_checkpoint_adds_nothing_to_an_overwritten_database(
    tmp_path, library, overwrite, afterwards
):
    path = shop_at(tmp_path / "shop.db")
    backup = shutil.copy2(path, tmp_path / "backup.db")
    async with adding(library, path) as add:
        await add()
        with closing(sqlite3.connect(path, isolation_level=None)) as other:
            other.executescript("PRAGMA wal_checkpoint(TRUNCATE); INSERT INTO t VALUES (2); INSERT INTO t VALUES (3)")
            if overwrite == "emptied":
                os.truncate(path, 0)
            else:
                await anyio.run_process(["cp", *(["-p"] if "time" in overwrite else []), backup, path])
            with suppress(sqlite3.DatabaseError):  # SQLite may find the damage
                other.executescript(afterwards)
            for _ in range(2):
                with pytest.raises(OutboxError, match=r"shop\.db was overwritten"):
                    await add()


@pytest.mark.parametrize("is_overwritten", [False, True])
def test_a_connection_that_missed_a_checkpoint_warns_of_a_change_in_place(tmp_path, caplog, is_overwritten):
    with (
        closing(sqlite3.connect(path := shop_at(tmp_path / "shop.db"))) as idle,
        closing(sqlite3.connect(path)) as other,
    ):
        add_with(idle)
        other.executescript("PRAGMA wal_checkpoint(TRUNCATE); VACUUM INTO '" + str(tmp_path / "backup.db") + "'")
        other.executescript("INSERT INTO t VALUES (2); PRAGMA wal_checkpoint(TRUNCATE); INSERT INTO t VALUES (3)")
        if is_overwritten:
            subprocess.run(["dd", "if=backup.db", "of=shop.db", "conv=notrunc"], cwd=tmp_path, check=True)
            os.utime(f"{path}-wal", (0, 0))  # the clock of files is coarse
        add_with(idle)
        add_with(idle)
    assert caplog.text.count("shop.db was written or touched by another program") == is_overwritten


def test_a_database_may_be_overwritten_once_all_its_connections_are_closed(tmp_path):
    backup = (path := shop_at(tmp_path / "shop.db")).read_bytes()
    kept = []
    for _ in range(3):
        with closing(sqlite3.connect(path)) as connection:
            connection.executescript("INSERT INTO t VALUES (2)")
            add_with(connection)
            add_with(connection)
            kept.append(OpenFile(path))  # as one that the garbage collector has not found yet
        path.write_bytes(backup)


@pytest.mark.parametrize("modes", ["DELETE", "DELETE WAL", "MEMORY WAL TRUNCATE"])
def test_a_connection_may_change_its_journal_mode(tmp_path, modes):
    with closing(sqlite3.connect(path := shop_at(tmp_path / "shop.db"))) as connection:
        connection.execute("PRAGMA synchronous=OFF")
        for number in range(3):
            add_with(connection)
            for mode in modes.split():
                connection.executescript(f"PRAGMA journal_mode={mode}; INSERT INTO t VALUES ({number})")
        connection.executescript("PRAGMA journal_mode=WAL; INSERT INTO t VALUES (3)")
        add_with(connection)
        path.with_name("shop.db-wal").unlink()
        with pytest.raises(OutboxError, match=r"shop\.db-wal was deleted"):
            add_with(connection)


async def test_the_engine_of_a_view_may_change_its_journal_mode(tmp_path):
    engine = create_async_engine(f"sqlite+aiosqlite:///{database_with(tmp_path / 'view.db', 1, 'WAL')}")
    async with SqlView(engine, TABLE) as view:
        await advance(view, 0)
        async with engine.connect() as connection:
            assert (await connection.exec_driver_sql("PRAGMA journal_mode=DELETE")).scalar() == "delete"
        await advance(view, 1)
    await engine.dispose()


@pytest.mark.parametrize("main", [":memory:", "main.db"])
def test_an_outbox_may_be_in_an_attached_database(tmp_path, main):
    with closing(sqlite3.connect(main if main == ":memory:" else database_with(tmp_path / main, 1, "WAL"))) as shared:
        for name in ("one.db", "two.db"):
            shared.execute('ATTACH ? AS "the shop"', [str(path := shop_at(tmp_path / name))])
            add_with(shared)
            path.unlink()
            with pytest.raises(OutboxError, match=f"{name} was deleted"):
                add_with(shared)
            shared.execute('DETACH "the shop"')


WRITER = """
import sqlite3, sys
connection = sqlite3.connect(sys.argv[1])
connection.execute("BEGIN IMMEDIATE")
print(flush=True)
sys.stdin.read()
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux is asked who holds a lock")
def test_the_lock_of_another_process_on_a_replacement_does_not_pass_for_that_of_the_connection(tmp_path):
    with closing(sqlite3.connect(path := shop_at(tmp_path / "shop.db"))) as stale:
        stale.execute("SELECT n FROM t").fetchall()
        for file in tmp_path.glob("shop.db*"):
            file.unlink()
        command = [sys.executable, "-c", WRITER, shop_at(path, 2)]
        with (
            closing(sqlite3.connect(path)) as fresh,
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer,
        ):
            writer.stdout.readline()
            fresh.execute("SELECT n FROM t").fetchall()
            with pytest.raises(OutboxError, match=r"shop\.db was replaced"):
                add_with(stale)


async def backup_of_view(path: Path) -> bytes:
    """Return the file of a view at offset 1, and leave it at offset 2."""
    backups = []
    for offset in range(2):
        async with SqlView(path, TABLE) as view:
            await advance(view, offset)
        backups.append(path.read_bytes())  # noqa: ASYNC240 - the file is small
    return backups[0]


@pytest.mark.slow
async def test_an_overwritten_view_takes_no_batch(tmp_path):
    backup = await backup_of_view(path := tmp_path / "view.db")
    async with SqlView(path, TABLE) as view:
        await advance(view, 2)
        path.write_bytes(backup)
        with pytest.raises(StorageError, match=r"view\.db was overwritten.*copy the backup to its place again"):
            await advance(view, 3)


@pytest.mark.slow
async def test_a_view_that_is_overwritten_right_after_a_checkpoint_takes_no_batch(tmp_path):
    backup = await backup_of_view(path := tmp_path / "view.db")
    async with SqlView(path, TABLE) as view:
        await advance(view, 2)
        with closing(sqlite3.connect(path)) as other:
            other.execute("PRAGMA wal_checkpoint")
        path.write_bytes(backup)
        with pytest.raises(StorageError, match=r"view\.db was overwritten"):
            await advance(view, 3)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows that a file was emptied")
async def test_a_view_that_is_overwritten_after_another_worker_has_checkpointed_takes_no_batch(tmp_path):
    backup = await backup_of_view(path := tmp_path / "view.db")
    async with SqlView(path, TABLE) as view, SqlView(path, TABLE) as worker:
        await advance(view, 2)
        with closing(sqlite3.connect(path)) as other:
            other.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        await advance(worker, 3)
        await advance(worker, 4)
        path.write_bytes(backup)
        with pytest.raises(StorageError, match=r"view\.db was overwritten"):
            await advance(view, 5)


@pytest.mark.slow
async def test_a_view_that_is_overwritten_while_its_log_is_empty_goes_back_as_a_whole(tmp_path):
    backup = await backup_of_view(path := tmp_path / "view.db")
    async with SqlView(path, TABLE) as view:
        await advance(view, 2)
        with closing(sqlite3.connect(path)) as other:
            other.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        await anyio.run_process(["dd", f"of={path}", "conv=notrunc"], input=backup)  # it does not empty the file
        with pytest.raises(OffsetMovedError):
            await advance(view, 3)
        await advance(view, 1)


async def test_a_projection_does_not_say_that_it_continues_while_its_view_is_lost(tmp_path, caplog):
    async with Journal.open("memory://") as journal, SqlView(tmp_path / "view.db", TABLE) as view:
        clock = ManualClock()
        (tmp_path / "view.db").unlink()

        async def give_up(seconds: float) -> None:
            scope.cancel()
            await anyio.lowlevel.checkpoint()

        clock.sleep = give_up
        projection = Projection("p", journal, view, clock=clock)
        projection.on(Placed)(lambda record, transaction: None)
        for _ in range(2):
            with anyio.CancelScope() as scope:
                await projection.catch_up()
    [warning] = caplog.messages
    assert "waits because of an outage" in warning


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows that a file was emptied")
def test_a_new_connection_for_each_request_adds_nothing_to_an_overwritten_database(tmp_path):
    backup = shutil.copy(path := shop_at(tmp_path / "shop.db"), tmp_path / "backup.db")
    with closing(sqlite3.connect(path)) as other:
        other.executescript("INSERT INTO t VALUES (2); PRAGMA wal_checkpoint(TRUNCATE)")
        with closing(sqlite3.connect(path)) as first:
            add_with(first)
        subprocess.run(["cp", backup, path], check=True)
        with closing(sqlite3.connect(path)) as second, pytest.raises(OutboxError, match="was overwritten"):
            add_with(second)
