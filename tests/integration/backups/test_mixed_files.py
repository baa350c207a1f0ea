"""A backup is copied over the file of a view, and the log of a killed worker stays. SQLite then mixes both contents."""

import asyncio
import json
import shutil
import sqlite3
import threading
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest
from sqlalchemy import event
from sqlalchemy.exc import DatabaseError
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import Journal
from calliope.domain import Projection
from calliope.domain.sql_view import SqlView
from tests.integration.backups.shop import Bought, buy

pytestmark = pytest.mark.anyio

WARNING = "does not have the content that the offset"


class Shop:
    """Each item has a table of its own, so a batch leaves the pages of other items alone."""

    def __init__(self, journal, folder, has_engine):
        self.journal, self.folder, self.has_engine = journal, folder, has_engine
        self.path, self.price = folder / "view.db", 1
        self.sql("PRAGMA journal_mode=WAL")

    @asynccontextmanager
    async def opened(self, name="items"):
        engine = create_async_engine(f"sqlite+aiosqlite:///{self.path}")
        tables = [f"CREATE TABLE IF NOT EXISTS {name}_{item} (price INT)" for item in ("tea", "jam")]
        try:
            async with SqlView(engine if self.has_engine else self.path, *tables) as view:
                projection = Projection(name, self.journal, view)
                projection.on(Bought)(
                    lambda record, rows: rows.write(f"INSERT INTO {name}_{record.data.item} VALUES ({self.price})")
                )
                yield projection
        finally:
            await engine.dispose()

    async def sell(self, projection, *items):
        for item in items:
            await self.journal.event_stream("orders", Bought).persist(Bought(item))
            await projection.catch_up()

    async def run(self, *items):
        async with self.opened() as projection:
            await projection.catch_up()
            await self.sell(projection, *items)

    async def run_until_killed(self):
        """Sell twice, because a worker empties the log after its first batch."""
        async with self.opened() as projection:
            await self.sell(projection, "jam", "jam")
            self.keep_log()

    def sql(self, statement):
        with closing(sqlite3.connect(self.path, isolation_level=None)) as connection:
            return connection.execute(statement).fetchall()

    def back_up(self, name="backup.db"):
        with closing(sqlite3.connect(self.path)) as source, closing(sqlite3.connect(self.folder / name)) as target:
            source.backup(target)

    def keep_log(self):
        """Keep the log as a kill would leave it. SQLite has no locks on that file."""
        shutil.copy(f"{self.path}-wal", self.folder / "log")

    def restore(self, name="backup.db", *, with_log=True):
        shutil.copy(self.folder / name, self.path)
        if with_log:
            shutil.copy(self.folder / "log", f"{self.path}-wal")


@pytest.fixture(params=["path", "engine"])
async def shop(request, tmp_path):
    async with Journal.open("memory://") as journal:
        yield Shop(journal, tmp_path, has_engine=request.param == "engine")


@pytest.mark.parametrize("earlier_runs", range(1, 8))
@pytest.mark.parametrize("is_looked_at", [False, True], ids=["opened first", "opened by another program before"])
async def test_each_start_warns_of_an_older_backup(shop, earlier_runs, is_looked_at, caplog):
    for _ in range(earlier_runs):
        await shop.run("tea")
    shop.back_up()
    await shop.run("tea")
    await shop.run_until_killed()
    assert not caplog.text
    shop.restore()
    if is_looked_at:
        assert shop.sql("SELECT count(*) FROM items_tea") == [(earlier_runs,)]  # one is missing
    for count in (1, 2):
        await shop.run("jam")
        assert caplog.text.count(WARNING) == count


