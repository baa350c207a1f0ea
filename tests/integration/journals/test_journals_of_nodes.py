"""The journal of a node, on every store: its format, its mark, its chain, and the logs of other processes."""

import shutil

import pytest

from calliope import Journal, JournalFormatError
from calliope.stores.nats import streams as nats_streams
from calliope.stores.postgres import schema as postgres_schema
from calliope.stores.sqlite import schema as sqlite_schema
from crdts import GCounter, VersionVector
from replication import Node
from replication.core.forks.checksums import Checksums
from tests.data.stored.write_nodes import Arrived
from tests.helpers.samples import STORED
from tests.integration.journals.sample_journals import nats_urls, postgres_urls, sqlite_urls

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

URLS = {"sqlite": sqlite_urls, "postgres": postgres_urls, "nats": nats_urls}


async def visit(node: Node) -> str:
    return (await node.replicator.update("starts", GCounter, GCounter.increment)).log_id


async def arrive(url: str) -> None:
    async with Journal.open(url) as guest:
        await guest.replicated_event_stream("guests", Arrived, replica_id="berlin", follows="observed").persist(
            Arrived("Ada")
        )


@pytest.mark.parametrize("store", URLS)
async def test_the_stored_sample_continues_its_log_and_its_chain(store, tmp_path):
    mark = shutil.copy(STORED / "nodes" / f"{store}.mark", tmp_path / "mark")
    with URLS[store](STORED / "nodes", tmp_path) as (_, url):
        async with Node.open(url, replica_id="berlin", mark_file=mark) as node:
            replica = node.journal.store
            stored = Checksums(await replica.remembered(), replica.log_tail.position)
            log_id = await visit(node)
            entries = (await replica.read_log(have=VersionVector(), after=0, bytes_max=2**20)).entries
            guests = node.journal.replicated_event_stream("guests", Arrived, replica_id="reader")
            assert await guests.query().run_collect() == [Arrived("Zoë")]
            assert (await node.replicator.get("visits", GCounter)).value == 3
    own = [entry for entry in entries if entry.log_id == entries[0].log_id]
    continues = store != "postgres"  # a restored dump has another lineage, which always ends the log
    assert (log_id == own[0].log_id, len(own), len(entries)) == (continues, 3 + continues, 5)
    assert [entry.previous_checksum for entry in own[1:]] == [entry.checksum for entry in own[:-1]]
    assert [stored.of(entry.log_id, entry.number) for entry in entries[:4]] == [each.checksum for each in entries[:4]]


@pytest.mark.parametrize("store", URLS)
async def test_the_first_node_begins_a_log_and_raises_the_format_of_an_earlier_release(store, tmp_path, monkeypatch):
    async def open_as_0_2_4(url):
        with monkeypatch.context() as earlier:
            earlier.setattr(sqlite_schema, "FORMAT_VERSION", 3)
            earlier.setattr(postgres_schema, "FORMAT_WITH_DELETIONS", 3)
            earlier.setattr(nats_streams, "FORMAT_OF_NODE", 3)
            async with Journal.open(url) as journal:
                return journal.store.vector

    with URLS[store](STORED / "1e82fc6", tmp_path) as (_, url):
        [(old_log_id, old_number)] = (await open_as_0_2_4(url)).items()
        for _ in range(2):
            await arrive(url)
        before = await open_as_0_2_4(url)
        assert (before[old_log_id], len(before)) == (old_number, 2)
        logs = set()
        for _ in range(2):
            async with Node.open(url, replica_id="berlin") as node:
                await arrive(url)
                logs.add(await visit(node))
                after = node.journal.store.vector
        assert after.to_dict().keys() - before.to_dict().keys() == logs
        assert len(logs) == 1
        with pytest.raises(JournalFormatError, match="a journal of format 4"):
            await open_as_0_2_4(url)
