"""The files of records: memory, speed, a killed upload, a slow link, and many small files.

The hub and each device have a process of their own, and the default settings. Files have random bytes.
"""

import asyncio
import hashlib
import os
import resource
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from aiohttp import ClientSession, web

from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import BYTES, MILLISECONDS, Contender, Row, Table, Unit, compare
from replication.records import File
from tests.helpers.narrow_link import narrow_link
from tests.integration.files.machine.processes import Device, Job, Process, Site, site_in, sync

MEGABYTE = 10**6

SLOW_BYTES_A_SECOND = 100_000
"""800 kbit/s."""


def file_memory(setting: Setting) -> Table:
    megabytes = setting.count(1000, 2)
    with setting.folder() as folder, site_in(folder) as site:
        sender, receiver = _connected(site, "sender"), _connected(site, "receiver")
        before = {each: each.call(_peak_megabytes) for each in (sender, site.hub, receiver)}
        video = sender.call(_add, _video_in(folder, megabytes))
        sender.call(_upload, video)
        receiver.call(_fetch, video)
        growth = {each.name: each.call(_peak_megabytes) - peak for each, peak in before.items()}
    return Table(
        f"More memory while a file of {megabytes:,} MB is added, uploaded and fetched",
        Unit("MB", lower_is_better=True),
        (Row("the process that grows most", (max(growth.values()),)),),
        "Growth of the peak resident size: " + ", ".join(f"{name} {size:.1f} MB" for name, size in growth.items()),
    )


def file_upload(setting: Setting) -> Table:
    megabytes = setting.count(1000)

    def ours(folder: Path) -> float:
        with site_in(folder) as site:
            van = _connected(site, "van")
            return megabytes / van.call(_upload, van.call(_add, video))

    def plain(folder: Path) -> float:
        server = Process(folder / "server.log", partial(_plain_server, folder / "upload"))
        try:
            return megabytes / asyncio.run(_plain_upload(server.start().call(_url), video))
        finally:
            server.kill()

    with setting.folder() as source:
        video = _video_in(source, megabytes)
        return compare(
            replace(setting, seconds=3 * setting.seconds),
            f"Uploading a file of {megabytes:,} MB on the loopback interface",
            Unit("MB/s"),
            [Contender("ours", setting.in_folder(ours)), Contender("aiohttp", setting.in_folder(plain))],
            "Ours: from the record's insert until sync() returns, without add. aiohttp: one PUT, SHA-256 and fsync.",
        )


def killed_upload(setting: Setting) -> Table:
    megabytes = setting.count(20, 2)

    def extra_bytes(*, kills_hub: bool) -> int:
        with setting.folder() as folder, site_in(folder) as site, narrow_link(site.address, 5 * MEGABYTE) as link:
            van = _connected(site, "van", peers=[link.address])
            van.call(_insert, video := van.call(_add, _video_in(folder, megabytes)))
            while link.bytes < video.size / 2:
                time.sleep(0.002)
            (killed := site.hub if kills_hub else van).kill()
            killed.start()
            van.call(sync)
            return link.bytes - video.size

    device, hub = extra_bytes(kills_hub=False), extra_bytes(kills_hub=True)
    return Table(
        f"Bytes sent again after a kill in the middle of {megabytes} MB, at 40 Mbit/s",
        BYTES,
        (Row("the worse of two kills", (max(device, hub),)),),
        f"All traffic in both directions, less the file's size. Device killed: {device:,}. Hub killed: {hub:,}.",
    )


def write_during_upload(setting: Setting) -> Table:
    count = setting.count(20)

    def ours(folder: Path) -> float:
        with site_in(folder) as site, narrow_link(site.address, SLOW_BYTES_A_SECOND, 0.05) as link:
            van = _connected(site, "van", peers=[link.address])
            van.call(_insert, video := van.call(_add, _video_in(folder, 30)))
            while site.arrived_bytes(video) < setting.count(300_000):  # the pieces begin small
                time.sleep(0.01)
            return 1000 * max(van.call(_small_write, number / count / 2) for number in range(count))

    return compare(
        setting.once(),
        f"The slowest of {count} small writes during an upload at 800 kbit/s",
        MILLISECONDS,
        [Contender("ours", setting.in_folder(ours))],
        "From the insert of a record until the hub has confirmed it. A round trip takes 50 ms.",
    )


def small_files(setting: Setting) -> Table:
    def backlog(count: int) -> Contender:
        def measure(folder: Path) -> float:
            with site_in(folder) as site:
                van = site.device("van").start(peers=[])
                van.call(_attach_many, count)
                van.stop()
                van.start()
                began = time.perf_counter()
                van.call(_sync_patiently)
                return 1000 * (time.perf_counter() - began) / count

        return Contender(f"{count:,} files", setting.in_folder(measure))

    return compare(
        setting,
        "The time to send each small file of a backlog",
        MILLISECONDS,
        [backlog(setting.count(10_000, 10)), backlog(setting.count(1000))],
        "An offline device adds files of 2 KB, each with a record. Only its next sync() is timed.",
    )


def _connected(site: Site, name: str, **options: object) -> Process:
    device = site.device(name, **options).start()
    device.call(sync)
    return device


def _video_in(folder: Path, megabytes: int) -> Path:
    with (path := folder / "video.mp4").open("wb") as video:
        video.writelines(os.urandom(MEGABYTE) for _ in range(megabytes))
        os.fsync(video.fileno())  # or the disk would write it during a measurement
    return path


async def _peak_megabytes(_: object) -> float:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024) / MEGABYTE


async def _add(device: Device, path: Path) -> File:
    return await device.node.files.add(path)


async def _insert(device: Device, file: File) -> None:
    await device.jobs.insert(Job([file]))


async def _upload(device: Device, file: File) -> float:
    began = time.perf_counter()
    await _insert(device, file)
    await sync(device)
    return time.perf_counter() - began


async def _fetch(device: Device, file: File) -> None:
    await device.node.files.fetch(file)


async def _small_write(device: Device, pause_seconds: float) -> float:
    await asyncio.sleep(pause_seconds)  # so that writes meet different moments of a piece
    began = time.perf_counter()
    await device.jobs.insert(Job())
    await device.node.wait_until_held(2, timeout=60)
    return time.perf_counter() - began


async def _attach_many(device: Device, count: int) -> None:
    for start in range(0, count, 100):
        photos = await asyncio.gather(
            *[device.node.files.add(os.urandom(2000)) for _ in range(min(100, count - start))]
        )
        await device.jobs.insert([Job([photo]) for photo in photos])


async def _sync_patiently(device: Device) -> None:
    await device.node.sync()


@asynccontextmanager
async def _plain_server(path: Path) -> AsyncIterator[web.ServerRunner]:
    async def store(request: web.BaseRequest) -> web.Response:
        digest = hashlib.sha256()
        with path.open("wb") as target:
            async for block in request.content.iter_any():
                digest.update(block)
                target.write(block)
            target.flush()
            os.fsync(target.fileno())
        return web.Response(text=digest.hexdigest())

    runner = web.ServerRunner(web.Server(store))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    yield runner
    await runner.cleanup()


async def _url(runner: web.ServerRunner) -> str:
    return f"http://127.0.0.1:{runner.addresses[0][1]}/"


async def _plain_upload(url: str, path: Path) -> float:
    async with ClientSession(raise_for_status=True) as session:
        began = time.perf_counter()
        with path.open("rb") as source:
            async with session.put(url, data=source):
                return time.perf_counter() - began


BENCHMARKS = (file_upload, file_memory, killed_upload, write_during_upload, small_files)
