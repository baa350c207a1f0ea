"""`saga_worker.py JOURNAL CALLS [UNIQUE_IDS]`: a worker with a saga and a receptor, which runs with each release.

It runs until it is killed. Both followers send their commands to aggregates, and append each call to the file CALLS.
UNIQUE_IDS is a time.
"""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from time import sleep

import calliope
from calliope.domain import Decider, Process, ProcessManager, Receptor, Repository, Send


@dataclass
class Ordered:
    number: int


@dataclass
class Step:
    """Is both the command and the event that an aggregate stores for it."""

    name: str
    number: int


def charge(count: int, event: Ordered) -> list[Send]:
    return [Send(Step(name, event.number), to=f"ledger-{event.number % 3}") for name in ("reserve", "charge")]


def book(record: calliope.RecordedEvent[Ordered]) -> Send:
    return Send(Step("book", record.data.number), to=f"ledger-{record.data.number % 3}")


ACCEPT_ALL = Decider[int, Step, Step](0, lambda command, _: command, lambda count, _: count + 1)
PAYMENT = Process[int, Ordered](0, lambda record: str(record.data.number % 3), charge, lambda count, _: count + 1)


def note_and_hold(calls: str, command: Step, command_id: str) -> None:
    """Note a call. While the file `CALLS.hold` exists, a kill finds a command that is carried out but not answered."""
    with Path(calls).open("a") as file:
        file.write(f"{command.name} {command.number} as {command_id}\n")
    while Path(f"{calls}.hold").exists():
        sleep(0.02)


async def main(url: str, calls: str, unique_ids: str = "") -> None:
    async with calliope.Journal.open(url) as journal:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(32))  # held calls keep their threads
        ledgers = Repository(journal, ACCEPT_ALL, Step)

        async def deliver(to: str, command: Step, /, *, command_id: str) -> None:
            await ledgers.execute(to, command, command_id=command_id)
            await asyncio.to_thread(note_and_hold, calls, command, command_id)

        options = {"events": Ordered, "commands": Step, "deliver": deliver}
        if unique_ids:
            options["unique_ids"] = datetime.fromisoformat(unique_ids)
        saga, receptor = ProcessManager(journal, "pay", PAYMENT, **options), Receptor(journal, "book", book, **options)
        async with saga.running(), receptor.running():
            print(Path(calliope.__file__).parents[1], flush=True)
            await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
