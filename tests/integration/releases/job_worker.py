"""A worker of any release: `job_worker.py JOURNAL NAME`. It runs jobs and timers until its input is closed."""

import asyncio
import logging
import sys
from dataclasses import dataclass
from datetime import timedelta

from calliope import Journal
from calliope.domain import JobRun, Once, Scheduler, Timers


@dataclass(frozen=True)
class Charged:
    month: int
    worker: str


async def main(path: str, name: str) -> None:
    async with Journal.open(path, durability="relaxed") as journal:

        async def charge(run: JobRun) -> None:
            await journal.event_stream(run.job_id, Charged).persist(Charged(run.data, name), event_id=run.id)

        async def renew(run: JobRun) -> None:
            """Schedule the next month, and hang unless this is the last worker."""
            await scheduler.schedule(run.job_id, "renew", Once(run.planned + timedelta(days=30)), data=run.data + 1)
            if name != "last":
                print("hangs", flush=True)
                await asyncio.Event().wait()
            await charge(run)

        scheduler = Scheduler(journal, "billing", {"charge": charge, name: charge, "renew": renew}, lease_seconds=1)
        async with scheduler.running(), Timers(journal, "trials").running():
            print("runs", flush=True)
            await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    logging.basicConfig(level=logging.ERROR)
    asyncio.run(main(*sys.argv[1:]))
