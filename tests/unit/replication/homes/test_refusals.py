"""In a cluster, a program must say which site decides, runs an effect, or alone keeps a stream."""

import asyncio
import gzip
from datetime import UTC, datetime, timedelta

import pytest

from calliope import Journal, Query
from calliope.domain import (
    Decisions,
    Every,
    InMemory,
    Once,
    OutboxError,
    Projection,
    Repository,
    Scheduler,
    Timers,
    all_stand,
)
from calliope.event_log import LogRow, import_rows
from calliope.stores.record import NO_ATTRIBUTES
from replication import Node
from replication.transports.memory import MemoryNetwork
from tests.helpers.outboxes import Shop, in_journal
from tests.helpers.samples import STORED
from tests.unit.replication.homes.box_office import FOLLOWERS, HALL, Sold, projection
from tests.unit.replication.http_api.http_nodes import api_of, node_of
from tests.unit.replication.nodes.operation.clusters import in_virtual_time


@in_virtual_time
async def test_a_replica_id_needs_a_policy_once_the_node_has_a_cluster(cluster):
    await cluster.start("lisbon")
    berlin = await cluster.start("berlin", listens=False)
    ambiguous = Repository(berlin.journal, HALL, Sold, replica_id="berlin")
    await ambiguous.execute("hall", Sold(1))
    berlin.add_peer("lisbon")
    await berlin.sync()
    with pytest.raises(ValueError, match="Pass home= to let one replica decide"):
        await ambiguous.execute("hall", Sold(1))
    with pytest.raises(ValueError, match="Pass home= to let one replica decide"):
        Repository(berlin.journal, HALL, Sold, replica_id="berlin")
    explicit = Repository(berlin.journal, HALL, Sold, replica_id="berlin", conflict_policy=all_stand)
    assert (await explicit.execute("hall", Sold(1))).state == 8


@pytest.mark.parametrize("follower", FOLLOWERS)
@in_virtual_time
async def test_a_follower_with_effects_needs_a_home_only_in_a_cluster(cluster, follower):
    alone, listening = await cluster.start("berlin", listens=False), await cluster.start("lisbon")
    async with follower(alone.journal, []).running():
        pass
    with pytest.raises(ValueError, match="'mails' would run at every replica"):
        await follower(listening.journal, []).run()
    with pytest.raises(ValueError, match="'mails' would run at every replica"):
        async with follower(listening.journal, []).running():
            pytest.fail("the block has begun")


@in_virtual_time
async def test_views_and_single_jobs_need_no_home_but_effects_and_repeating_jobs_do(cluster):
    journal = (await cluster.start("berlin")).journal
    view = Projection("view", journal, InMemory(list))
    view.on(Sold)(lambda record, sales: sales.append(record))
    await view.catch_up()
    with pytest.raises(ValueError, match="home=EVERY_SITE"):
        await projection(journal, []).catch_up()
    scheduler = Scheduler(journal, "office")
    await scheduler.schedule("remind", "remind", Once(datetime.now(UTC)))
    with pytest.raises(ValueError, match="job 'bill' would run at every replica"):
        await scheduler.schedule("bill", "bill", Every(timedelta(hours=1)))
    assert await scheduler.job("bill") is None


async def persist(journal: Journal, stream_id: str) -> None:
    await journal.event_stream(stream_id, Sold).persist(Sold(1))


async def persist_with_id(journal: Journal, stream_id: str) -> None:
    await journal.event_stream(stream_id, Sold).persist(Sold(1), event_id="sale")


async def persist_all(journal: Journal, stream_id: str) -> None:
    await journal.persist_all(journal.event_stream(stream_id, Sold).change(Sold(1)))


async def execute_together(journal: Journal, stream_id: str) -> None:
    repository = Repository(journal, HALL, Sold)
    commands = [repository.execute(stream_id, Sold(1)) for _ in range(5)]
    for outcome in await asyncio.gather(*commands, return_exceptions=True):
        if isinstance(outcome, Exception):
            raise outcome


