"""A replica on NATS archives events, although its log keeps many entries in one message."""

from contextlib import aclosing
from random import Random

import anyio
import nats as nats_client
import pytest

from calliope.errors import CorruptJournalError, StorageError
from calliope.stores.nats import NatsStore
from calliope.stores.nats.log import NatsLog
from calliope.stores.nats.replica import commit, commits
from calliope.stores.nats.replica.notes import NatsNotes
from calliope.stores.nats.stream_info import stream_info
from calliope.stores.replica.archiving import ArchivedLog
from crdts import GCounter
from replication.transports.memory import MemoryNetwork
from tests.helpers import nats
from tests.helpers.samples import STORED
from tests.integration.journals.sample_journals import nats_urls
from tests.unit.retention.journals import write
from tests.unit.retention.replicas import Cluster, agree, entries_in, heard, say

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture(scope="module")
def server():
    with nats.server() as url:
        yield url


@pytest.fixture
def name():
    return nats.new_journal()


@pytest.fixture
async def cluster(server, name, anyio_backend, monkeypatch):
    """Anna's journal and her archive are on NATS; all others are in memory."""
    monkeypatch.setattr(commits, "READ_MESSAGES_MAX", 3)
    monkeypatch.setattr("calliope.stores.log_tail.LOG_TAIL_BYTES_MAX", 0)  # or peers get old entries from memory
    urls = {"anna": nats.url_of_journal(server, name), "anna_old": nats.url_of_journal(server, f"{name}_old")}
    async with MemoryNetwork() as network:
        yield Cluster(lambda each: urls.get(each, "memory://"), network)


async def count(node) -> None:
    await node.replicator.update("count", GCounter, lambda counter: counter.increment())


@pytest.mark.parametrize(("part_bytes", "kept"), [(commit.PART_BYTES, [1, 2, 5]), (100, [1, 2, 3, 4, 5])])
async def test_a_commit_stays_until_its_operations_are_forgotten(cluster, monkeypatch, part_bytes, kept):
    monkeypatch.setattr(commit, "PART_BYTES", part_bytes)
    async with cluster.node("ben") as ben:
        await say(ben, "ab")
        await count(ben)
        await say(ben, "cde")
        entries = await entries_in(ben.journal.store)
    async with aclosing(await NatsStore.open(cluster.url("anna"))) as store:
        for start, end in ((0, 1), (1, 3), (3, 4), (4, 5), (5, 6)):
            await store.receive(entries[start:end])
        await store.remove_event_entries(0, ArchivedLog("old", 5))
        async with aclosing(await NatsStore.open(cluster.url("anna"))) as other:
            assert await entries_in(other) == [entries[place] for place in kept]
        await store.save_states([], checkpoint=3)
        await store.forget_operations(through=3)
        assert store.floor[entries[2].log_id] == 3
        await store.remove_event_entries(5, ArchivedLog("old", 5))
        assert await entries_in(store) == entries[5:]


async def test_the_next_node_removes_the_commits_that_an_interrupted_call_left(cluster, monkeypatch):
    purge = NatsLog.purge

    async def failing(log, subject, **options):
        if log.stream.endswith("_log"):
            raise StorageError("interrupted")
        await purge(log, subject, **options)

    async with cluster.node("anna") as anna:
        await say(anna, "abcde")
        with monkeypatch.context() as patch:
            patch.setattr(NatsLog, "purge", failing)
            with pytest.raises(StorageError, match="interrupted"):
                await anna.journal.archive(prefix="chat")
    async with cluster.node("anna") as anna:
        await anna.journal.archive(prefix="chat")
        assert (len(await entries_in(anna.journal.store)), await heard(anna)) == (1, "abcde")


async def test_a_note_that_outlives_its_event_does_not_block_the_id(cluster, monkeypatch):
    async with cluster.node("anna") as anna:
        await say(anna, "a", event_id="a")
        await say(anna, "b")
        with monkeypatch.context() as patch:
            patch.setattr(NatsNotes, "forget_event_id", lambda *_: anyio.lowlevel.checkpoint())
            await anna.journal.archive(prefix="chat")
        await say(anna, "aa", event_id="a")
        assert await heard(anna) == "aba"


async def test_a_missing_commit_after_the_archived_ones_is_damage(cluster, server, name):
    async with cluster.node("anna") as anna, await nats_client.connect(server) as client:
        await say(anna, "ab")
        await anna.journal.archive(prefix="chat")
        await say(anna, "c")
        jetstream = client.jetstream(timeout=120)
        lost = await jetstream.get_last_msg(f"{name}_log", f"calliope.{name}.l.events")
        await say(anna, "d")
        await jetstream.delete_msg(f"{name}_log", lost.seq)
        with pytest.raises(CorruptJournalError, match="lacks the commits"):
            await entries_in(anna.journal.store)


async def test_only_replicated_events_raise_the_format_to_3(cluster):
    async def format_of_events(node):
        store = node.journal.store
        info = await store._run(lambda: stream_info(store._connection, store.address.name))
        return info.config.metadata["calliope.format"]

    async with cluster.node("anna", local=["p"]) as anna:
        await write(anna.journal, "pp")
        await anna.journal.archive(prefix="p")
        assert await format_of_events(anna) == "2"
        await say(anna, "ab")
        await anna.journal.archive(prefix="chat")
        assert await format_of_events(anna) == "3"


async def test_the_stored_sample_of_format_3_serves_a_newcomer(cluster, tmp_path):
    with nats_urls(STORED / "nats-3", tmp_path) as (archive, url):
        cluster.url = lambda name: {"anna": url, "anna_old": archive}.get(name, "memory://")
        async with cluster.node("anna") as anna, cluster.node("new", "anna") as new:
            assert len(await entries_in(anna.journal.store)) == 1
            await say(anna, "d")
            await agree(anna, new)
            assert (await anna.journal.archive(prefix="chat")).events == 1
            assert await heard(new) == await heard(anna) == "abcd"


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(2))
async def test_a_newcomer_gets_everything_while_two_replicas_write_and_archive(cluster, seed, monkeypatch):
    monkeypatch.setattr(commit, "PART_BYTES", 400)
    chance, rooms = Random(seed), {f"chat-{number}": "" for number in range(3)}

    async def work(anna, ben):
        for text in "abcdef":
            async with anyio.create_task_group() as tasks:
                for node in (anna, ben):
                    tasks.start_soon(count, node)
                    for room in chance.sample(list(rooms), 2):
                        rooms[room] += text * 2
                        tasks.start_soon(say, node, text * 2, room)
                await anna.journal.archive(prefix="chat")

    async with cluster.node("anna") as anna, cluster.node("ben", "anna") as ben:
        await work(anna, ben)
        async with cluster.node("new", "anna") as new:
            await work(anna, ben)
            await agree(anna, ben, new)
        await anna.journal.archive(prefix="chat")
        assert len(await entries_in(anna.journal.store)) < len(await entries_in(ben.journal.store))
    async with cluster.node("anna") as anna, cluster.node("last", "anna") as last:
        await agree(anna, last)
        for node in (anna, last):
            assert (await node.replicator.get("count", GCounter)).value == 24
            for room, texts in rooms.items():
                assert sorted(await heard(node, room)) == sorted(texts)
