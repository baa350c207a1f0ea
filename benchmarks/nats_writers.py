"""What a replicated stream on NATS costs after many writers: `python -m benchmarks.nats_writers 300 1000 2000`.

Each writer has a name of 37 bytes, writes one small event, and has observed all earlier ones. Then a new process writes
as one more writer. Times are CPU times of that process. The memory is its peak, as Linux reports it.
"""

import asyncio
import hashlib
import multiprocessing
import re
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from calliope import Journal, ReplicatedEventStream
from tests.helpers.nats import own_server

NEXT_EVENTS = 20


@dataclass
class Sold:
    pass


def sales(journal: Journal, writer: int) -> ReplicatedEventStream[Sold]:
    name = hashlib.sha256(str(writer).encode()).hexdigest()[:37]
    return journal.replicated_event_stream("sales", Sold, replica_id=name, follows="journal")


async def age(url: str, writers: int) -> None:
    async with Journal.open(url) as journal:
        read = []
        for writer in range(writers):
            stream = sales(journal, writer)
            stream.observe(*read)
            read = (await stream.persist(Sold())).records


async def write(url: str, writer: int) -> tuple[float, float]:
    async with Journal.open(url) as journal:
        stream, began = sales(journal, writer), time.process_time()
        await stream.persist(Sold())
        first = time.process_time()
        for _ in range(NEXT_EVENTS):
            await stream.persist(Sold())
        return first - began, (time.process_time() - first) / NEXT_EVENTS


def costs_of_new_process(url: str, writer: int) -> str:
    first, each = asyncio.run(write(url, writer))
    [peak_kib] = re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())
    return f"first write {first:.2f} s, next write {each * 1e3:.1f} ms, memory {int(peak_kib) * 1024 / 1e6:.0f} MB"


if __name__ == "__main__":
    for writers in map(int, sys.argv[1:]):
        with own_server() as server, ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
            url = f"{server.url}/shop"
            asyncio.run(age(url, writers))
            stored = server.monitored("jsz")["bytes"]
            costs = process.submit(costs_of_new_process, url, writers).result()
            print(f"{writers} writers: stored {stored / 1e6:.0f} MB, {costs}", flush=True)
