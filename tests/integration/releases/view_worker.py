"""Lets a view of reservations catch up: `view_worker.py JOURNAL VIEW MODE`. It runs with each release.

It prints the rows, the number of handled events, and the class of the error, if any. MODE is `works`, `breaks` (an
event fails when it is handled again), `dies` (the process then ends at once), `rebuilds` or `waits` (it handles
nothing). `resumes` has version 2, and `begins` is that version, which dies at its third event.
"""

import asyncio
import json
import os
import sys

from program import HALL, Reserved, if_free

from calliope import Journal
from calliope.domain import Projection, ProjectionError, Repository
from calliope.domain.sql_view import SqlView

TABLE = "CREATE TABLE IF NOT EXISTS seat (hall TEXT, seat TEXT, guest TEXT)"


async def main(journal_path: str, view_path: str, mode: str) -> None:
    async with Journal.open(journal_path) as journal, SqlView(view_path, TABLE) as view:
        halls = Repository(journal, HALL, Reserved, replica_id="reader", conflict_policy=if_free)
        options = {"version": 2, "batch": 1, "resume_rebuilds": True} if mode in ("begins", "resumes") else {}
        seats, handled, error = Projection("seats", journal, view, accepted_by=halls, attempts=1, **options), [], ""

        @seats.on(Reserved)
        async def reserved(record, rows):
            if (record.id in handled and mode == "dies") or (len(handled) == 2 and mode == "begins"):
                await rows.flush()
                os._exit(9)
            if record.id in handled and mode == "breaks":
                raise RuntimeError("it was handled before")
            handled.append(record.id)
            rows.write("INSERT INTO seat VALUES (:hall, :seat, :guest)", hall=record.stream_id, **vars(record.data))

        if hasattr(seats, "on_replay") and mode != "breaks":
            seats.on_replay(lambda hall, rows: rows.write("DELETE FROM seat WHERE hall = :hall", hall=hall))
        if mode == "begins":
            await journal.event_stream("plain", Reserved).persist([Reserved(seat, "Ada") for seat in "123"])
        try:
            if mode == "rebuilds":
                await seats.rebuild()
            await (seats.wait_for(await journal.head(), timeout=1) if mode == "waits" else seats.catch_up())
        except ProjectionError as raised:
            error = type(raised).__name__
        rows = [list(row) for row in await view.fetch("SELECT seat, guest FROM seat ORDER BY hall, rowid")]
        print(json.dumps({"rows": rows, "handled": len(handled), "error": error}))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
