"""Backups, restores, moves and repairs include the files of records, or fail and say why."""

# ruff: noqa: ASYNC240 - the files are tiny

import errno
import json
import os
import shutil
import sys
import tarfile
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from calliope.copying import CopyError, CopyRefusedError, back_up, restore
from calliope.stores.replica.record_files import FOLDER_FACT
from replication import Node
from replication.records import File, Records
from replication.spaces import Registry, back_up_hub, move_in, move_out, restore_hub, restore_space
from replication.spaces.backups import saving
from tests.helpers.samples import for_each_sample
from tests.helpers.waiting import until
from tests.integration.files.vans import command
from tests.integration.spaces.hubs import add, admitted, device, hub_in

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@dataclass
class Job:
    photo: File


@pytest.fixture(autouse=True)
def _in_its_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def van(journal="van.db", replica_id="van", **options) -> Node:
    return Node.open(journal, replica_id=replica_id, offline=True, **options)


@asynccontextmanager
async def jobs_of(node: Node):
    async with Records.open(node, f"{node.replica_id}.index") as records:
        yield await records.collection("jobs", Job)


async def attach(node: Node, name: str, repeats: int = 1) -> Path:
    async with jobs_of(node) as jobs:
        await jobs.insert(Job(file := await node.files.add(name.encode() * repeats)), id=name)
    return await node.files.fetch(file)


async def photos(node: Node) -> set[bytes]:
    async with jobs_of(node) as jobs:
        return {(await node.files.fetch(job.photo)).read_bytes() for job in (await jobs.find()).values()}


async def attach_at(hub, name: str, repeats: int = 1) -> Path:
    async with hub.space("acme") as acme:
        return await attach(acme.node, name, repeats)


async def photos_at(hub) -> set[bytes]:
    async with hub.space("acme") as acme:
        return await photos(acme.node)


def damage(file: Path) -> None:
    file.unlink()
    file.write_bytes(b"rust")


async def test_a_restored_node_has_its_files_and_still_owes_them():
    async with van() as node:
        assert (await back_up("van.db", "sunday")).format == 1
        assert FOLDER_FACT not in await node.journal.store.remembered()
        await attach(node, "pump")
        assert "and 1 file" in await command("backup van.db monday")
    assert (await restore("monday", "new.db")).format == 2
    async with van("new.db") as node:
        assert await photos(node) == {b"pump"}
        assert (await node.sync_status()).files_to_send == 1


async def test_a_backup_finds_a_given_folder_and_a_restore_asks_for_one():
    async with van(files="photos") as node:
        assert (await back_up("van.db", "sunday")).file_count == 0
        await attach(node, "pump")
    async with van():  # as a command opens it
        assert (await back_up("van.db", "monday")).file_count == 1
    Path("photos").rename("mounted")
    assert "--files" in await command("backup van.db tuesday", 1)
    assert "and 1 file" in await command("backup van.db tuesday --files mounted")
    assert "; 1 file" in await command("verify monday/journal.db")
    assert "--files" in await command("restore monday new.db", 1)
    await command("restore monday new.db --files pictures")
    assert (await back_up("new.db", "wednesday")).file_count == 1
    async with van("new.db", files="pictures") as node:
        assert await photos(node) == {b"pump"}
    Path("pictures").rename("new.db-files")
    async with van("new.db"):
        assert (await back_up("new.db", "thursday")).file_count == 1


async def test_a_damaged_or_lost_file_is_named_and_nothing_appears():
    async with van() as node:
        file = await attach(node, "pump")
    await back_up("van.db", "monday")
    damage(file)
    damage(saved := Path("monday/journal.db-files", file.name))
    for line in ("backup van.db new", "restore monday new", "verify van.db", "verify monday/journal.db"):
        assert file.name in await command(line, 1)
    saved.unlink()
    for line in ("restore monday new", "verify monday/journal.db"):
        assert "0 of 1 files" in await command(line, 1)
    file.with_name("format").write_text("2\n")
    with pytest.raises(CopyRefusedError, match="has the format 2"):
        await back_up("van.db", "new")
    assert not Path("new").exists()


async def test_an_interrupted_restore_continues_and_keeps_later_files():
    async with van() as node:
        first, second = sorted([await attach(node, "pump"), await attach(node, "tank")])
        await back_up("van.db", "monday")
        later = await attach(node, "pipe")
    damage(first)
    good = second.rename("good")
    Path("van.db-files").rename("new.db-files")
    damage(saved := Path("monday/journal.db-files", second.name))
    with pytest.raises(CopyError):
        await restore("monday", "new.db")
    good.replace(saved)
    await restore("monday", "new.db")
    async with van("new.db") as node:
        assert await photos(node) == {b"pump", b"tank"}
        assert node.files.has(File(later.name))


async def test_a_repair_brings_the_files_of_lost_records():
    async with van(files="photos") as node, van("new.db", "new", files="pictures") as new:
        await attach(node, "pump")
        await attach(new, "tank")
    await command("repair van.db new.db --save lost.jsonl --write --force")
    async with van("new.db", "new", files="pictures") as new:
        assert await photos(new) == {b"pump", b"tank"}
        assert (await new.sync_status()).files_to_send == 2


