"""Files reach keepers whole, and count as synced only then."""

import asyncio
import errno

import pytest

from calliope.copying import back_up, restore
from replication import FileUnavailableError, HandoverError, Node, QuorumTimeoutError
from replication.engine.files import messages
from replication.engine.files.file import id_of
from replication.engine.files.folder import Draft
from replication.keys.names import SEALS
from replication.spaces import Reader
from tests.helpers.waiting import until
from tests.integration.files.vans import Job, attached, content, damage, server, stored, van
from tests.integration.spaces.hubs import PATIENCE, admitted, hub_in

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def test_nodes_without_files_have_no_task_message_or_folder_for_them(tmp_path, monkeypatch):
    def tasks():
        return [task for task in asyncio.all_tasks() if "file_upkeep" in task.get_name()]

    sent, encode = [], messages.encode
    monkeypatch.setattr(messages, "encode", lambda message: sent.append(message) or encode(message))
    async with server(tmp_path, "north") as (north, _), van(tmp_path, "van", north) as (node, jobs):
        await jobs.insert(Job())
        await node.sync()
        assert not await node.unsynced()
        assert (tasks(), sent, [*tmp_path.glob("*-files")]) == ([], [], [])
        await attached(node, jobs, "a", b"")
        await node.sync()
        assert all((tasks(), sent, [*tmp_path.glob("*-files")]))


