"""`persist`, `resolve` and `execute` wait for a quorum, and a node's id is the default `replica_id`."""

import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from math import nan
from pathlib import Path

import anyio
import anyio.lowlevel
import pytest

from calliope import ConcurrentVersions, Journal
from calliope.domain import Rejection, Repository, all_stand
from calliope.synchronous import SyncJournal
from replication import Node, QuorumTimeoutError
from replication.asgi import SharedNode, key_calls
from replication.transports.memory import MemoryNetwork
from tests.unit.replication.homes.box_office import HALL, Sold, halls
from tests.unit.replication.nodes.operation.clusters import in_virtual_time

LONG = 60


def stream_of(journal: Journal, follows="observed"):
    return journal.replicated_event_stream("h", Sold, follows=follows)


async def sales(journal: Journal) -> list[int]:
    return [each.seats async for each in journal.replicated_event_stream("h", Sold, replica_id="reader").query()]


async def resolve(journal: Journal, **options):
    stream = stream_of(journal)
    latest = ConcurrentVersions(await stream.records(until=1).run_collect())
    return await latest.resolve(stream, Sold(2), event_id="second", **options)


WRITES = {
    "persist": lambda journal, **options: stream_of(journal).persist(Sold(2), event_id="second", **options),
    "resolve": resolve,
    "execute": lambda journal, **options: halls(journal, "a").execute("h", Sold(2), command_id="second", **options),
}


@pytest.mark.parametrize("name", WRITES)
@in_virtual_time
async def test_a_write_stays_stored_after_a_timeout_and_its_repetition_waits_again(cluster, name):
    a, b, c = await cluster.form("abc")
    await halls(a.journal, "a").execute("h", Sold(1), replicas="all")
    cluster.part("a", "bc")
    for _ in range(2):
        began = anyio.current_time()
        with pytest.raises(QuorumTimeoutError, match="1 of the required 2"):
            await WRITES[name](a.journal, replicas="majority", timeout=2)
        assert (round(anyio.current_time() - began), await sales(a.journal)) == (2, [1, 2])
    cluster.network.heal()
    await WRITES[name](a.journal, replicas="all", timeout=LONG)
    assert [await sales(node.journal) for node in (a, b, c)] == [[1, 2]] * 3


@in_virtual_time
async def test_a_waiting_command_holds_up_no_other_and_a_rejection_does_not_wait(cluster):
    a, *_ = await cluster.form("abc")
    repository = halls(a.journal, "a")
    await repository.execute("h", Sold(1), replicas="all")
    cluster.part("a", "bc")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(partial(repository.execute, "h", Sold(2), replicas="majority", timeout=LONG))
        await anyio.sleep(1)
        with anyio.fail_after(1):
            assert (await repository.execute("h", Sold(3))).state == 4
            with pytest.raises(Rejection):
                await repository.execute("h", Sold(5), replicas="majority")
        cluster.network.heal()


@in_virtual_time
async def test_a_handle_that_got_no_reply_has_not_observed_the_concurrent_events(cluster):
    a, b = await cluster.form("ab")
    await stream_of(b.journal).persist(Sold(1), replicas="all")
    cluster.part("a", "b")
    stream = stream_of(a.journal)
    with pytest.raises(QuorumTimeoutError):
        await stream.persist(Sold(2), replicas="all")
    assert [record.data for record in (await stream.persist(Sold(3))).concurrent_updates] == [Sold(1)]


@in_virtual_time
async def test_many_tasks_persist_at_a_majority_with_one_handle(cluster):
    a, b = await cluster.form("ab")
    stream = stream_of(a.journal)
    async with anyio.create_task_group() as tasks:
        for seats in range(50):
            tasks.start_soon(partial(stream.persist, Sold(seats), replicas="majority"))
            await anyio.lowlevel.checkpoint()
    assert await sales(b.journal) == list(range(50))


@pytest.mark.anyio
@pytest.mark.parametrize("name", ["persist", "execute"])
async def test_a_process_that_cannot_wait_refuses_before_it_writes(tmp_path, name):
    async with Node.open(tmp_path / "a.db", replica_id="a"), Journal.open(tmp_path / "a.db") as beside:
        with pytest.raises(ValueError, match=r"nothing was written\. Use node\.journal.* SharedNode"):
            await WRITES[name](beside, replicas="majority")
        assert await sales(beside) == []


