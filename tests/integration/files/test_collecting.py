"""Unused files go, and no others."""

from dataclasses import replace

import pytest

from tests.integration.files.vans import Job, attached, content, server, stored, van
from tests.integration.spaces.hubs import QUICK, admitted, hub_in, until

pytestmark = [pytest.mark.anyio, pytest.mark.parametrize("anyio_backend", ["asyncio"])]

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


async def test_a_closed_space_opens_to_collect_after_visits_that_never_overlap(tmp_path):
    async with hub_in(tmp_path, settings=replace(QUICK, keep_unused_files_seconds=3), idle_seconds=0.2) as hub:
        secrets = dict(zip("ab", await admitted(hub, "acme", "a", "b"), strict=True))
        for number, name in enumerate("abababab"):
            async with van(tmp_path, name, hub, secret=secrets[name]) as (node, jobs):
                if number == 0:
                    photo = await attached(node, jobs, "job", content(1))
                elif number == 2:
                    await jobs.delete("job")
                await node.sync()
            await until(lambda: not any(tmp_path.glob("hub/spaces/**/*-wal")))
            assert number > 2 or stored(tmp_path / "hub") == {photo.id}
        await until(lambda: not stored(tmp_path / "hub"))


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
