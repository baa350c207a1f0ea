"""A worker of any release: `seats_worker.py FOLDER COMMAND_ID SEATS HANDLED…`.

It sells seats, or refunds them if the number is negative. Then it lets a view catch up that handles the named classes.
"""

import asyncio
import json
import sys
from dataclasses import dataclass
from pathlib import Path

from calliope import Journal
from calliope.domain import Decider, Projection, Repository, SqlView


@dataclass
class Book:
    seats: int


@dataclass
class Sold:
    seats: int


@dataclass
class Refunded:
    seats: int


SHOW = Decider(0, lambda book, _: (Sold if book.seats > 0 else Refunded)(book.seats), lambda n, event: n + event.seats)


async def main(folder: Path, command_id: str, seats: int, handled: list[str]) -> None:
    table, calls = "CREATE TABLE IF NOT EXISTS moves (seats INTEGER)", []
    async with Journal.open(folder / "sales.db") as journal, SqlView(folder / "views.db", table) as view:
        shows = Repository(journal, SHOW, Sold | Refunded, state_type=int, snapshot_every=2)
        done = await shows.execute("show", Book(seats), command_id=command_id)
        projection = Projection("seats", journal, view)

        def move(record, rows) -> None:
            calls.append(record.data.seats)
            rows.write("INSERT INTO moves VALUES (:seats)", seats=record.data.seats)

        for name in handled:
            projection.on(globals()[name])(move)
        await projection.catch_up()
        ((total,),) = await view.fetch("SELECT sum(seats) FROM moves")
    print(json.dumps([done.state, total, calls]))


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]), sys.argv[4:]))
