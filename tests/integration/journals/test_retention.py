"""Retention on the durable stores: any history, killed processes, and a year of writes."""

import signal
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random
from typing import NamedTuple
from uuid import uuid4

import anyio
import nats as nats_client
import psycopg
import pytest

from calliope import Journal, UntypedEvent
from calliope.domain import InMemory, Retention, RetentionRule, Timers
from calliope.limits import STREAM_ID_BYTES_MAX
from calliope.retention.remover import STEP_SHORT_STREAMS
from replication import Node
from replication.transports.memory import MemoryNetwork
from tests.helpers import nats, postgres
from tests.integration.journals.archiving import RULES
from tests.unit.domain.accounts import Account, Deposit, accounts
from tests.unit.retention.histories import mixed_history
from tests.unit.retention.journals import DAY, Site, amounts_in, read, write
from tests.unit.retention.replicas import QUICK, Cluster, Said, agree, chat, entries_in, heard, say

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


class Storage(NamedTuple):
    """Both functions get the name of a journal."""

    url: Callable[[str], str]
    byte_count: Callable[[str], Awaitable[int]]


@pytest.fixture
def on_sqlite(folder_in_memory):
    async def byte_count(name):
        return sum(path.stat().st_size for path in folder_in_memory.glob(f"{name}*"))

    return Storage(lambda name: str(folder_in_memory / name), byte_count)


@pytest.fixture
def on_postgres(postgres_url):
    async def byte_count(name):
        """Count the bytes of all rows. When autovacuum reuses the space of deleted ones depends on timing."""
        with psycopg.connect(postgres_url) as connection:
            tables = connection.execute("SELECT tablename FROM pg_tables WHERE schemaname = %s", [name]).fetchall()
            queries = [f'SELECT sum(pg_column_size(t.*)) FROM {name}."{table}" t' for (table,) in tables]
            return sum(connection.execute(query).fetchone()[0] or 0 for query in queries)

    return Storage(lambda name: postgres.url_of_schema(postgres_url, name), byte_count)


@pytest.fixture(scope="module")
def on_nats():
    async def byte_count(name):
        async with await nats_client.connect(url) as client:
            streams = await client.jetstream(timeout=120).streams_info()
        return sum(each.state.bytes for each in streams if each.config.name.startswith(name))

    with nats.server() as url:
        yield Storage(lambda name: nats.url_of_journal(url, name), byte_count)


@pytest.fixture(params=["sqlite", "postgres", "nats"])
def storage(request):
    return request.getfixturevalue(f"on_{request.param}")


def new_name() -> str:
    return f"j{uuid4().hex}"


@pytest.mark.soak
async def test_readers_get_all_events_or_an_error_in_any_history(storage):
    url = storage.url(new_name())
    async with Journal.open(url, archive=storage.url(new_name())) as whole, Journal.open(url) as bare:
        await mixed_history(whole, bare, 7)


async def killed_and_continued(storage: Storage, fatal: int) -> int:
    url, archive = storage.url(new_name()), storage.url(new_name())
    async with Journal.open(url, clock=lambda: 0) as journal:
        kept = [record for record in await write(journal, "dcba" * 7) if record.stream_id != "d"]
    arguments = [url, archive, str(fatal), str(Random(fatal).uniform(0, 0.003))]
    with anyio.fail_after(300):
        ended = await anyio.run_process(
            [sys.executable, "-m", "tests.integration.journals.archiving", *arguments],
            cwd=Path(__file__).parents[3],
            check=False,
            stderr=None,
        )
    async with Journal.open(url, archive=archive) as whole, Journal.open(url) as bare:
        assert [record for record in await read(whole) if record.stream_id != "d"] == kept
        await Retention(whole, *RULES).apply()
        assert await read(whole) == kept
        assert await read(bare, skip_removed=True) == kept[-2:]
    return ended.returncode


@pytest.mark.soak
@pytest.mark.parametrize("fatal", [3, 32])  # deleting a stream, and removing the first events of one
async def test_a_killed_process_loses_nothing_and_the_next_one_completes_its_work(storage, fatal):
    assert await killed_and_continued(storage, fatal) == -signal.SIGKILL