async def decide(journal: Journal, stream_id: str) -> None:
    decisions = Decisions(journal, HALL, Sold, reads=lambda command: Query(types=Sold), stream=lambda _: stream_id)
    await decisions.execute(Sold(1))


async def decide_with_id(journal: Journal, stream_id: str) -> None:
    decisions = Decisions(journal, HALL, Sold, reads=lambda command: Query(types=Sold), stream=lambda _: stream_id)
    await decisions.execute(Sold(1), command_id="sale")


async def import_log(journal: Journal, stream_id: str) -> None:
    await import_rows(journal, [LogRow(1, stream_id, journal._codecs.plain(Sold).new_event(Sold(1), NO_ATTRIBUTES))])


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize(
    "write", [persist, persist_with_id, persist_all, execute_together, decide, decide_with_id, import_log]
)
@pytest.mark.parametrize("process", ["node", "worker"])
async def test_only_declared_plain_streams_are_written_in_a_cluster(tmp_path, write, process):
    opened = Node.open(tmp_path / "berlin.db", replica_id="berlin", listen="127.0.0.1:0", local=["cache-"])
    async with opened as node, Journal.open(tmp_path / "berlin.db") as worker:
        journal = node.journal if process == "node" else worker
        with pytest.raises(ValueError, match="stream 'hall' is plain, so no other replica would hold it"):
            await write(journal, "hall")
        assert await journal.streams("hall").run_collect() == []
        await write(journal, "cache-1")


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("options", [{}, {"listen": "127.0.0.1:0", "local": [""]}], ids=["alone", "declared"])
async def test_a_running_worker_writes_once_its_node_allows_it(tmp_path, options):
    async with Node.open(tmp_path / "berlin.db", replica_id="berlin", listen="127.0.0.1:0"):
        pass
    async with Journal.open(tmp_path / "berlin.db") as worker:
        with pytest.raises(ValueError, match="is plain"):
            await persist(worker, "hall")
        async with Node.open(tmp_path / "berlin.db", replica_id="berlin", **options):
            await persist(worker, "hall")


@pytest.mark.parametrize("local", ["cache-", [1], None])
def test_local_must_be_a_list_of_prefixes(local):
    with pytest.raises(TypeError, match="local must be a list of prefixes"):
        Node.open("memory://", replica_id="berlin", local=local)


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_an_outbox_parks_the_rows_of_a_stream_that_is_not_declared(tmp_path):
    shop = Shop(tmp_path / "shop.db")
    shop.add("cache-1", 1)
    shop.add("order-1", 2)
    async with Node.open("memory://", replica_id="berlin", listen="127.0.0.1:0", local=["cache-"]) as node:
        with pytest.raises(OutboxError, match="stream 'order-1' is plain"):
            await shop.relay(node.journal).catch_up()
        assert await in_journal(node.journal) == [1]


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_an_http_client_writes_a_plain_stream_only_if_it_names_that_kind():
    async with MemoryNetwork() as network, node_of(network, "berlin", local=()) as node, api_of(node) as berlin:
        await berlin.post("/streams/notes/events", type="Noted", kind="plain")
        assert "is plain" in (await berlin.post("/streams/notes/events", 400, type="Noted"))["error"]


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_a_timer_of_the_first_release_needs_no_declaration(tmp_path):
    (tmp_path / "berlin.db").write_bytes(gzip.decompress((STORED / "1e82fc6" / "domain.db.gz").read_bytes()))
    async with Node.open(tmp_path / "berlin.db", replica_id="berlin", listen="127.0.0.1:0") as node:
        assert await Timers(node.journal, "reminders").cancel("open")


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_a_worker_that_was_running_before_the_first_node_is_refused_after_its_next_commit(tmp_path):
    path = tmp_path / "berlin.db"
    async with (
        Journal.open(path) as worker,
        Node.open(path, replica_id="berlin", listen="127.0.0.1:0", local=["cache"]),
    ):
        await persist(worker, "cache")
        with pytest.raises(ValueError, match="is plain"):
            await persist(worker, "hall")
