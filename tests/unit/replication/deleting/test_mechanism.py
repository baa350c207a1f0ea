"""What a node does with a deletion: its limits, its waits, and the replicas and readers that it concerns."""

import logging
import zlib

import anyio
import msgspec
import pytest

from calliope import Journal
from calliope.errors import EventsRemovedError, StorageError, StreamKindError
from calliope.retention.everywhere.deleted_rows import note_missed
from calliope.retention.ledger import MISSED, Gap
from calliope.stores.protocol import has_deletions
from calliope.stores.replica.archiving import ArchivedLog
from calliope.stores.versioned import log_entry
from calliope.testing.log_entries import events, whole_log
from calliope.testing.requests import TIMESTAMP
from crdts import MVRegister
from replication import Node, Settings
from replication.deleting import deletions
from replication.deleting.blocks import BLOCK_ENTRIES, EVERY_CHANGE, Block, block_keys, blocks_in, key_of
from replication.deleting.holders import Holders
from tests.helpers.insides import is_all_stable
from tests.helpers.waiting import until
from tests.unit.replication.deleting.sites import Noted, allow, delete, deleting, note, texts_of
from tests.unit.replication.homes.box_office import settle
from tests.unit.replication.nodes.operation.clusters import with_virtual_wall_clock


async def log_has(node, text: str) -> bool:
    return any(text.encode() in entry.body for entry in await whole_log(node.journal.store))


def stream_of(node, stream_id: str):
    return node.journal.replicated_event_stream(stream_id, Noted, follows="observed")


def test_a_block_spares_another_entry_at_its_place():
    def entry(timestamp: int = TIMESTAMP, previous: int | None = 1, stream_id: str = "s"):
        change = msgspec.structs.replace(events(stream_id), timestamp=timestamp)
        return log_entry("paris~1", 7, "events", [change], previous)

    block = Block()
    block.add(7, EVERY_CHANGE, TIMESTAMP, entry(previous=None).checksum)
    block = Block([block.encoded()])
    entries = [entry(), entry(previous=None), entry(TIMESTAMP + 1), entry(previous=None, stream_id="t")]
    assert [block.mask_of(each) for each in entries] == [EVERY_CHANGE, EVERY_CHANGE, 0, 0]


@pytest.mark.parametrize("parts", [(b"\xff" * 513, {}), (b"", {BLOCK_ENTRIES: b"\x01"}), (b"", {-1: b"\x01"})])
def test_a_value_that_is_no_block_names_nothing(parts):
    assert not Block(["text", b"", 7, zlib.compress(msgspec.msgpack.encode((*parts, {}, {}, [0, 1], [])))]).places


@with_virtual_wall_clock
async def test_no_caller_changes_a_block(cluster):
    (berlin,) = await deleting(cluster, "berlin")
    keys, (key, _) = berlin.replicator, key_of("berlin~1", 1)
    for call in lambda: keys.update(key, MVRegister, print), lambda: keys.delete(key), lambda: keys.expire(key, 1):
        with pytest.raises(ValueError, match="only a deletion changes it"):
            await call()
    assert not await has_deletions(berlin.journal.store)
    assert not {"generation", "deleting"} & (await berlin.journal.store.remembered()).keys()


@pytest.mark.slow
@with_virtual_wall_clock
async def test_the_log_waits_for_an_absent_member_also_across_a_restart(cluster):
    berlin, _ = await deleting(cluster, "berlin", "paris", keep_deleted_seconds=640)
    await cluster.stop("paris")
    await note(berlin, "s", "secret")
    await delete(berlin, "s")
    await anyio.sleep(400)
    await cluster.stop("berlin")
    berlin = await cluster.start("berlin")
    await anyio.sleep(200)
    assert await log_has(berlin, "secret")
    await anyio.sleep(100)
    assert not await log_has(berlin, "secret")


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_shorter_wait_counts_for_earlier_deletions_too(cluster):
    berlin, _ = await deleting(cluster, "berlin", "paris", keep_deleted_seconds=1e9)
    await cluster.stop("paris")
    await note(berlin, "s", "secret")
    await delete(berlin, "s")
    await cluster.stop("berlin")
    allow(cluster, keep_deleted_seconds=1)
    berlin = await cluster.start("berlin")
    await settle()
    assert not await log_has(berlin, "secret")


