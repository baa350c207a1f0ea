"""Workers of two releases share jobs, timers, a saga and partitions, and are killed and frozen."""

import asyncio
import os
import signal
import sys
from collections import Counter, defaultdict
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from subprocess import PIPE, Popen

import pytest

from calliope import Journal
from calliope.domain import JobSucceeded, Once, Scheduler, TimerFired, Timers
from tests.helpers import nats
from tests.helpers.postgres import new_schema, url_of_schema
from tests.integration.releases import background_worker
from tests.integration.releases.background_worker import PARTITIONS, Billed, Ordered

pytestmark = pytest.mark.soak

KINDS, ITEMS, STREAMS = ("job", "command", "mail"), 16, 8
PATIENCE_SECONDS = 400


@pytest.fixture(params=["sqlite", "postgres", "nats"])
def url(request, tmp_path):
    if request.param == "postgres":
        yield url_of_schema(request.getfixturevalue("postgres_url"), new_schema())
    elif request.param == "nats":
        with nats.own_server() as server:
            yield f"{server.url}/shop"
    else:
        yield str(tmp_path / "shop.db")


class Shop:
    """Starts workers, gives them work, and reads their calls."""

    def __init__(self, url: str, journal: Journal, calls: Path, processes: ExitStack) -> None:
        self.url, self.journal, self.count = url, journal, 0
        self._calls, self._processes = calls, processes
        calls.touch()

    async def start(self, release: Path) -> Popen[str]:
        command = [sys.executable, "-P", background_worker.__file__, self.url, str(self._calls)]
        environment = os.environ | {"PYTHONPATH": str(release), "PYTHONDONTWRITEBYTECODE": ""}
        worker = self._processes.enter_context(await asyncio.to_thread(Popen, command, env=environment, stdout=PIPE))
        self._processes.callback(worker.kill)
        assert (await asyncio.to_thread(worker.stdout.readline)).decode() == f"{release}\n"
        return worker

    async def order(self) -> None:
        self.count, now = self.count + ITEMS, datetime.now(UTC)
        for number in range(self.count - ITEMS, self.count):
            await asyncio.gather(
                self.journal.event_stream(f"order-{number % STREAMS}", Ordered).persist(Ordered(number)),
                Scheduler(self.journal, "office").schedule(str(number), "job", Once(now)),
                Timers(self.journal, "office").set(str(number), at=now),
            )

    def calls(self) -> list[list[str]]:
        return [line.split() for line in self._calls.read_text().split("\n")[:-1]]

    async def stored(self, event_type: type) -> list:
        return [each.data async for each in self.journal.records(types=event_type, event_type=event_type)]

    async def until_done(self) -> None:
        while True:
            stored = [len(await self.stored(kind)) for kind in (JobSucceeded, TimerFired, Billed)]
            if min(stored) >= self.count and len({tuple(call[:2]) for call in self.calls()}) == 3 * self.count:
                return
            await asyncio.sleep(0.25)

    async def until_busy(self, worker: Popen[str]) -> None:
        """Give orders until a worker has just begun a call."""
        before = len(self.calls())
        while str(worker.pid) not in [call[3] for call in self.calls()[before:]]:
            await self.order()
            await asyncio.sleep(0.1)

    async def freeze(self, worker: Popen[str]) -> None:
        """On SQLite, a worker that is frozen with the lock stops all writers. So try again until it lacks the lock."""
        while True:
            worker.send_signal(signal.SIGSTOP)
            write = asyncio.create_task(self.journal.snapshots.save_snapshot("probe", 0, sequence_number=1))
            if "://" in self.url or (await asyncio.wait([write], timeout=2))[0]:
                return await write
            worker.send_signal(signal.SIGCONT)
            await write


def test_each_item_is_handled_as_its_guarantee_says(url, releases, tmp_path):
    async def story(processes: ExitStack) -> None:
        async with asyncio.timeout(PATIENCE_SECONDS), Journal.open(url) as journal:
            shop = Shop(url, journal, tmp_path / "calls", processes)
            frozen, killed = [await shop.start(release) for release in releases]
            await shop.until_busy(killed)
            killed.kill()
            await shop.start(releases[1])
            await shop.until_done()

            await shop.until_busy(frozen)
            await shop.freeze(frozen)
            await shop.order()
            await shop.until_done()  # the worker of the other release has taken everything over
            frozen.send_signal(signal.SIGCONT)
            await shop.until_busy(frozen)
            await shop.until_done()

            once = Counter(range(shop.count))
            assert Counter(int(each.job_id) for each in await shop.stored(JobSucceeded)) == once
            assert Counter(int(each.timer_id) for each in await shop.stored(TimerFired)) == once
            assert Counter(each.number for each in await shop.stored(Billed)) == once
            check_calls(shop.calls(), shop.count)

    with ExitStack() as processes:
        asyncio.run(story(processes))


def check_calls(calls: list[list[str]], count: int) -> None:
    keys, mails = defaultdict(set), defaultdict(list)
    for kind, number, key, _ in calls:
        keys[kind, int(number)].add(key)
        if kind == "mail":
            mails[key].append(int(number))
    assert keys.keys() == {(kind, number) for kind in KINDS for number in range(count)}
    assert {item: found for item, found in keys.items() if len(found) > 1} == {}
    for numbers in mails.values():
        assert list(dict.fromkeys(numbers)) == sorted(set(numbers))
    # The kill and the freeze each repeat one mail of a partition at most, and the frozen worker may begin one more.
    assert sum(map(len, mails.values())) <= count + 3 * PARTITIONS
