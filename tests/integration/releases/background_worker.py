"""A worker of any release that runs a scheduler, timers, a saga and a partitioned projection: `URL CALLS`.

It appends a line to the file CALLS for each call: the kind, the number of the item, its idempotency key, and the id of
this process.
"""

import asyncio
import os
import sys
from dataclasses import dataclass
from pathlib import Path

import calliope
from calliope.domain import (
    AtLeastOnce,
    Complete,
    Decider,
    JournalOffsets,
    Process,
    ProcessManager,
    Projection,
    Repository,
    Scheduler,
    Send,
    Timers,
)

PARTITIONS = 4


@calliope.event("background.ordered")
@dataclass
class Ordered:
    number: int


@calliope.event("background.billed")
@dataclass
class Billed:
    number: int


def react(_state: int, event: Ordered) -> list:
    return [Send(Billed(event.number), to=f"bill-{event.number % 3}"), Complete()]


def note(calls: str, kind: str, number: object, key: str) -> None:
    with Path(calls).open("a") as file:
        file.write(f"{kind} {number} {key} {os.getpid()}\n")


async def main(url: str, calls: str) -> None:
    async def call(kind: str, number: object, key: str) -> None:
        note(calls, kind, number, key)
        await asyncio.sleep(0.2)  # so that kills and freezes find calls under way

    async def deliver(to: str, command: Billed, /, *, command_id: str) -> None:
        await bills.execute(to, command, command_id=command_id)
        await call("command", command.number, command_id)

    async def job(run) -> None:
        await call("job", run.job_id, run.id)

    async with calliope.Journal.open(url) as journal:
        bills = Repository(journal, Decider(0, lambda command, _: command, lambda count, _: count + 1), Billed)
        process = Process(0, lambda record: str(record.data.number), react, lambda count, _: count + 1)
        saga = ProcessManager(
            journal, "pay", process, events=Ordered, commands=Billed, deliver=deliver, unique_ids=True
        )
        mails = Projection("mails", journal, AtLeastOnce(None, JournalOffsets(journal)), partitions=PARTITIONS)

        @mails.on(Ordered)
        async def mail(record, _view) -> None:
            await call("mail", record.data.number, record.stream_id)

        scheduler = Scheduler(journal, "office", {"job": job}, lease_seconds=6, late_seconds=600)
        async with saga.running(), mails.running(), scheduler.running(), Timers(journal, "office").running():
            print(Path(calliope.__file__).parents[1], flush=True)
            await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
