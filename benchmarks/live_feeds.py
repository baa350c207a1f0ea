"""`python -m benchmarks.live_feeds [FEEDS [WORKERS]]`: the delay and the memory of live feeds, with real uvicorn.

The delay runs from just before `persist` until a client has read the event, so it includes the commit. All clients run
in this process, on the same machine. Memory is the growth of the workers' resident size.
"""

import argparse
import asyncio
import json
import resource
import time
from collections.abc import Sequence
from itertools import chain
from pathlib import Path
from statistics import median, quantiles
from tempfile import TemporaryDirectory

import aiohttp
import psutil

from tests.helpers.asgi_server import Server, uvicorn


async def _delay(response: aiohttp.ClientResponse) -> float:
    async for line in response.content:
        if line.startswith(b"data: "):
            return time.monotonic() - json.loads(line[6:])["data"]["at"]
    raise ConnectionError("the feed ended")


async def _measure(server: Server, rooms: Sequence[str], events: int) -> str:
    """Open one feed for each entry of `rooms`, write events one after another, and describe the result."""
    workers = [psutil.Process(pid) for pid in server.workers]
    async with aiohttp.ClientSession(server.url, connector=aiohttp.TCPConnector(limit=0)) as client:

        async def say(room: str, listeners: Sequence[aiohttp.ClientResponse]) -> list[float]:
            answer, *delays = await asyncio.gather(client.post(f"/rooms/{room}"), *map(_delay, listeners))
            answer.raise_for_status()
            answer.release()
            return delays

        warming = await asyncio.gather(*(client.get("/rooms/warming") for _ in range(10 * len(workers))))
        await say("warming", warming)
        before = sum(worker.memory_info().rss for worker in workers)
        feeds: dict[str, list[aiohttp.ClientResponse]] = {room: [] for room in rooms}
        for room in rooms:
            feeds[room].append(await client.get(f"/rooms/{room}"))
        began = sum(sum(worker.cpu_times()[:2]) for worker in workers)
        delays = []
        for number in range(events):
            room = rooms[number % len(rooms)]
            delays += await say(room, feeds[room])
        used = sum(sum(worker.cpu_times()[:2]) for worker in workers) - began
        grown = sum(worker.memory_info().rss for worker in workers) - before
        for response in chain(warming, *feeds.values()):
            response.close()
    slow = quantiles(delays, n=100, method="inclusive")[98]
    return (
        f"delay {median(delays) * 1000:,.1f} ms (median), {slow * 1000:,.1f}"
        f" ms (99%); {grown / len(rooms) / 1024:,.0f} KiB for each feed; {used / len(delays) * 1000:.2f} ms of the"
        f" server's CPU for each of {len(delays):,} messages"
    )


def main(arguments: Sequence[str] | None = None) -> None:
    """Measure feeds of one stream and feeds of a stream each, and print a line for each case."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.live_feeds", description=__doc__)
    parser.add_argument("feeds", type=int, nargs="?", default=1000)
    parser.add_argument("workers", type=int, nargs="?", default=1)
    options = parser.parse_args(arguments)
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, options.feeds + 1024), hard))
    for title, rooms, events in (
        ("of one stream", ["all"] * options.feeds, 20),
        ("of a stream each", [f"room-{number}" for number in range(options.feeds)], options.feeds),
    ):
        with TemporaryDirectory(prefix="calliope-benchmarks-") as folder:
            environment = {"JOURNAL": str(Path(folder, "rooms.db"))}
            with uvicorn(
                "benchmarks.helpers.feed_service:app", workers=options.workers, environment=environment
            ) as server:
                print(f"{options.feeds:,} feeds {title}: {asyncio.run(_measure(server, rooms, events))}")


if __name__ == "__main__":
    main()