@pytest.mark.parametrize("late_checkpoints", [0, 1, 2, 7])
async def test_a_backup_from_just_before_a_restart_of_the_log_is_noticed(shop, late_checkpoints, caplog):
    """A reader keeps the log from restarting again, although each of the late checkpoints writes the file."""
    async with shop.opened() as projection:
        await shop.sell(projection, "tea")
        shop.back_up()
        await shop.sell(projection, "tea")
        shop.sql("PRAGMA wal_checkpoint(FULL)")
        for _ in range(late_checkpoints + 1):
            await shop.sell(projection, "jam")
            with closing(sqlite3.connect(shop.path, isolation_level=None)) as reader:
                reader.execute("BEGIN").execute("SELECT * FROM items_jam").fetchall()
                shop.sql("PRAGMA wal_checkpoint(PASSIVE)") if late_checkpoints else None
                await shop.sell(projection, "jam", "jam")
        shop.keep_log()
    shop.restore()
    await shop.run()
    assert caplog.text.count(WARNING) == 1


async def test_a_backup_that_is_newer_than_the_log_is_noticed(shop, caplog):
    await shop.run("tea")
    await shop.run_until_killed()
    await shop.run("tea")
    shop.back_up()
    shop.restore()
    await shop.run()
    assert caplog.text.count(WARNING) == 1


async def test_a_log_of_another_projection_is_noticed(shop, caplog):
    await shop.run("tea")
    async with shop.opened("others") as other:
        await other.catch_up()
    shop.back_up()
    await shop.run("tea")
    async with shop.opened("others") as other:
        await shop.sell(other, "jam", "jam")
        shop.keep_log()
    shop.restore()
    await shop.run()
    assert f"{WARNING} of projection 'items'" in caplog.text


async def test_a_backup_from_before_a_rebuild_is_noticed_and_a_rebuild_ends_the_warning(shop, caplog):
    shop.has_engine = False
    await shop.run("tea")
    shop.back_up()
    shop.price = 2
    async with shop.opened() as projection:
        await projection.rebuild()
    await shop.run_until_killed()
    shop.restore()
    async with shop.opened() as projection:
        assert caplog.text.count(WARNING) == 1
        await projection.rebuild()
    await shop.run("jam")
    assert (shop.sql("SELECT * FROM items_tea"), caplog.text.count(WARNING)) == ([(2,)], 1)


async def test_a_newer_backup_beside_the_log_of_an_earlier_restore_is_noticed(shop, caplog):
    await shop.run("tea")
    shop.back_up("monday.db")
    await shop.run("tea", "tea")
    shop.back_up()
    shop.restore("monday.db", with_log=False)
    await shop.run_until_killed()
    shop.restore()
    await shop.run()
    assert caplog.text.count(WARNING) == 1


async def test_a_backup_from_before_the_tally_is_noticed(shop, caplog):
    async def run_without_tally():
        await shop.run("tea")
        shop.sql("UPDATE calliope_projection SET shapes = substr(shapes, 1, instr(shapes, '#') - 2)")
        shop.sql("DROP TABLE calliope_tally")

    await run_without_tally()
    shop.back_up()
    await run_without_tally()
    await shop.run_until_killed()
    assert not caplog.text
    shop.restore()
    await shop.run()
    assert caplog.text.count(WARNING) == 1


async def test_larger_pages_hide_no_mix(shop, caplog):
    await shop.run("tea")
    with closing(sqlite3.connect(shop.path)) as connection:
        connection.executescript("PRAGMA journal_mode=DELETE; PRAGMA page_size=32768; VACUUM; PRAGMA journal_mode=WAL")
    await shop.run("tea")
    shop.back_up()
    await shop.run("tea")
    await shop.run_until_killed()
    shop.restore()
    await shop.run()
    assert caplog.text.count(WARNING) == 1


async def test_the_error_of_a_damaged_file_names_the_remedy(shop):
    await shop.run("tea")
    ((page,),) = shop.sql("SELECT rootpage FROM sqlite_master WHERE name = 'calliope_tally'")
    with shop.path.open("r+b") as file:
        file.seek((page - 1) * 4096)
        file.write(bytes(4096))
    with pytest.raises(DatabaseError, match="copy the backup again"):
        await shop.run()


async def test_a_retired_projection_causes_no_warning(shop, caplog):
    await shop.run("tea")
    shop.sql("DROP TABLE calliope_tally")
    async with shop.opened("others") as other:
        await other.catch_up()
    assert not caplog.text