async def test_a_backlog_of_many_reports_reaches_a_hub_and_an_eager_reader(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(messages, "REPORT_IDS", 2)
    async with hub_in(tmp_path) as hub:
        (secret,) = await admitted(hub, "acme", "van")
        async with van(tmp_path, "van", secret=secret) as (node, jobs):
            photos = [await attached(node, jobs, str(n), content(n)) for n in range(15)]
            status = await node.sync_status()
            assert (status.files_to_send, status.file_bytes_to_send) == (15, 75_000)
        async with van(tmp_path, "van", hub, secret=secret) as (node, jobs):
            await node.sync()
            assert stored(tmp_path) == stored(tmp_path / "hub") == {photo.id for photo in photos}
        secret = await hub.registry.add_device("acme", "kiosk", reader=True)
        async with van(tmp_path, "kiosk", hub, secret=secret, kind=Reader, keep_files=True) as (node, _):
            await node.sync()
            assert all(map(node.files.has, photos))
    assert not caplog.messages


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_a_transfer_continues_after_its_part(tmp_path, is_damaged):
    data = content(1, 400_000)
    async with van(tmp_path, "van") as (node, jobs):
        photo = await attached(node, jobs, "a", data)
    (folder := tmp_path / "north.db-files").mkdir()
    (folder / f"{photo.id}.part").write_bytes(bytes(300_000) if is_damaged else data[:300_000])
    async with server(tmp_path, "north") as (north, _), van(tmp_path, "van", north) as (node, _):
        await node.sync()
        assert (await north.files.fetch(photo)).read_bytes() == data
        assert node.sent_bytes // 100_000 == (5 if is_damaged else 1)


async def test_a_damaged_copy_of_a_keeper_is_not_relied_on_and_is_repaired(tmp_path):
    async with server(tmp_path, "north") as (north, _), van(tmp_path, "van", north) as (node, jobs):
        photo = await attached(node, jobs, "a", content(1))
        await node.sync()
        damage(tmp_path / "north.db-files", photo)
        await node.files.evict([photo])
        assert node.files.has(photo)
        await node.sync()
        await node.files.evict([photo])
        assert not node.files.has(photo)
        assert (await node.files.fetch(photo)).read_bytes() == content(1)
        for name in ("north", "van"):
            damage(tmp_path / f"{name}.db-files", photo)
        with pytest.raises(FileUnavailableError, match="no connected member has it"):
            await node.files.fetch(photo)


async def test_a_damaged_only_copy_stays_unsynced_until_it_is_added_again(tmp_path):
    async with van(tmp_path, "van") as (node, jobs):
        damage(tmp_path, await attached(node, jobs, "a", content(1)))
    async with server(tmp_path, "north") as (north, _), van(tmp_path, "van", north) as (node, jobs):
        with pytest.raises(QuorumTimeoutError, match="is damaged; add it again"):
            await node.sync()
        assert await jobs.unsynced() == {"a"}
        await node.files.add(content(1))
        await node.sync()
        assert not await jobs.unsynced()


async def test_an_offline_device_evicts_nothing_and_stays_synced(tmp_path):
    async with server(tmp_path, "north") as (north, _), van(tmp_path, "van", north) as (node, jobs):
        photo = await attached(node, jobs, "a", content(1))
        await node.sync()
    async with van(tmp_path, "van") as (node, jobs):
        with pytest.raises(QuorumTimeoutError):
            await node.files.evict([photo])
        assert node.files.has(photo)
        assert not await jobs.unsynced()


async def test_a_quota_refuses_whole_files_and_lets_smaller_ones_pass(tmp_path):
    async with hub_in(tmp_path, space_bytes_max=2**21) as hub:
        (secret,) = await admitted(hub, "acme", "van")
        async with van(tmp_path, "van", hub, secret=secret) as (node, jobs):
            await attached(node, jobs, "video", content(1, 2**21 + 1))
            photo = await attached(node, jobs, "photo", content(2))
            with pytest.raises(QuorumTimeoutError, match="full of files"):
                await node.sync()
            assert (await node.sync_status()).problem == "space_full"
            assert (await jobs.unsynced(), stored(tmp_path / "hub")) == ({"video"}, {photo.id})
            await hub.registry.set_limit("acme", 2**24)
            await node.sync(PATIENCE)


async def test_a_full_disk_of_a_keeper_leaves_no_part(tmp_path, monkeypatch):
    def write(draft, block, write=Draft.write):
        if draft.path.suffix == ".part" and draft.size:
            raise OSError(errno.ENOSPC, "No space left on device")
        write(draft, block)

    monkeypatch.setattr(Draft, "write", write)
    async with server(tmp_path, "north") as (north, _), van(tmp_path, "van", north) as (node, jobs):
        await attached(node, jobs, "a", content(1, 50_000))
        with pytest.raises(QuorumTimeoutError, match="north refuses: the disk"):
            await node.sync()
        await until(lambda: not stored(tmp_path / "north.db-files"))
        monkeypatch.undo()
        monkeypatch.setattr("replication.engine.files.pulling.RETRY_SECONDS", 0)
        await node.sync(PATIENCE)


async def test_the_removal_of_a_keeper_takes_its_confirmations_back_even_after_a_restore(tmp_path):
    async with server(tmp_path, "relay", keep_files=False) as (relay, _):
        async with server(tmp_path, "north", relay) as (north, _), van(tmp_path, "van", north, relay) as (node, jobs):
            await attached(node, jobs, "a", content(1))
            await node.sync(PATIENCE)
        await back_up(tmp_path / "van.db", tmp_path / "backup")
        (restored := tmp_path / "restored").mkdir()
        await restore(tmp_path / "backup", restored / "van.db")
        async with van(restored, "van", relay) as (node, jobs):
            await node.sync()
            await node.remove("north")
            assert await jobs.unsynced() == {"a"}
            assert (await node.sync_status()).files_to_send == 1


async def test_two_keepers_do_not_leave_their_files_to_each_other(tmp_path):
    async with (
        server(tmp_path, "north") as (north, jobs),
        server(tmp_path, "south", north) as (south, _),
        van(tmp_path, "van", north, south) as (node, _),
    ):
        photo = await attached(north, jobs, "a", content(1))
        await north.sync(PATIENCE)
        await node.sync()
        results = await asyncio.gather(north.leave(2), south.leave(2), return_exceptions=True)
        assert any(isinstance(each, HandoverError) and "files" in str(each) for each in results)
        assert (await node.files.fetch(photo, PATIENCE)).read_bytes() == content(1)


async def test_a_hub_takes_no_file_from_a_reader(tmp_path):
    async with Node.open("memory://", replica_id="other", files=tmp_path / "viewer.db-files") as other:
        photo = await other.files.add(content(1))
    async with hub_in(tmp_path) as hub:
        (secret,) = await admitted(hub, "acme", "van")
        reading = await hub.registry.add_device("acme", "viewer", reader=True)
        async with van(tmp_path, "van", hub, secret=secret) as (node, jobs):
            await jobs.insert(Job([photo, await node.files.add(content(2))]))
            await node.sync()
            async with van(tmp_path, "viewer", hub, secret=reading, kind=Reader) as (viewer, _):
                await viewer.sync()
                (peer,) = viewer._file_upkeep.exchange.peers
                await peer.ask(messages.Report({photo.id: messages.HAS | messages.OWES}))
                async with hub.space("acme") as space:
                    assert not any(each.available for each in space.node._file_upkeep.exchange.peers)
                    assert await space.node.files.missing() == {photo.id}


@pytest.mark.parametrize(
    "message", [messages.Read("../north.db", 0, 9), messages.Read(id_of(1, "0" * 64), 0, 1, b"x", is_answer=True)]
)
async def test_a_malformed_message_costs_only_its_connection(tmp_path, caplog, message):
    async with server(tmp_path, "north") as (north, _), van(tmp_path, "van", north) as (node, jobs):
        await node.sync()
        next(iter(node._file_upkeep.exchange.peers))._send(message)
        await until(lambda: north.refusals)
        assert "malformed" in caplog.text
        photo = await attached(node, jobs, "a", content(1))
        await node.sync(PATIENCE)
        assert stored(tmp_path / "north.db-files") == {photo.id}


async def test_a_keeper_hands_over_its_files_and_seals_its_log(tmp_path, monkeypatch):
    monkeypatch.setattr("replication.operation.sealing.PATIENCE_SECONDS", PATIENCE)
    async with server(tmp_path, "north") as (north, _):
        async with server(tmp_path, "south", north) as (south, jobs):
            await south.sync(PATIENCE)
            photo = await attached(south, jobs, "a", content(1))
            await south.leave(PATIENCE)
            assert await north.replicator.find(SEALS + south.journal.store.log_id) is not None
        assert (await north.files.fetch(photo, PATIENCE)).read_bytes() == content(1)