@with_virtual_wall_clock
async def test_a_member_that_had_the_events_needs_no_snapshot_for_their_deletion(cluster):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await note(berlin, "s", "secret")
    await settle()
    await cluster.stop("paris")
    await delete(berlin, "s")
    await settle()
    assert not await log_has(berlin, "secret")
    assert paris.journal.store.vector.descends(berlin.journal.store.floor)


@with_virtual_wall_clock
async def test_an_address_that_has_never_answered_holds_nothing(cluster):
    allow(cluster)
    gateway = await cluster.start("gateway", "centre")
    await note(gateway, "s", "unsent")
    await settle()
    holders = Holders(gateway._core, gateway.journal.store)
    assert not any([holders.as_needed("another"), holders.as_needed("all"), holders.by_all()])


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_member_without_the_setting_reports_a_deletion_once_and_obeys_it_later(cluster, caplog):
    berlin, _ = await deleting(cluster, "berlin", "paris")
    await note(berlin, "a", "a")
    await note(berlin, "b", "b")
    await settle()
    await cluster.stop("paris")
    assert [await delete(berlin, name) for name in "ab"] == [True, True]
    allow(cluster, allows=False)
    paris = await cluster.start("paris", "berlin")
    await settle()
    assert (await texts_of(paris, "a"), await has_deletions(paris.journal.store)) == (["a"], False)
    assert ["allow_deletions" in each.message for each in caplog.records if each.levelno >= logging.ERROR] == [True]
    await note(berlin, "c", "c")
    with pytest.raises(StreamKindError, match=r"\['paris'\] would keep it"):
        await delete(berlin, "c")
    cluster.network.cut("oslo", "paris")
    oslo = await cluster.start("oslo", "berlin")  # it would need a snapshot
    await settle()
    assert not await texts_of(oslo, "c")
    await cluster.stop("paris", "oslo")
    allow(cluster)
    paris = await cluster.start("paris", "berlin")
    await settle()
    assert [await texts_of(paris, name) for name in "abc"] == [[], [], ["c"]]


@with_virtual_wall_clock
async def test_a_node_with_archived_replicated_events_refuses_to_start(cluster):
    berlin = await cluster.start("berlin")
    await berlin.journal.store.remove_event_entries(0, ArchivedLog("archive"))
    await cluster.stop("berlin")
    allow(cluster)
    with pytest.raises(ValueError, match="replicated events in its archive"):
        await cluster.start("berlin")


@pytest.mark.slow
@pytest.mark.parametrize(("stream_ids", "entries"), [(["x/s"], 2), (["x/s", "x/t"], 4)])
@with_virtual_wall_clock
async def test_a_deletion_that_exceeds_an_entry_is_divided(cluster, monkeypatch, stream_ids, entries):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    for node in berlin, paris:
        for stream_id in stream_ids:
            await note(node, stream_id, "text")
    await settle()
    monkeypatch.setattr(deletions, "JOINED_BYTES_MAX", 1_500)  # enough for one block
    position = berlin.journal.store.log_tail.position
    await berlin.journal.delete_events(prefix="x/", whole_streams=True, replicated=True)
    assert sum(bool(blocks_in(each)) for _, each in berlin.journal.store.log_tail.after(position)) == entries
    await settle()
    assert await texts_of(paris, "x/s") == await texts_of(paris, "x/t") == []


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_long_stream_goes_in_steps_and_leaves_blanks_behind_a_survivor(cluster, monkeypatch):
    monkeypatch.setattr("replication.deleting.rows.STEP_RECORDS_MAX", 16)
    monkeypatch.setattr("calliope.retention.everywhere.deleted_rows.STEP_RECORDS_MAX", 4)
    monkeypatch.setattr("replication.deleting.log_walk.PAGE_BYTES", 500)
    berlin, paris = await deleting(cluster, "berlin", "paris")
    cluster.network.cut("berlin", "paris")
    await note(paris, "s", "survivor")
    await note(berlin, "s", *map(str, range(150)))
    await delete(berlin, "s")
    cluster.network.heal()
    await settle()
    for node in berlin, paris:
        assert await stream_of(node, "s").query().run_collect() == [Noted("survivor")]
    await delete(berlin, "s")
    await settle()
    assert await paris.journal.store.stream("s") is None


