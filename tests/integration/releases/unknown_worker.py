"""`unknown_worker.py FOLDER STEP CLASS…`: a program with some event classes, which runs with each release.

STEP is `writes` (events and snapshots), `loads` (prints the state) or `catches_up` (prints the rows).
"""

import asyncio
import json
import sys
from dataclasses import dataclass
from functools import reduce
from operator import or_

import calliope
from calliope.domain import Decider, Projection, Repository
from calliope.domain.sql_view import SqlView


@dataclass
class Noted:
    pass


@dataclass
class Locked:
    pass


NAMES = Decider([], lambda command, _: command, lambda names, event: [*names, type(event).__name__])


async def main(folder: str, step: str, *names: str) -> None:
    classes = [globals().get(name) or getattr(calliope, name) for name in names]
    view = SqlView(f"{folder}/view.db", "CREATE TABLE IF NOT EXISTS seen (class TEXT)")
    async with calliope.Journal.open(f"{folder}/journal.db") as journal, view:
        event_type = reduce(or_, classes)
        records = Repository(journal, NAMES, event_type, replica_id="a", state_type=list[str], snapshot_every=2)
        for event in (Locked(), *[Noted()] * 7) if step == "writes" else ():
            await records.execute("x", event)
        if step in ("writes", "loads"):
            print(json.dumps((await records.load("x")).state))
            return
        projection = Projection("seen", journal, view)
        for each in classes:
            projection.on(each)(
                lambda record, rows: rows.write("INSERT INTO seen VALUES (:it)", it=type(record.data).__name__)
            )
        await projection.catch_up()
        print(json.dumps([name for (name,) in await view.fetch("SELECT class FROM seen ORDER BY rowid")]))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