@for_each_sample("files-1.tar.gz")
async def test_a_stored_folder_and_its_backup_open(sample):
    with tarfile.open(sample) as stored:
        stored.extractall(filter="data")
    await restore("backup", "new.db")
    for journal in ("van.db", "new.db"):
        async with van(journal) as node:
            await attach(node, "tank")
            assert await photos(node) == {b"pump", b"tank"}
            assert (await node.sync_status()).files_to_send == 2


async def test_backups_of_a_hub_share_files_and_notice_one_that_arrives_alone(tmp_path, monkeypatch):
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        early, late = await attach_at(hub, "pump"), await attach_at(hub, "tank")
    monkeypatch.setattr(saving, "RECENT_SECONDS", 0)
    monkeypatch.setattr(sys, "frozen", True, raising=False)  # these files need no interpreter
    async with Registry.open("hub") as registry:
        on_its_way = late.rename("late")
        await back_up_hub(registry, "backups")
        assert (await back_up_hub(registry, "backups")).unchanged == ["acme"]
        on_its_way.rename(late)
        assert (await back_up_hub(registry, "backups")).copied == ["acme"]
        damage(early)
        last = await back_up_hub(registry, "backups")
        with pytest.raises(CopyError, match=f"{early.name} is damaged"):
            await move_out(registry, "acme", "moving")
    assert next(last.folder.rglob(early.name)).stat().st_nlink == 4
    shutil.rmtree("hub")
    async with hub_in(tmp_path) as hub:
        await restore_hub(hub.registry, last.folder)
        assert await photos_at(hub) == {b"pump", b"tank"}


async def test_a_restore_without_keys_repairs_saved_files_and_keeps_later_ones(tmp_path):
    async with hub_in(tmp_path, keys=True) as hub:
        await admitted(hub, "acme")
        early = await attach_at(hub, "pump")
        backup = await back_up_hub(hub.registry, "backups", without_keys=True)
        later = await attach_at(hub, "tank")
        damage(early)
        await restore_space(hub.registry, backup.folder, "acme")
        assert await photos_at(hub) == {b"pump"}
        assert later.read_bytes() == b"tank"


async def test_a_space_moves_with_its_files(tmp_path):
    async with hub_in(tmp_path) as hub, hub_in(tmp_path / "other") as other:
        await admitted(hub, "acme")
        await attach_at(hub, "pump")
        await move_out(hub.registry, "acme", "moving")
        assert json.loads(Path("moving/hub-backup.json").read_text())["format"] == 2
        await move_in(other.registry, "moving")
        assert await photos_at(other) == {b"pump"}


async def test_files_are_listed_apart_and_leave_the_limit_to_records(tmp_path):
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        await attach_at(hub, "pump", 500_000)
        await hub.registry.set_limit("acme", 1_000_000)
        assert "(not full), files: 2,000,000 bytes" in await command("hub list --data hub")
        async with device(hub, "acme", "ana", secret) as ana:
            await add(ana, "milk", 2)


async def test_a_closed_space_frees_its_unused_files_on_request(tmp_path):
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        await hub.registry.free_files("acme")  # it has no folder yet
        used, unused = await attach_at(hub, "pump"), await attach_at(hub, "tank")
        async with hub.space("acme") as acme, jobs_of(acme.node) as jobs:
            await jobs.delete("tank")
    async with hub_in(tmp_path):
        assert "no space 'other'" in await command("hub free-files other --data hub", 1)
        await command("hub free-files acme --data hub")
        await until(lambda: not unused.exists())
    assert used.exists()


async def test_verify_and_the_backups_count_the_missing_files(tmp_path, monkeypatch):
    monkeypatch.setattr(saving, "RECENT_SECONDS", 0)
    monkeypatch.setattr(sys, "frozen", True, raising=False)  # these files need no interpreter
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        _, *lost = [await attach_at(hub, name) for name in ("pump", "tank", "pipe")]
    journal = next(Path("hub").rglob("journal.db"))
    assert "missing" not in await command(f"verify {journal}") + await command(f"backup {journal} whole")
    for file in lost:
        file.unlink()
    for line in (f"verify {journal}", f"backup {journal} saved", "verify saved/journal.db"):
        assert "1 file; 2 referenced files are missing" in await command(line)
    for _ in ("copied", "unchanged"):
        assert "space acme: 2 referenced files are missing" in await command("hub backup backups --data hub")
    assert {path.name for path in Path("whole").iterdir()} == {"backup.json", "journal.db", "journal.db-files"}


async def test_a_backup_of_a_running_node_counts_a_file_of_its_newest_record():
    async with van() as node, jobs_of(node) as jobs:
        await jobs.insert(Job(File(f"file-sha256-1-{'0' * 64}")))
        assert "1 referenced file is missing" in await command("backup van.db saved")


@pytest.mark.parametrize("code", [errno.EPERM, errno.ENOTSUP])
async def test_files_are_added_and_restored_where_modes_are_fixed(monkeypatch, code):
    def refuse(*_arguments, **_options):
        raise OSError(code, "the modes are fixed")

    for name in ("chmod", "fchmod"):
        monkeypatch.setattr(os, name, refuse, raising=False)
    async with van(files="share") as node:
        await attach(node, "pump")
    await back_up("van.db", "saved")
    await restore("saved", "new.db", files="other share")
    async with van("new.db", files="other share") as node:
        assert await photos(node) == {b"pump"}