@pytest.mark.anyio
@pytest.mark.parametrize("name", ["persist", "execute"])
async def test_an_invalid_quorum_or_timeout_writes_nothing(name):
    async with Node.open("memory://", replica_id="a") as node:
        for options in ({"replicas": 0}, {"replicas": True}, {"replicas": "most"}, {"timeout": nan}, {"timeout": None}):
            with pytest.raises((TypeError, ValueError), match="must be a number"):
                await WRITES[name](node.journal, **options)
        assert await sales(node.journal) == []


@pytest.mark.anyio
async def test_a_journal_in_memory_is_a_cluster_of_one_and_plain_aggregates_have_no_quorum():
    async with Journal.open("memory://") as journal:
        assert (await halls(journal, "a").execute("h", Sold(2), replicas="majority")).state == 8
        with pytest.raises(ValueError, match="needs the node"):
            await halls(journal, "a").execute("h", Sold(2), replicas=2)
        with pytest.raises(ValueError, match="'p' is plain; nothing was stored"):
            await Repository(journal, HALL, Sold).execute("p", Sold(2), replicas="majority")


@asynccontextmanager
async def worker() -> AsyncIterator[tuple[MemoryNetwork, SharedNode, Journal, Node]]:
    """Open a worker's journal under another path and before its node's first start, and a second replica."""
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(tempfile, "tempdir", folder)  # for the socket, whose path must be short
        await anyio.Path(folder, "link").symlink_to(folder)
        async with MemoryNetwork() as network, Journal.open(Path(folder, "link", "a.db")) as journal:
            transports = {name: network.transport(name, address=name) for name in "ab"}
            shared = SharedNode(Path(folder, "a.db"), replica_id="a", transport=transports["a"], peers=["b"])
            async with Node.open("memory://", replica_id="b", transport=transports["b"]) as b, shared.running():
                await shared.sync(LONG)
                yield network, shared, journal, b
            with pytest.raises(ValueError, match="needs the node"):
                await halls(journal, "a").execute("h", Sold(1), replicas="all")


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_a_worker_waits_through_its_shared_node_also_without_await():
    def sell_without_await():
        with SyncJournal.open(journal.location) as synchronous:
            synchronous.repository(HALL, Sold, home="a").execute("h", Sold(3), replicas="all", timeout=LONG)
            synchronous.call(lambda own: stream_of(own, "journal").persist(Sold(4), replicas="all", timeout=LONG))

    async with worker() as (network, shared, journal, b):
        await stream_of(journal).persist(Sold(1), replicas="majority", timeout=LONG)
        assert await sales(b.journal) == [1]
        network.cut("b", "a", one_way=True)
        with pytest.raises(QuorumTimeoutError) as raised:
            await WRITES["execute"](journal, replicas="majority", timeout=0.1)
        assert (raised.value.required, raised.value.acknowledged) == (2, ("a",))
        with pytest.raises(QuorumTimeoutError):
            await shared.wait_until_held("all", 0.1)
        network.heal()
        await anyio.to_thread.run_sync(sell_without_await)
        assert await sales(b.journal) == [1, 2, 3, 4]


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_an_error_of_the_wait_never_says_that_nothing_was_written(monkeypatch):
    async def unknown_call(*_):
        raise KeyError("wait_until_held")  # as from a worker of the last release

    monkeypatch.setattr(key_calls, "_wait_until_held", unknown_call)
    async with worker() as (_, _, journal, _):
        with pytest.raises(QuorumTimeoutError, match="restart all workers") as raised:
            await WRITES["execute"](journal, replicas="majority")
        assert "nothing was written" not in str(raised.value)
        assert await sales(journal) == [2]


def first_stands(_state, change):
    return change.events


@pytest.mark.anyio
async def test_the_default_replica_id_is_that_of_the_node_in_each_process(tmp_path):
    async with Node.open(tmp_path / "a.db", replica_id="berlin") as node, Journal.open(tmp_path / "a.db") as beside:
        for journal in (node.journal, beside):
            assert (await stream_of(journal).persist(Sold(1))).records[0].replica_id == "berlin"
            assert Repository(journal, HALL, Sold, conflict_policy=first_stands).replica_id == "berlin"
            assert Repository(journal, HALL, Sold, conflict_policy=all_stand).replica_id is None
            assert Repository(journal, HALL, Sold).replica_id is None


@pytest.mark.anyio
@pytest.mark.parametrize("url", ["memory://", "{}/a.db"])
async def test_a_journal_without_a_node_has_no_default_replica_id(tmp_path, url):
    async with Journal.open(url.format(tmp_path)) as journal:
        with pytest.raises(TypeError, match="pass replica_id="):
            stream_of(journal)
        with pytest.raises(ValueError, match="needs a replica_id or a home"):
            Repository(journal, HALL, Sold, conflict_policy=first_stands)