@with_virtual_wall_clock
async def test_events_are_found_in_a_log_whose_clock_went_back(cluster):
    (berlin,) = await deleting(cluster, "berlin")
    clock = berlin.journal._clock
    for hours in 5, 1, 9, 3:
        berlin.journal._clock = lambda hours=hours: clock() + hours * 3_600_000_000
        await note(berlin, "kept", *["text"] * 70)
        await note(berlin, "s", "gone")
    assert (await berlin.journal.delete_events(stream_id="s", whole_streams=True, replicated=True)).events == 4
    assert (await berlin.journal.store.stream("s"), len(await texts_of(berlin, "kept"))) == (None, 280)


@pytest.mark.slow
@with_virtual_wall_clock
async def test_rows_that_an_error_has_left_go_before_the_next_entry_is_stored(cluster, monkeypatch):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await note(berlin, "s", "old")
    await settle()
    erase = paris.journal.store.erase_replicated

    async def fail(records) -> None:
        if records:
            raise StorageError("the disk is away")
        await erase(records)

    with monkeypatch.context() as patch:
        patch.setattr(paris.journal.store, "erase_replicated", fail)
        await delete(berlin, "s")
        await note(berlin, "s", "new")
        await settle()
        assert (await texts_of(paris, "s"), await log_has(paris, "old")) == (["old"], True)
    await settle()
    assert (await texts_of(paris, "s"), await log_has(paris, "old")) == (["new"], False)
    assert len(await block_keys(paris._machinery.keys)) == 1


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_live_query_refuses_a_late_event_that_builds_on_deleted_ones(cluster):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await note(berlin, "s", "first")
    await settle()
    cluster.network.cut("berlin", "paris")
    await note(paris, "s", "builds on it")
    await delete(berlin, "s")

    async def heal() -> None:
        await settle()
        cluster.network.heal()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(heal)
        with pytest.raises(EventsRemovedError, match="first events"):
            await stream_of(berlin, "s").live_query().take(1).run_collect()


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("prefix", ["", "s"])
async def test_a_live_reader_of_another_process_stops_at_missed_events(tmp_path, monkeypatch, prefix):
    async def keep(*_, **__) -> None:
        """Leave the earlier events of the ledger, whose removal a store would report."""

    async with Journal.open(tmp_path / "j.db") as node, Journal.open(tmp_path / "j.db") as worker:
        monkeypatch.setattr(node.store, "remove_events", keep)
        await node.store.erase_replicated(())
        stream = node.replicated_event_stream("s", Noted, replica_id="berlin", follows="journal")
        (record,) = (await stream.persist(Noted("first"))).records
        gap = Gap(record._record.type.name, MISSED, True, 0, "s", 0, kind="replicated")
        with anyio.fail_after(60), pytest.raises(EventsRemovedError):  # noqa: PT012 - it stops during the loop
            async for each in worker.live_records(types=[Noted], prefix=prefix):
                assert each.data == Noted("first")
                await note_missed(node.reader, [gap], [], TIMESTAMP)
                await stream.persist(Noted("after the gap"))


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("is_first", [True, False], ids=["the first deletion", "a later one"])
async def test_a_file_keeps_no_copy_of_events_that_were_between_compacted_operations(tmp_path, is_first):
    settings = Settings(allow_deletions=True, gossip_interval_seconds=0.05)
    async with Node.open(tmp_path / "j.db", replica_id="berlin", durability="relaxed", settings=settings) as node:
        if not is_first:
            await note(node, "earlier", "text")
            await delete(node, "earlier")
        for number in range(100):
            await note(node, "s", f"SECRET {number}")
            await node.replicator.update("key", MVRegister, lambda register: register.assign("x" * 900))
        await until(lambda: is_all_stable(node))
        await node.replicator.free_room()
        assert not [each for each in await whole_log(node.journal.store) if each.kind == "operations"]
        await delete(node, "s")
        await until(lambda: node._deletions.is_done)
    assert (tmp_path / "j.db").read_bytes().count(b"SECRET") == 0
