"""Three NATS servers with three copies: leaders are killed under load; writers and readers only notice delays."""

import asyncio
import sys
import time
from asyncio.subprocess import PIPE, Process
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random

import pytest

from calliope import Journal, RecordedEvent, StorageError, UntypedEvent
from tests.helpers.nats import OwnCluster, give_up_after, new_journal, own_cluster, url_of_journal
from tests.integration.journals.journal_workload import Acknowledgement, Step, check, persist, work
from tests.integration.journals.second_process import CONTENDED, contend_until

pytestmark = [pytest.mark.anyio, pytest.mark.soak]

PATIENCE_SECONDS = 120.0
"""Timeouts for a round and for a call. Leader elections are slow on a busy machine."""

KILLS = 10
CALLERS = 8
REQUESTS = 30
"""How many requests each caller makes around each kill."""

CONTENDERS = (11, 12)
"""The runs of the writers that append with expected versions."""

LAST_RUN = 13

LARGE = 4_100
"""Events of a request that is too large for one message, and goes as an atomic batch."""


class Writers:
    """Another process and this one, which write to the same streams."""

    def __init__(self, process: Process, journal: Journal) -> None:
        self._process, self._journal = process, journal
        self.acknowledged: list[Acknowledgement] = []
        self._some = asyncio.Event()

    async def write(self, number: int) -> None:
        """Let both write their requests of a round, and wait until all are acknowledged."""
        assert self._process.stdin is not None
        self._process.stdin.write(b"\n")
        self._some.clear()
        requests = range(number * REQUESTS, (number + 1) * REQUESTS)
        async with asyncio.TaskGroup() as both:
            both.create_task(work(self._journal, 1, CALLERS, requests, self._note, persist))
            both.create_task(self._listen())

    async def until_acknowledged(self, count: int) -> None:
        """Wait until a total number of requests have been acknowledged."""
        while len(self.acknowledged) < count:
            self._some.clear()
            await self._some.wait()

    async def _listen(self) -> None:
        assert self._process.stdout is not None
        while (line := await self._process.stdout.readline()) != b"done\n":
            assert line, "the other process ended"
            self._note(Acknowledgement(*map(int, line.split())))

    def _note(self, done: Acknowledgement) -> None:
        self.acknowledged.append(done)
        self._some.set()


@asynccontextmanager
async def other_process(url: str) -> AsyncIterator[Process]:
    """Start a process that writes requests whenever it receives a line."""
    command = [sys.executable, "-m", "tests.integration.journals.journal_workload", url, "--run", "2", "--rounds"]
    command += ["--callers", str(CALLERS), "--requests", str(REQUESTS)]
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE)
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()
        assert process.stdin is not None
        process.stdin.close()


async def write_large(journal: Journal, ended: asyncio.Event) -> int:
    """Persist large requests until the other task has ended; return their number."""
    stream, requests = journal.event_stream("large", UntypedEvent), 0
    while not ended.is_set():
        await stream.persist([UntypedEvent("Part", requests)] * LARGE)
        requests += 1
        await asyncio.sleep(0.5)
    return requests


async def follow(journal: Journal, stream_id: str | None, seen: list[RecordedEvent[Step]]) -> None:
    """Read live, from the first event to the very last one."""
    of_stream = stream_id and journal.event_stream(stream_id, Step).live_records()
    async for record in of_stream or journal.live_records(event_type=Step):
        seen.append(record)
        if record.data.run == LAST_RUN:
            return


async def kill_leaders(cluster: OwnCluster, stream: str, writers: Writers) -> list[float]:
    """Kill each leader in the middle of a round; return the durations of the rounds."""
    random, rounds = Random(11), list[float]()
    for number in range(KILLS):
        began = time.monotonic()
        async with asyncio.timeout(PATIENCE_SECONDS), asyncio.TaskGroup() as writing:
            writing.create_task(writers.write(number))
            await writers.until_acknowledged(len(writers.acknowledged) + random.randrange(1, 100))
            killed = await asyncio.to_thread(cluster.kill_leader_of, stream)
            await asyncio.sleep(random.uniform(0, 0.3))
            await asyncio.to_thread(killed.start)
        rounds.append(time.monotonic() - began)
    return rounds