async def sizes_in_a_year(storage: Storage, every_days: int, readings: int) -> list[int]:
    """Run a program with a 30-day rule and one restart in each quarter; return the journal's size after each."""
    name, archive, site, chance = new_name(), storage.url(new_name()), Site(), Random(1)
    target, sizes, days = InMemory(list), [], []
    rules = (
        RetentionRule("archive", older_than=30 * DAY, prefix="account", needs_snapshot=True),
        RetentionRule("delete", older_than=30 * DAY, prefix="sensor"),
        RetentionRule("delete", older_than=30 * DAY, prefix="visit", whole_streams=True),
    )
    for start in range(1, 361, 90):
        async with Journal.open(storage.url(name), archive=archive, clock=site.now) as journal:
            repository, timers = accounts(journal, state_type=Account, snapshot_every=3), Timers(journal, "t")
            for day in range(start, start + 90, every_days):
                site.day = day
                days.append(day)
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(Retention(journal, *rules, keep_finished=30 * DAY).apply)
                    await repository.execute("account", Deposit(day), command_id=f"day-{day}")
                    await timers.set(f"reminder-{day}", after=DAY)
                    await timers.cancel(f"reminder-{day}")
                    for stream_id in ("sensor", f"visit-{day}"):
                        events = [UntypedEvent("Seen", chance.randbytes(1_000)) for _ in range(readings)]
                        await journal.event_stream(stream_id, UntypedEvent).persist(events, tags="seen")
                await amounts_in(journal, target).catch_up()
            assert (await accounts(journal).load("account")).state.balance == sum(days)
            assert len(await journal.streams().run_collect()) <= 2 * (30 // every_days + 1) + 3
        sizes.append(await storage.byte_count(name))
    assert target.view == days
    return sizes


@pytest.mark.soak
@pytest.mark.release_check(sample=1)
async def test_with_a_rule_of_30_days_a_journal_stops_growing(storage):
    sizes = await sizes_in_a_year(storage, every_days=10, readings=50)
    assert max(sizes) < 1.5 * sizes[0]  # without the rules it would be four times as large


async def node_killed_and_continued(storage: Storage, fatal: int) -> int:
    prefix = new_name()
    async with MemoryNetwork() as network:
        cluster = Cluster(lambda name: storage.url(f"{prefix}_{name}"), network)
        async with cluster.node("anna") as anna:
            await say(anna, "abcdefghij")
        arguments = [cluster.url("anna"), cluster.url("anna_old"), str(fatal), str(Random(fatal).uniform(0, 0.003))]
        with anyio.fail_after(300):
            command = [sys.executable, "-m", "tests.integration.journals.archiving_node", *arguments]
            ended = await anyio.run_process(command, cwd=Path(__file__).parents[3], check=False, stderr=None)
        async with cluster.node("anna") as anna, cluster.node("new", "anna", archive=None) as new:
            await agree(anna, new)
            await anna.journal.archive(prefix="chat")
            assert await heard(anna) == await heard(new) == "abcdefghij"
            assert len(await entries_in(anna.journal.store)) == 1
    return ended.returncode


@pytest.mark.soak
async def test_a_node_that_is_killed_while_it_archives_still_gives_a_newcomer_all_events(storage):
    assert await node_killed_and_continued(storage, 13) == -signal.SIGKILL  # while it removes the first entries


@pytest.mark.soak
@pytest.mark.release_check(sample=1)
async def test_with_a_rule_of_30_days_the_journals_of_replicas_stop_growing(storage):
    names, site, chance, sizes = (new_name(), new_name()), Site(), Random(1), []

    def node(name, *peers):
        journal = Journal.open(storage.url(name), archive=storage.url(f"old_{name}"), clock=site.now)
        return Node(journal, network.transport(name, address=name), replica_id=name, peers=peers, settings=QUICK)

    for start in range(0, 360, 90):
        async with MemoryNetwork() as network, node(names[0]) as anna, node(names[1], names[0]) as ben:
            await agree(anna, ben)
            for day in range(start, start + 90, 15):
                site.day = day
                async with anyio.create_task_group() as tasks:
                    for each in (anna, ben):
                        tasks.start_soon(Retention(each.journal, RetentionRule("archive", older_than=30 * DAY)).apply)
                        tasks.start_soon(chat(each).persist, [Said(chance.randbytes(2_500).hex()) for _ in range(10)])
                await agree(anna, ben)
            for each in (anna, ben):
                assert len(await heard(each)) == (start + 90) // 15 * 100_000
        sizes.append(sum([await storage.byte_count(name) for name in names]))
    assert max(sizes) < 2 * sizes[0]  # without the rule it would be four times as large


async def test_more_short_streams_than_one_step_takes_move_with_the_longest_ids(storage):
    stream_ids = [f"v{number}".ljust(STREAM_ID_BYTES_MAX, "x") for number in range(STEP_SHORT_STREAMS + 10)]
    async with Journal.open(storage.url(new_name()), archive=storage.url(new_name())) as journal:
        async with anyio.create_task_group() as tasks:
            for stream_id in stream_ids:
                tasks.start_soon(write, journal, [stream_id] * 2)
        written, steps = await read(journal), []
        await journal.archive(prefix="v", whole_streams=True, on_progress=steps.append)
        assert [step.streams for step in steps] == [STEP_SHORT_STREAMS, len(stream_ids)]
        assert await read(journal) == written
