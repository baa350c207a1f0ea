"""The *tally* of a view in a SQLite file: notices that the file is a mix of two contents.

If a backup is copied over the file and the old write-ahead log stays, SQLite takes some pages from the log, usually
also that of the offset, and all others from the backup. Nothing else shows that the rows between both are missing.

So each batch adds a random number to the projection's entry, and to one of six *slots*, each on a page of its own.
After each checkpoint, which may restart the log, the batches turn to another slot. A mix then has the entry of the log
and an outdated slot, also after SQLite has merged the two files.

Readers can delay the restart through many checkpoints. So the slots form three pairs, and a log with the same salts
stays with its pair. Invariant: the slot of the last batch before a restart is not in the log that follows.

A worker empties the log after its first batch. The file then differs from all backups, also from those of an earlier
release, and from those that continue the same earlier backup.

The entry keeps `<sum of the slots>.<current slot>.<time of the file>.<salts of the log>`.
"""

import logging
import os
from collections.abc import Callable, Collection
from contextlib import suppress
from secrets import randbits
from typing import Any

import anyio
from sqlalchemy import (
    BigInteger,
    Column,
    Integer,
    LargeBinary,
    MetaData,
    Select,
    String,
    Table,
    bindparam,
    func,
    select,
)
from sqlalchemy.dialects.sqlite import insert
from sqlalchemy.exc import OperationalError
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine
from sqlalchemy.schema import CreateTable

from calliope.domain.projections.sql.engine import file_of, transaction
from calliope.domain.projections.sql.offsets import OFFSETS, marked_word, other_entries
from calliope.stores.sqlite.files.write_ahead_log import salts_of

SLOTS = 6

READERS_MILLISECONDS = 50
"""How long a worker waits for other connections when it empties the log."""

MIX_REMEDY = (
    "If a backup was copied over this file beside an old -wal file, it is a mix of both: stop its programs, move it"
    " away with its -wal and -shm files, and copy the backup again"
)

TALLY = Table(
    "calliope_tally",
    MetaData(),
    Column("name", String(200), primary_key=True),
    Column("slot", Integer, primary_key=True),
    Column("count", BigInteger, nullable=False),
    Column("padding", LargeBinary, nullable=False),
)

_COUNT = TALLY.c["count"]
_OWN = TALLY.c.name == bindparam("projection")
_ADD = TALLY.update().where(_OWN, TALLY.c.slot == bindparam("current")).values(count=_COUNT + bindparam("step"))
_PAD = TALLY.update().where(_OWN, func.length(TALLY.c.padding) != func.length(bindparam("half", type_=LargeBinary)))

_MIXED = (
    f"%s does not have the content that the offset of projection %r describes. {MIX_REMEDY}. If {OFFSETS.name} or"
    f" {TALLY.name} was restored or dropped alone, rebuild the view"
)

_logger = logging.getLogger(__name__)


class Tally:
    """Counts the batches of one open view."""

    def __init__(self) -> None:
        self._has_begun = self._must_empty_log = False

    async def count(self, connection: AsyncConnection, name: str, tally: str, *, is_rebuilt: bool = False) -> str:
        """Count a batch or a switch in the open transaction. Return the entry's next tally; empty without a file."""
        if (file := await file_of(connection)) is None:
            return ""
        self._must_empty_log = not self._has_begun
        if tally:
            (count, slot, written, salts), step = tally.split("."), randbits(20) + 1
            with suppress(OSError):  # the check after the commit names a lost file
                if (now := str(os.stat(file.path).st_mtime_ns)) != written:
                    later = salts_of(file.path).hex()
                    slot, written, salts = str(int(slot) ^ 1 if later == salts else (int(slot) + 2) % SLOTS), now, later
            try:
                if (await connection.execute(_ADD, {"projection": name, "current": int(slot), "step": step})).rowcount:
                    if not self._has_begun:  # the size of pages can change
                        half = await _half_page(connection)
                        await connection.execute(_PAD, {"projection": name, "half": half, "padding": half})
                    total = await connection.scalar(_sum_of(name)) if is_rebuilt else int(count) + step
                    return f"{total}.{slot}.{written}.{salts}"
            except OperationalError as error:
                _expect_no_table(error)
        self._must_empty_log = True
        return await _new_tally(connection, name)

    async def after_commit(self, reading: Callable[[], AsyncEngine]) -> None:
        """Empty the log if that is due. Another connection than the engine's might not see its locks."""
        if self._must_empty_log:
            self._has_begun, self._must_empty_log = True, False
            async with transaction(reading()) as connection:
                with anyio.CancelScope(shield=True):
                    await connection.commit()  # the engine may have begun a transaction in SQLite
                    await _empty_log((await connection.get_raw_connection()).driver_connection)


async def warn_of_mixed_file(connection: AsyncConnection, tables: Collection[str]) -> None:
    """Log a warning if the slots of the projection that has these tables disagree with its entry."""
    if (file := await file_of(connection)) is None:
        return
    entries = (await other_entries(connection, "")).items()
    mixed = {name for name, each in entries if each.tally and (set(each.owned or ()) & set(tables) or not tables)}
    try:
        for name in sorted(mixed):  # one statement for both, because the engine may begin no transaction
            both = select(OFFSETS.c.shapes, _sum_of(name).scalar_subquery())
            for shapes, count in await connection.execute(both.where(OFFSETS.c.name == name)):
                if marked_word(shapes, "#").startswith(f"{count}."):
                    mixed.remove(name)
    except OperationalError as error:
        _expect_no_table(error)
    for name in sorted(mixed):
        _logger.warning(_MIXED, file.path, name)


async def _new_tally(connection: AsyncConnection, name: str) -> str:
    await connection.execute(CreateTable(TALLY, if_not_exists=True))
    counts, padding, new = [randbits(30) for _ in range(SLOTS)], await _half_page(connection), insert(TALLY)
    await connection.execute(
        new.on_conflict_do_update(["name", "slot"], set_={"count": new.excluded["count"], "padding": padding}),
        [{"name": name, "slot": slot, "count": count, "padding": padding} for slot, count in enumerate(counts)],
    )
    return f"{sum(counts)}.0.."


def _sum_of(name: str) -> Select[Any]:
    return select(func.sum(_COUNT)).where(TALLY.c.name == name)


async def _half_page(connection: AsyncConnection) -> bytes:
    size = (await connection.exec_driver_sql("PRAGMA page_size")).scalar_one()
    return bytes(int(size) // 2)  # SQLCipher answers with a text


async def _empty_log(driver: Any) -> None:
    """Try it once. A connection that is in the way usually belongs to a worker that has done this before."""
    ((usual,),) = await driver.execute_fetchall("PRAGMA busy_timeout")
    briefly, as_usual = (f"PRAGMA busy_timeout = {int(each)}" for each in (READERS_MILLISECONDS, usual))
    try:  # one call in the driver's thread, so no cancellation leaves the short timeout
        await driver.executescript(f"{briefly}; PRAGMA wal_checkpoint(TRUNCATE); {as_usual}")
    except Exception as error:  # the batch is stored, and each SQLite library has its own errors
        _logger.debug("a view cannot empty its log: %s", error)
    finally:  # an error ends the script early, and a cancellation hides that error
        await driver.execute_fetchall(as_usual)


def _expect_no_table(error: OperationalError) -> None:
    """Raise an error, unless the table is missing. A migration may have dropped it, or a backup may lack it."""
    if "no such table" not in str(error.orig):
        raise error
