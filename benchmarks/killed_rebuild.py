"""Kills the rebuild of a large view five times: `python -m benchmarks.killed_rebuild [EVENTS] [DATABASE]`.

The view is in SQLite, unless DATABASE is the URL of an empty PostgreSQL database. The program fails if a kill repeats
more than one batch, or if the view is wrong.
"""

import asyncio
import multiprocessing
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from calliope import Journal, RecordedEvent
from calliope.domain import Projection, SqlTransaction, SqlView

KILLS, BATCH = 5, 512


@dataclass
class _Sold:
    number: int


class _Base(DeclarativeBase):
    pass


class _Sale(_Base):
    __tablename__ = "sale"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[int] = mapped_column(index=True)


@asynccontextmanager
async def _second_version(path: str, database: str, handled: Any) -> AsyncIterator[Projection[SqlTransaction]]:
    """Provide the projection. It notes its first and its last event in `handled`."""
    async with Journal.open(path) as journal, SqlView(database, _Sale) as view:
        sales = Projection("sales", journal, view, version=2, batch=BATCH, resume_rebuilds=True)

        @sales.on(_Sold)
        def sold(record: RecordedEvent[_Sold], rows: SqlTransaction) -> None:
            handled[:] = handled[0] or record.data.number, record.data.number
            rows.add(_Sale(id=record.data.number, customer=record.data.number % 1000))

        yield sales


async def _prepare(path: str, database: str, events: int) -> None:
    async with Journal.open(path) as journal, SqlView(database, _Sale) as view:
        sales = Projection("sales", journal, view)
        sales.on(_Sold)(lambda record, rows: None)
        await sales.catch_up()
        for first in range(1, events + 1, 1000):
            sold = [_Sold(number) for number in range(first, min(first + 1000, events + 1))]
            await journal.event_stream(f"till-{first}", _Sold).persist(sold)


def _work(path: str, database: str, handled: Any) -> None:
    async def rebuild() -> None:
        async with _second_version(path, database, handled) as sales:
            await sales.catch_up()

    asyncio.run(rebuild())


async def _verify(path: str, database: str, events: int) -> None:
    async with _second_version(path, database, [0, 0]) as sales, SqlView(database) as view:
        assert (await view.fetch("SELECT count(*) FROM sale"))[0][0] == events
        assert await sales.verify() == []


def main(events: int, database: str = "") -> None:
    """Run the workers one after the other, and print what each has handled."""
    context, last = multiprocessing.get_context("spawn"), 0
    with tempfile.TemporaryDirectory() as folder:
        places = f"{folder}/journal.db", database or f"{folder}/view.db"
        asyncio.run(_prepare(*places, events))
        began = time.monotonic()
        for turn in range(1, KILLS + 2):
            handled = context.RawArray("q", 2)
            worker = context.Process(target=_work, args=(*places, handled))
            worker.start()
            while worker.is_alive() and (turn > KILLS or handled[1] < events * turn // (KILLS + 1)):
                worker.join(0.05)
            worker.kill()
            worker.join()
            repeated, last = last + 1 - handled[0], handled[1]
            print(f"worker {turn}: events {handled[0]:,} to {last:,}, {repeated} repeated", flush=True)
            assert 0 <= repeated <= BATCH
            assert (worker.exitcode == 0) == (turn > KILLS)
        print(f"rebuilt in {time.monotonic() - began:.0f} s", flush=True)
        asyncio.run(_verify(*places, events))
        print("verify() finds no difference")


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 1_000_000, *sys.argv[2:])
