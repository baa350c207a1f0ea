"""Writes `rejected-in-1.db.gz`: a process manager stopped after it recorded a rejection, and before it logged it."""

import asyncio
import gzip
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from calliope import Journal
from calliope.domain import Decider, Process, ProcessManager, Rejection, Repository, Send


@dataclass
class Placed:
    items: list[int]


@dataclass
class Bill:
    pass


def refuse(command: Bill, state: int) -> None:
    raise Rejection("there is no such order")


async def write(path: Path) -> None:
    async with Journal.open(path) as journal:
        orders, began = Repository(journal, Decider(0, refuse, max), Bill, prefix="order-"), asyncio.Event()

        async def deliver(stream_id: str, command: Bill, /, *, command_id: str) -> None:
            began.set()
            await asyncio.sleep(1)  # the manager begins to stop meanwhile
            await orders.execute(stream_id, command, command_id=command_id)

        process = Process([], lambda record: record.stream_id, lambda *_: Send(Bill(), to="1"), lambda state, _: state)
        await journal.event_stream("a", Placed).persist(Placed([]))
        async with ProcessManager(journal, "billing", process, events=Placed, commands=Bill, deliver=deliver).running():
            await began.wait()


if __name__ == "__main__":
    with TemporaryDirectory() as folder:
        asyncio.run(write(Path(folder, "journal.db")))
        packed = gzip.compress(Path(folder, "journal.db").read_bytes(), mtime=0)
        Path(__file__).with_name("rejected-in-1.db.gz").write_bytes(packed)
