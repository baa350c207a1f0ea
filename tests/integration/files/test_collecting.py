"""Unused files go, and no others."""

import json
from dataclasses import dataclass, replace

import anyio
import pytest

from replication.engine.files.file import ids_in
from replication.engine.files.references import named_by
from replication.keys.states.record import RECORDS
from replication.records import File, Records
from tests.helpers.waiting import until
from tests.integration.files.vans import Job, attached, content, server, stored, van
from tests.integration.spaces.hubs import PATIENCE, QUICK, admitted, hub_in
from tests.unit.replication.nodes.operation.clusters import stored_keys

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

HASTY = replace(QUICK, keep_unused_files_seconds=0.1)


async def test_removed_replaced_and_never_attached_files_go(tmp_path):
    async with server(tmp_path, "north") as (north, _), van(tmp_path, "van", north) as (node, jobs):
        removed, kept, replaced, cover, _ = [await node.files.add(content(n)) for n in range(5)]
        await jobs.insert(Job([removed, kept], replaced), id="a")
        await node.sync()
        async with jobs.edit("a") as job:
            job.photos.remove(removed)
            job.cover = cover
        await node.sync()
    async with server(tmp_path, "north", settings=HASTY) as (north, _), van(tmp_path, "van", north, settings=HASTY):
        await until(lambda: stored(tmp_path) == {kept.id, cover.id})


async def test_a_purged_record_frees_its_files_and_a_new_record_with_its_id_keeps_its_own(tmp_path):
    async def is_purged() -> bool:
        return [await stored_keys(each, RECORDS) for each in (north, node)] == [[], []]

    async with (
        server(tmp_path, "north", settings=HASTY) as (north, norths),
        van(tmp_path, "van", north, settings=HASTY) as (node, jobs),
    ):
        await attached(node, jobs, "a", content(1))
        await node.sync()
        async with norths.edit("a") as job:
            job.photos.append(await north.files.add(content(2)))
        await node.sync()
        await jobs.delete("a")
        await until(is_purged)
        await until(lambda: not stored(tmp_path))

        photo = await attached(node, jobs, "a", content(1))
        await node.files.add(content(3))  # once this one has gone, the other one was examined too
        await node.sync()
        await until(lambda: stored(tmp_path) == {photo.id})
        assert await norths.get("a") == Job([photo])


async def test_a_quiet_space_opens_to_collect_and_waits_for_an_offline_undo(tmp_path):
    def waiting(step: str) -> int:
        notes = [json.loads(path.read_bytes())[step] for path in tmp_path.glob("hub/**/unused.json")]
        return sum(len(each.get("ids", each)) for each in notes)

    async def visit(name: str) -> None:
        async with van(tmp_path, name, hub, secret=secrets[name]) as (node, _):
            await node.sync()
        await until(lambda: not any(tmp_path.glob("hub/spaces/**/*-wal")))  # the space has closed

    with anyio.fail_after(2 * PATIENCE):
        async with hub_in(tmp_path, idle_seconds=0.2) as hub:
            secrets = dict(zip("ab", await admitted(hub, "acme", "a", "b"), strict=True))
            await visit("b")
            async with van(tmp_path, "a", hub, secret=secrets["a"]) as (node, jobs):
                await jobs.insert(Job(photos := [await node.files.add(content(n)) for n in (1, 2)]), id="job")
                await node.sync()
                await node.files.evict(photos)
                await jobs.delete("job")
            while waiting("second") < 2:
                for name in "abab":
                    await visit(name)
        async with van(tmp_path, "a", secret=secrets["a"]) as (_, jobs):
            await jobs.insert(Job(photos[:1]))
        async with hub_in(tmp_path, settings=replace(QUICK, keep_unused_files_seconds=5), idle_seconds=0.2) as hub:
            await visit("b")
            await until(lambda: not waiting("second"))
            await visit("b")
            assert stored(tmp_path / "hub") == {photo.id for photo in photos}
            while photos[1].id in stored(tmp_path / "hub"):
                for name in "ab":
                    await visit(name)
            assert stored(tmp_path / "hub") == {photos[0].id}


