"""Every store can open and continue journals that earlier releases wrote.

Each folder in `tests/data/stored` has the name of a commit, and was written by it with `write_samples.py`.
"""

import gzip
import json
from contextlib import aclosing
from decimal import Decimal
from pathlib import Path

import pytest

import crdts
from calliope import Journal
from calliope.errors import EventsRemovedError
from calliope.stores.record import Selection
from calliope.stores.sqlite import SqliteStore
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from calliope.verification import verify_journal
from replication import Node
from tests.data.stored.write_samples import Deposited, Opened
from tests.helpers.marks import reboot
from tests.helpers.samples import STORED
from tests.integration.journals.sample_journals import nats_urls, postgres_urls, sqlite_urls

VERSIONS = sorted(folder.name for folder in STORED.iterdir() if (folder / "crdts.json").exists())


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("urls", [sqlite_urls, postgres_urls, nats_urls], ids=["sqlite", "postgres", "nats"])
@pytest.mark.parametrize("version", VERSIONS)
async def test_a_journal_of_an_earlier_release_opens_completely_and_can_be_written(version, urls, tmp_path):
    with urls(STORED / version, tmp_path) as (journal_url, node_url):
        async with Journal.open(journal_url) as journal:
            account = journal.event_stream("account-1", Opened | Deposited)
            records = [record async for record in account.records()]
            assert [record.sequence_number for record in records] == list(range(1, 302))
            assert records[0].data == Opened("Zoë", Decimal("10.50"))
            assert (records[0].id, records[0].tags) == ("opening", frozenset({"eu", "new"}))
            assert [record.data for record in records[1:]] == [Deposited(number) for number in range(300)]
            assert records[1].metadata["request"] == 7
            assert [record.data async for record in journal.records(tags={"new"})] == [records[0].data]
            assert (await journal.snapshots.load_snapshot("account-1", int)).state == 44_850
            assert (await account.persist(Opened("Zoë", Decimal("10.50")), event_id="opening")).sequence_number == 1
            assert (await account.persist(Deposited(1), expected_version=301)).sequence_number == 302
            product = journal.replicated_event_stream("product-1", Deposited, replica_id="berlin", follows="observed")
            assert (await product.persist(Deposited(4))).concurrent_update_detected
            assert sorted([event.amount async for event in product.query()]) == [1, 2, 3, 4]
        async with Node.open(node_url, replica_id="berlin", listen="127.0.0.1:0") as node:
            await node.replicator.update("cart", crdts.ORSet, lambda cart: cart.add("bread"))
            assert (await node.replicator.get("cart", crdts.ORSet)).value == {"milk", "tea", "bread"}
            assert (await node.replicator.get("visits", crdts.PNCounter)).value == 5
            assert str((await node.replicator.get("note", crdts.Text)).value) == "hello"


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_an_sqlite_journal_of_format_3_knows_what_was_removed(tmp_path):
    """`write_removals.py` wrote the sample."""
    path = tmp_path / "journal.db"
    path.write_bytes(gzip.decompress((STORED / "sqlite-3.db.gz").read_bytes()))
    async with aclosing(await SqliteStore.open(path)) as store:
        left = await everything(store, Selection(skip_removed=True))
        places = [(record.position, record.stream_id, record.sequence_number) for record in left]
        assert places == [(1, "whole", 1), (6, "shortened", 3), (8, "late", 8)]
        with pytest.raises(EventsRemovedError, match=r"1 to 2 of stream 'shortened'.*after position 4"):
            await everything(store, Selection(prefix="short"))
        await store.append(append_of("deleted", expected_version=0))
        assert await store.delete_stream("shortened")
    assert verify_journal(path).damages == []


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("version", VERSIONS)
async def test_events_can_be_removed_from_an_sqlite_journal_of_an_earlier_release(version, tmp_path):
    with sqlite_urls(STORED / version, tmp_path) as (url, _):
        async with aclosing(await SqliteStore.open(Path(url), read_only=True)) as store:
            before = await everything(store)
        async with aclosing(await SqliteStore.open(Path(url))) as store:
            assert await store.remove_events("account-1", through=1) == 1
            assert await everything(store, Selection(skip_removed=True)) == before[1:]
        assert verify_journal(Path(url)).damages == []


CRDTS = [
    pytest.param(getattr(crdts, name), sample, id=f"{version}-{name}")
    for version in VERSIONS
    for name, sample in json.loads((STORED / version / "crdts.json").read_text()).items()
]


@pytest.mark.parametrize(("crdt_type", "sample"), CRDTS)
def test_bytes_of_released_crdts_are_read(crdt_type, sample):
    state = crdt_type.from_bytes(bytes.fromhex(sample["state"]), "lisbon")
    assert repr(state.value) == sample["value"]
    assert not state.apply(crdts.Operation.from_bytes(bytes.fromhex(sample["operation"])))  # it is in the state


ADDITIONS = json.loads((STORED / "additions-1.json").read_text())


@pytest.mark.parametrize(
    ("name", "value"),
    [("RGA", ["b", "a"]), ("ORList", [{"title": "c"}, {"title": "a", "done": True}]), ("BoundedCounter", 3)],
)
def test_bytes_of_added_operations_are_read(name, value):
    crdt_type, sample = getattr(crdts, name), ADDITIONS[name]
    replica = crdt_type("lisbon")
    for operation in sample["operations"]:
        assert replica.apply(crdts.Operation.from_bytes(bytes.fromhex(operation)))
    assert replica.value == crdt_type.from_bytes(bytes.fromhex(sample["state"]), "lisbon").value == value


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_a_mark_file_of_format_1_is_taken_over(tmp_path):
    (tmp_path / "mark").write_bytes(bytes.fromhex(ADDITIONS["mark file"]))
    logs = set()
    for _ in range(2):
        reboot()
        async with Node.open(tmp_path / "node.db", replica_id="berlin", mark_file=tmp_path / "mark") as node:
            logs.add((await node.replicator.update("starts", crdts.GCounter, crdts.GCounter.increment)).log_id)
    assert len(logs) == 1
