"""The *tally* of a view in a SQLite file: notices that the file is a mix of two contents.

If a backup is copied over the file and the old write-ahead log stays, SQLite takes some pages from the log, usually
also that of the offset, and all others from the backup. Nothing else shows that the rows between both are missing.

So each batch is counted twice: in the projection's entry, and in one of six *slots*, each on a page of its own. After
each checkpoint, which may restart the log, the batches turn to another slot. A mix then has the entry of the log and an
outdated slot, also after SQLite has merged the two files.

Readers can delay the restart through many checkpoints. So the slots form three pairs, and a log with the same salts
stays with its pair. Invariant: the slot of the last batch before a restart is not in the log that follows.

The entry keeps `<sum of the slots>.<current slot>.<time of the file>.<salts of the log>`.
"""

import logging
import os
from contextlib import suppress
from secrets import randbits

from sqlalchemy import (
    BigInteger,
    Column,
    Integer,
    LargeBinary,
    MetaData,
    String,
    Table,
    bindparam,
    func,
    select,
    update,
)
from sqlalchemy.dialects.sqlite import insert
from sqlalchemy.exc import OperationalError
from sqlalchemy.ext.asyncio import AsyncConnection
from sqlalchemy.schema import CreateTable

from calliope.domain.projections.sql.engine import file_of
from calliope.domain.projections.sql.offsets import OFFSETS, marked_word, other_entries
from calliope.stores.sqlite.files.write_ahead_log import salts_of

SLOTS = 6

TALLY = Table(
    "calliope_tally",
    MetaData(),
    Column("name", String(200), primary_key=True),
    Column("slot", Integer, primary_key=True),
    Column("count", BigInteger, nullable=False),
    Column("padding", LargeBinary, nullable=False),
)

_COUNT = (
    update(TALLY)
    .where(TALLY.c.name == bindparam("projection"), TALLY.c.slot == bindparam("current"))
    .values(count=TALLY.c["count"] + 1)
)
_SUM = select(func.sum(TALLY.c["count"])).where(TALLY.c.name == OFFSETS.c.name).scalar_subquery()

_MIXED = (
    "%s does not have the content that the offset of projection %r describes. If a backup was copied over this file"
    " beside an old -wal file, it is a mix of both: stop its programs, move it away with its -wal and -shm files, and"
    f" copy the backup again. If {OFFSETS.name} or {TALLY.name} was restored or dropped alone, call rebuild()"
)

_logger = logging.getLogger(__name__)


async def count_batch(connection: AsyncConnection, name: str, tally: str) -> str:
    """Count a batch in the open transaction. Return the next tally for the entry; empty if there is no SQLite file."""
    if not tally or (file := await file_of(connection)) is None:
        return await new_tally(connection, name)
    count, slot, written, salts = tally.split(".")
    with suppress(OSError):  # the check after the commit names a lost file
        if (now := str(os.stat(file.path).st_mtime_ns)) != written:
            later = salts_of(file.path).hex()
            slot, written, salts = str(int(slot) ^ 1 if later == salts else (int(slot) + 2) % SLOTS), now, later
    try:
        if (await connection.execute(_COUNT, {"projection": name, "current": int(slot)})).rowcount:
            return f"{int(count) + 1}.{slot}.{written}.{salts}"
    except OperationalError as error:
        _expect_no_table(error)
    return await new_tally(connection, name)


async def new_tally(connection: AsyncConnection, name: str) -> str:
    """Give the slots values that no backup has. Return the tally for the entry; empty if there is no SQLite file."""
    if await file_of(connection) is None:
        return ""
    await connection.execute(CreateTable(TALLY, if_not_exists=True))
    padding = bytes((await connection.exec_driver_sql("PRAGMA page_size")).scalar_one() // 2)
    counts, new = [randbits(30) for _ in range(SLOTS)], insert(TALLY)
    await connection.execute(
        new.on_conflict_do_update(["name", "slot"], set_={"count": new.excluded["count"]}),
        [{"name": name, "slot": slot, "count": count, "padding": padding} for slot, count in enumerate(counts)],
    )
    return f"{sum(counts)}.0.."


async def warn_of_mixed_file(connection: AsyncConnection) -> None:
    """Log a warning if the slots of a projection disagree with its entry."""
    if (file := await file_of(connection)) is None:
        return
    if not (mixed := [name for name, entry in (await other_entries(connection, "")).items() if entry.tally]):
        return
    try:  # one statement, because the engine may begin no transaction
        rows = await connection.execute(select(OFFSETS.c.name, OFFSETS.c.shapes, _SUM).order_by(OFFSETS.c.name))
        tallies = [(name, marked_word(shapes, "#"), count) for name, shapes, count in rows]
        mixed = [name for name, tally, count in tallies if tally and not tally.startswith(f"{count}.")]
    except OperationalError as error:
        _expect_no_table(error)
    for name in mixed:
        _logger.warning(_MIXED, file.path, name)


def _expect_no_table(error: OperationalError) -> None:
    """Raise an error, unless the table is missing. A migration may have dropped it, or a backup may lack it."""
    if "no such table" not in str(error.orig):
        raise error