@pytest.mark.soak(seconds=90)
@pytest.mark.release_check
async def test_leaders_killed_under_load_cause_delays_but_no_lost_or_repeated_events() -> None:
    with own_cluster() as cluster:
        name, besides = new_journal(), new_journal()
        url = url_of_journal(cluster.url, name, replicas=3, timeout=PATIENCE_SECONDS)
        everywhere, contended = list[RecordedEvent[Step]](), list[RecordedEvent[Step]]()
        async with (
            Journal.open(url) as journal,
            Journal.open(url) as other,
            Journal.open(url_of_journal(cluster.url, besides, replicas=3, timeout=PATIENCE_SECONDS)) as beside,
            other_process(url) as process,
        ):
            writers, ended = Writers(process, journal), asyncio.Event()
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(follow(other, None, everywhere))
                tasks.create_task(follow(journal, CONTENDED, contended))
                contenders = [
                    tasks.create_task(contend_until(ended, each, run, 0.02))
                    for each, run in zip((journal, other), CONTENDERS, strict=True)
                ]
                large = tasks.create_task(write_large(beside, ended))
                rounds = await kill_leaders(cluster, name, writers)
                ended.set()
                appended = dict(zip(CONTENDERS, [await task for task in contenders], strict=True))
                await other.event_stream(CONTENDED, Step).persist(Step(LAST_RUN, 0, 0, 0, 1))
            assert len(writers.acknowledged) == 2 * KILLS * CALLERS * REQUESTS
            events = await check(other, writers.acknowledged, dense=False)
            stored = await journal.records(event_type=Step).run_collect()
            parts = await beside.event_stream("large", UntypedEvent).query().map(lambda part: part.data).run_collect()
        assert parts == [request for request in range(large.result()) for _ in range(LARGE)]
        cluster.wait_until_current(name)
        assert everywhere == stored
        assert contended == [record for record in stored if record.stream_id == CONTENDED]
        counts = Counter(record.data.run for record in contended)
        for run, (requests, _) in appended.items():
            assert [step.data.request for step in contended if step.data.run == run] == list(range(requests))
        assert counts == {LAST_RUN: 1, **{run: requests for run, (requests, _) in appended.items()}}
        conflicts = sum(conflicts for _, conflicts in appended.values())
    print(f"{events} events, {conflicts} conflicts, {large.result()} large requests")
    print(f"rounds of {min(rounds):.1f} to {max(rounds):.1f} s")


async def test_acknowledged_events_are_visible_to_all_readers_immediately() -> None:
    """Any server answers reads, so one that is behind the others must not be trusted."""
    acknowledged, reads = 0, 0

    async def read(journal: Journal) -> None:
        nonlocal reads
        stream = journal.event_stream("a", Step)
        while acknowledged < 500:
            least = acknowledged
            assert await stream.version() >= least
            assert len(await stream.query(least - 1).run_collect()) >= 1
            reads += 1

    with own_cluster() as cluster:
        name = new_journal()
        async with AsyncExitStack() as stack:
            url = url_of_journal(cluster.url, name, replicas=3, timeout=PATIENCE_SECONDS)
            journal = await stack.enter_async_context(Journal.open(url))
            stream = journal.event_stream("a", Step)
            async with asyncio.TaskGroup() as tasks:
                while acknowledged < 500:
                    acknowledged = (await stream.persist(Step(1, 0, acknowledged, 0, 1))).sequence_number
                    if acknowledged == 1:
                        for server in cluster.servers:
                            url = url_of_journal(server.url, name, timeout=PATIENCE_SECONDS)
                            tasks.create_task(read(await stack.enter_async_context(Journal.open(url))))
    print(f"{reads} reads")


async def test_the_client_switches_from_a_hanging_server_to_another() -> None:
    with own_cluster() as cluster:
        url = url_of_journal(cluster.url, new_journal(), replicas=3, timeout=PATIENCE_SECONDS)
        async with Journal.open(url) as journal:
            stream = journal.event_stream("a", Step)
            await stream.persist(Step(1, 0, 0, 0, 1))
            (connected,) = [server for server in cluster.servers if server.monitored("connz")["connections"]]
            connected.pause()
            try:
                await stream.persist(Step(1, 0, 1, 0, 1))
                assert [step.request for step in await stream.query().run_collect()] == [0, 1]
            finally:
                connected.resume()


async def test_without_a_majority_calls_fail_in_time_and_with_one_they_work_again() -> None:
    with own_cluster() as cluster:
        async with Journal.open(url_of_journal(cluster.url, new_journal(), replicas=3, timeout=3_600)) as journal:
            stream = journal.event_stream("a", Step)
            await stream.persist(Step(1, 0, 0, 0, 1), event_id="0")
            down = cluster.servers[:2]
            for server in down:
                server.kill()
            give_up_after(journal, 2)
            async with asyncio.timeout(PATIENCE_SECONDS):
                with pytest.raises(StorageError, match="send it again with the same event id"):
                    await stream.persist(Step(1, 0, 1, 0, 1), event_id="1")
            for server in down:
                await asyncio.to_thread(server.start)
            give_up_after(journal, PATIENCE_SECONDS)
            await stream.persist(Step(1, 0, 1, 0, 1), event_id="1")
            await stream.persist(Step(1, 0, 2, 0, 1), event_id="2")
            assert [step.request for step in await stream.query().run_collect()] == [0, 1, 2]