@pytest.mark.parametrize("news", ["none", "short reference", "snapshot", "added again"])
async def test_what_ends_the_third_step(tmp_path, news):
    async with van(tmp_path, "van") as (node, jobs):
        await jobs.insert(Job())
        photo, upkeep = await node.files.add(content(1)), node._file_upkeep
        async with upkeep._looking:
            await upkeep.collector.collect(stable := node.journal.store.vector, upkeep.catch_up)
            await jobs.insert(Job())
            (tmp_path / "van.db-files/free-early").touch()
            await upkeep.collector.collect(stable, upkeep.catch_up)
            assert node.files.has(photo)
            stable = node.journal.store.vector
            async with upkeep._mirror.caught_up():  # so the mirror skips the reference
                await jobs.insert(Job([photo] if news == "short reference" else []), id="a")
                await jobs.delete("a")
            if news == "snapshot":
                node.replicator._keys.on_snapshot()
            elif news == "added again":
                await node.files.add(content(1))
            await upkeep.collector.collect(stable, upkeep.catch_up)
            assert node.files.has(photo) == (news != "none")


@dataclass
class Album:
    photos: dict[str, File]
    captions: dict[str, str]


@pytest.mark.slow
@pytest.mark.parametrize("key", ["{}", "photos/{}.jpg"])
async def test_only_the_removed_key_of_a_dict_is_no_reference(tmp_path, key):
    async with van(tmp_path, "van") as (node, _), Records.open(node, tmp_path / "albums") as records:
        albums, upkeep = await records.collection("albums", Album), node._file_upkeep
        removed, kept, renamed, captioned = photos = [await node.files.add(content(n)) for n in range(4)]
        await albums.insert(Album({key.format(each.id): each for each in photos}, {captioned.id: "a pump"}), id="a")
        async with albums.edit("a") as album:
            album.photos = {key.format(kept.id): kept, "cover": renamed}
        await upkeep.catch_up()
        assert upkeep.stock.unused == {removed.id}


@pytest.mark.slow
async def test_a_tidied_key_does_not_spare_its_file(tmp_path):
    tidy = replace(QUICK, garbage_bytes=0)
    async with van(tmp_path, "van", settings=tidy) as (node, _), Records.open(node, tmp_path / "albums") as records:
        albums, entries = await records.collection("albums", Album), []
        node.replicator._keys.on_entry = entries.append
        photos = [await node.files.add(content(n, 10)) for n in range(30)]
        await albums.insert(Album({each.id: each for each in photos}, {}), id="a")
        async with albums.edit("a") as album:
            album.photos.clear()
        await until(lambda: len(entries) >= 3)
    inserted, _, tidied = entries[:3]
    assert len(named_by(inserted)) == 30
    assert ids_in(tidied.body)
    assert not named_by(tidied)


@pytest.mark.soak(seconds=15)
async def test_free_files_reaches_an_absent_device_and_spares_unsent_and_later_files(tmp_path):
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "van")
        async with van(tmp_path, "van", hub, secret=secret) as (node, jobs):
            erased, later = [await attached(node, jobs, name, name.encode()) for name in ("erased", "later")]
            in_form = await node.files.add(b"in a form")
            await node.sync()
            await jobs.delete("erased")
            await node.sync()
        await hub.registry.free_files("acme")
        async with van(tmp_path, "van", hub, secret=secret) as (node, jobs):
            await until(lambda: erased.id not in stored(tmp_path))
            await jobs.delete("later")
            await until(lambda: later.id in node._file_upkeep.collector._steps.second)
            await node._file_upkeep.look()
            assert node.files.has(later)
            assert node.files.has(in_form)
            assert not node._file_upkeep.collector._steps.hurried
            assert not any("files" in key for key in await node.replicator.keys().run_collect())
