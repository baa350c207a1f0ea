"""What the story tells its devices and its hub. These functions run in their processes."""

from pathlib import Path

from crdts import LWWRegister, VersionVector
from replication.records import File
from replication.spaces import Hub, back_up_hub, restore_hub
from tests.integration.files.machine.processes import SPACE, Device, Job
from tests.integration.releases.driver import PATIENCE_SECONDS


async def add(device: Device, content: bytes) -> File:
    return await device.node.files.add(content)


async def fetch(device: Device, file: File) -> bytes:
    return (await device.node.files.fetch(file, PATIENCE_SECONDS)).read_bytes()


async def evict(device: Device, files: set[File]) -> set[File]:
    """Return the files that stay."""
    await device.node.files.evict(files)
    return set(filter(device.node.files.has, files))


async def insert(device: Device, job_id: str, photos: list[File]) -> None:
    await device.jobs.insert(Job(photos), id=job_id)


async def append(device: Device, job_id: str, photo: File) -> None:
    async with device.jobs.edit(job_id) as job:
        job.photos.append(photo)


async def remove(device: Device, job_id: str, photo: File) -> None:
    async with device.jobs.edit(job_id) as job:
        job.photos.remove(photo)


async def set_cover(device: Device, job_id: str, cover: File) -> None:
    async with device.jobs.edit(job_id) as job:
        job.cover = cover


async def delete(device: Device, job_id: str) -> None:
    await device.jobs.delete(job_id)


async def photos(device: Device) -> dict[str, list[File]]:
    """Return the photos of each job that has some."""
    return {job_id: job.photos for job_id, job in (await device.jobs.find()).items() if job.photos}


async def references(device: Device) -> dict[str, set[File]]:
    """Return all files of each job, with the losers of conflicts."""
    found = {}
    for job_id, job in (await device.jobs.find()).items():
        covers = [write.value for write in (await device.jobs.conflicts(job_id)).get("cover", [])]
        found[job_id] = {*job.photos, job.cover, *covers} - {None}
    return found


async def fill_log(device: Device) -> None:
    """Write more than a log keeps."""
    for size in [300_000] * 20 + [0]:
        await device.node.replicator.update("plan", LWWRegister, lambda plan, size=size: plan.assign(bytes(size)))


async def held(device: Device) -> dict[str, int]:
    return device.node.journal.store.vector.to_dict()


async def compact_beyond(hub: Hub, version: dict[str, int]) -> None:
    """Write a checkpoint, and check that only a snapshot can now bring a device with this version up to date."""
    async with hub.space(SPACE) as space:
        await space.node.replicator.checkpoint()
        assert not VersionVector(version).descends(space.node.journal.store.floor)


async def missing(hub: Hub) -> set[str]:
    async with hub.space(SPACE) as space:
        return await space.node.files.missing()


async def back_up(hub: Hub, folder: Path) -> Path:
    return (await back_up_hub(hub.registry, folder)).folder


async def restore(hub: Hub, backup: Path) -> None:
    assert await restore_hub(hub.registry, backup) == [SPACE]