@pytest.mark.parametrize("with_log", [False, True], ids=["a restore without the log", "a backup that fits the log"])
async def test_a_whole_file_causes_no_warning(shop, with_log, caplog):
    await shop.run("tea", "tea")
    async with shop.opened() as projection:
        await shop.sell(projection, "jam")
        shop.back_up()
        await shop.sell(projection, "tea")
        shop.keep_log()
    shop.restore(with_log=with_log)
    shop.sql("VACUUM")
    await shop.run("tea")
    assert (shop.sql("SELECT count(*) FROM items_tea"), caplog.text) == ([(4,)], "")


@pytest.mark.parametrize("statement", ["DROP TABLE calliope_tally", "DELETE FROM calliope_tally"])
async def test_a_view_works_without_its_tally(shop, statement, caplog):
    async with shop.opened() as projection:
        await shop.sell(projection, "tea")
        shop.sql(statement)
        await shop.sell(projection, "tea")
    await shop.run()
    assert not caplog.text
    shop.sql(statement)
    for _ in range(2):
        await shop.run("tea")
    assert (shop.sql("SELECT count(*) FROM items_tea"), caplog.text.count(WARNING)) == ([(4,)], 1)


@pytest.mark.parametrize("shapes", ["shapes", "shapes after a rebuild by 0.3.0"])
@pytest.mark.parametrize("lost", [0, 1])
async def test_the_stored_sample_is_read(shop, shapes, lost, caplog):
    sample = json.loads((Path(__file__).parents[2] / "data/stored/tally-1.json").read_text())
    await buy(shop.journal, "tea")
    await shop.run()
    shop.sql("DROP TABLE calliope_tally")
    for statement in sample["table"]:
        shop.sql(statement)
    shop.sql(f"UPDATE calliope_projection SET shapes = '{sample[shapes]}'")
    shop.sql(f"UPDATE calliope_tally SET count = count - {lost} WHERE slot = 0")
    for _ in range(2):
        await shop.run("tea")
    assert caplog.text.count(WARNING) == 2 * lost


async def test_only_the_engine_of_the_view_touches_its_log(tmp_path):
    """A connection with other locks would take itself for the last one, and delete the log."""
    engine = create_async_engine(f"sqlite+aiosqlite:///file:{tmp_path}/view.db?vfs=unix-none&uri=true")
    async with engine.connect() as connection:
        for setting in ("locking_mode=EXCLUSIVE", "journal_mode=WAL", "busy_timeout=1234"):
            await connection.exec_driver_sql(f"PRAGMA {setting}")
    async with SqlView(engine, "CREATE TABLE IF NOT EXISTS t (n)") as view:
        await view.claim("items")
        async with view.transaction("items", 0) as batch:
            batch.reached = 1
        assert (tmp_path / "view.db-wal").stat().st_size == 0
        assert await view.fetch("PRAGMA busy_timeout") == [(1234,)]
    await engine.dispose()


async def test_a_cancellation_while_the_log_is_emptied_passes_and_leaves_the_connection_as_it_was(tmp_path):
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db", connect_args={"timeout": 1.234})
    loop, is_cancelled = asyncio.get_running_loop(), threading.Event()

    def cancel_at_checkpoint(statement):
        if "wal_checkpoint" in statement:
            loop.call_soon_threadsafe(lambda: task.cancel() and is_cancelled.set())
            is_cancelled.wait(60)

    async def write():
        async with view.transaction("items", 0) as batch:
            batch.reached = 1

    @event.listens_for(engine.sync_engine, "connect")
    def trace(connection, _):
        connection.run_async(lambda driver: driver.set_trace_callback(cancel_at_checkpoint))

    async with SqlView(engine, "CREATE TABLE IF NOT EXISTS t (n)") as view:
        await asyncio.wait([task := asyncio.create_task(write())])
        assert (task.cancelled(), await view.offset("items")) == (True, 1)
        assert await view.fetch("PRAGMA busy_timeout") == [(1234,)]
    await engine.dispose()
