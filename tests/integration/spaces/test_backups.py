"""Backups, restores and moves of spaces."""

import shutil
import sqlite3
import subprocess
import sys
import tarfile
from contextlib import closing

import anyio
import pytest

from replication.spaces import (
    Registry,
    SpaceError,
    SpaceUnavailableError,
    back_up_hub,
    move_in,
    move_out,
    restore_hub,
    restore_space,
)
from replication.spaces.backups import saving
from tests.helpers.samples import for_each_sample
from tests.integration.spaces.customers import add_guests, addresses, write
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in, items, items_at, told

pytestmark = pytest.mark.anyio


async def filled(hub, *spaces: str) -> None:
    for space in spaces:
        await admitted(hub, space)
        await write(hub, space, "old")


@pytest.mark.parametrize(("name", "value"), [("frozen", True), ("executable", shutil.which("true"))])
async def test_without_an_interpreter_no_space_is_saved_without_its_files(tmp_path, monkeypatch, name, value):
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        (await write(hub, "acme", "old") / "photo.jpg").write_text("a photo")
        monkeypatch.setattr(sys, name, value, raising=False)
        with pytest.raises(SpaceError, match="acme: a frozen program cannot copy"):
            await back_up_hub(hub.registry, tmp_path / "backups")
        with pytest.raises(SpaceError, match="a frozen program cannot copy"):
            await move_out(hub.registry, "acme", tmp_path / "moved")
        await write(hub, "acme", "still served")


async def test_a_backup_shares_unchanged_spaces_unless_their_copy_is_damaged(tmp_path, monkeypatch):
    async with hub_in(tmp_path) as hub:
        await filled(hub, "acme", "beta", "rot", "zeta")
        await admitted(hub, "unused")
    async with hub_in(tmp_path) as hub:
        monkeypatch.setattr(saving, "RECENT_SECONDS", 0)
        folders = {space.name: space.journal.parent for space in await hub.registry.spaces()}
        first = await back_up_hub(hub.registry, tmp_path / "backups")
        await write(hub, "acme", "new")
        (folders["beta"] / "to-mark").write_text("new")
        (first.folder / "spaces" / folders["rot"].name / "journal.db").write_text("damaged")
        with pytest.raises(SpaceError, match="does not match its checksum"):
            await restore_space(hub.registry, first.folder, "rot")
        second = await back_up_hub(hub.registry, tmp_path / "backups")
    assert (second.copied, second.unchanged) == (["acme", "beta", "rot"], ["unused", "zeta"])
    assert not second.folder.stat().st_mode & 0o077
    shutil.rmtree(first.folder)
    shutil.rmtree(tmp_path / "hub")
    async with hub_in(tmp_path) as hub:
        names = await restore_hub(hub.registry, second.folder)
        assert [await items_at(hub, name) for name in names] == [{"old", "new"}, {"old"}, {"old"}, set(), {"old"}]
        assert (folders["beta"] / "to-mark").read_text() == "new"


async def test_a_space_is_restored_while_another_is_served_and_revocations_stay(tmp_path, caplog):
    async with hub_in(tmp_path, marks=tmp_path / "marks") as hub:
        ana, lost = await admitted(hub, "acme", "ana", "lost")
        await admitted(hub, "zeta")
        async with device(hub, "acme", "ana", ana) as node, hub.space("zeta") as zeta:
            note = await write(hub, "acme", "old") / "note"
            note.write_text("old")
            backup = await back_up_hub(hub.registry, tmp_path / "backups")
            note.write_text("new")
            await write(hub, "acme", "of the hub")
            await items(node, 2)
            async with device(hub, "acme", "lost", lost) as other:
                await items(other, 2)
                await add(other, "of the lost one", 3)
                await hub.registry.revoke("acme", "lost")
            inode = note.parent.stat().st_ino
            kept = await restore_space(hub.registry, backup.folder, "acme")
            assert note.parent.stat().st_ino == inode  # erasures would otherwise wait for the replaced views
            await add(zeta.node, "still open")
            await add(node, "after", 2)
            assert await items_at(hub, "acme") == {"old", "of the hub", "of the lost one", "after"}
        assert (note.read_text(), (kept / "space" / "note").read_text()) == ("old", "new")
        async with device(hub, "acme", "lost", lost):
            await told(caplog, "this device was revoked")
        await hub.registry.delete_space("acme")
        assert not kept.exists()
        with pytest.raises(SpaceError, match="was deleted"):
            await restore_space(hub.registry, backup.folder, "acme")
        assert await restore_hub(hub.registry, backup.folder) == ["zeta"]


async def test_keys_and_views_are_saved_apart_and_a_restore_brings_no_person_back(tmp_path):
    backups, keys = tmp_path / "backups", tmp_path / "keys"
    async with hub_in(tmp_path, keys=True) as hub:
        await admitted(hub, "acme")
        await add_guests(hub)
        with pytest.raises(SpaceError, match="--without-keys"):
            await back_up_hub(hub.registry, backups)
        first = (await back_up_hub(hub.registry, backups, keys=keys)).folder
        assert not {"keys.db", "view.txt"} & {file.name for file in backups.rglob("*")}
        async with hub.space("acme") as acme:
            await acme.node.journal.forget("7")
        await restore_space(hub.registry, first, "acme", keys=keys)
        assert await addresses(hub) == [None, "Side Street"]
        await back_up_hub(hub.registry, backups, keys=keys)
    async with hub_in(tmp_path / "new", keys=True) as hub:
        with pytest.raises(SpaceError, match="--keys"):
            await restore_hub(hub.registry, first)
        await restore_hub(hub.registry, first, keys=keys)
        assert await addresses(hub) == [None, "Side Street"]


async def test_an_open_view_is_saved_with_its_log_and_keeps_its_locks(tmp_path):
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        file = await write(hub, "acme", "old") / "view.db"
        with closing(sqlite3.connect(file, isolation_level=None)) as view:
            view.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t AS SELECT 1; BEGIN; INSERT INTO t VALUES (2)")
            backup = await back_up_hub(hub.registry, tmp_path / "backups")
            program = "import sqlite3, sys; sqlite3.connect(sys.argv[1], timeout=0).execute('BEGIN IMMEDIATE')"
            assert b"locked" in (await anyio.run_process([sys.executable, "-c", program, file], check=False)).stderr
    [saved] = backup.folder.rglob("view.db*")
    with closing(sqlite3.connect(saved)) as view:
        assert view.execute("SELECT * FROM t").fetchall() == [(1,)]


async def test_a_damaged_space_is_named_and_keeps_no_other_from_its_backup(tmp_path):
    async with hub_in(tmp_path) as hub:
        await filled(hub, "acme", "zeta")
        good = await back_up_hub(hub.registry, tmp_path / "good")
    async with Registry.open(tmp_path / "hub") as registry:
        (await registry.spaces())[0].journal.write_text("damaged")
        with pytest.raises(SpaceError, match=r"all spaces but these.*\nacme: "):
            await back_up_hub(registry, tmp_path / "backups")
    async with hub_in(tmp_path / "new") as hub:
        with pytest.raises(SpaceError, match="1 of 2 spaces are restored"):
            await restore_hub(hub.registry, *(tmp_path / "backups").iterdir())
        with pytest.raises(SpaceUnavailableError, match="is being restored"):
            await items_at(hub, "acme")
        await restore_space(hub.registry, good.folder, "acme")
        assert await items_at(hub, "acme") == await items_at(hub, "zeta") == {"old"}


async def test_a_space_moves_there_and_back_with_all_that_it_has(tmp_path, caplog):
    there, back, journal = tmp_path / "there", tmp_path / "back", tmp_path / "ana.db"
    async with hub_in(tmp_path / "1", keys=True) as one, hub_in(tmp_path / "2", keys=True) as two:
        secret, _ = await admitted(one, "acme", "ana", "lost")
        await one.registry.revoke("acme", "lost")
        await one.registry.set_limit("acme", 10**8)
        token = await one.registry.new_token("acme")
        await add_guests(one)
        async with device(one, "acme", "ana", secret, journal) as node:
            await add(node, "before", 2)
            await move_out(one.registry, "acme", there)
            await add(node, "meanwhile")
            await told(caplog, "has moved to another hub")
        with pytest.raises(SpaceError, match="has moved"):
            await one.registry.revoke("acme", "ana")
        caplog.clear()
        assert await move_in(two.registry, there) == "acme"
        async with device(two, "acme", "ana", secret, journal) as node, two.space("acme") as acme:
            await add(node, "after", 2)
            assert (acme.folder / "view.txt").exists()
            await acme.node.journal.forget("7")
        assert "restore" not in caplog.text
        assert await two.registry.devices("acme") == await one.registry.devices("acme")
        with pytest.raises(SpaceError, match="on this hub already"):
            await move_in(two.registry, there)
        await move_out(two.registry, "acme", back)
        with pytest.raises(SpaceError, match="has moved again"):
            await move_in(two.registry, there)
        await one.registry.delete_space("acme")
        await move_in(one.registry, back)
        assert await items_at(one, "acme") == {"before", "meanwhile", "after"}
        assert await addresses(one) == [None, "Side Street"]
        row = await one.registry.tables.space("acme")
        assert (row.tokens, row.bytes_max) == ([token], 10**8)


async def test_a_hub_without_keys_warns_of_a_space_that_brings_some(tmp_path, caplog):
    async with hub_in(tmp_path / "1", keys=True) as one, hub_in(tmp_path / "2") as two:
        await filled(one, "acme")
        await move_out(one.registry, "acme", tmp_path / "move")
        await move_in(two.registry, tmp_path / "move")
        assert await items_at(two, "acme") == {"old"}
    assert "erasures do not reach the keys" in caplog.text


async def test_a_move_that_fails_leaves_the_space_served(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError("the disk is full")

    monkeypatch.setattr(saving, "write_json", fail)
    async with hub_in(tmp_path) as hub:
        await filled(hub, "acme")
        with pytest.raises(OSError, match="full"):
            await move_out(hub.registry, "acme", tmp_path / "move")
        assert await items_at(hub, "acme") == {"old"}
    assert not list(tmp_path.glob("move*"))


KILLED = """
import itertools, os, sys
from replication.commands.application import application
renames = itertools.count(1)
is_due = lambda event, values: event == "os.rename" and ".pyc" not in values[0] and next(renames) == int(sys.argv[1])
sys.addaudithook(lambda *call: is_due(*call) and os._exit(9))
application.main(sys.argv[2:])
"""


@pytest.mark.soak
async def test_a_command_that_is_killed_before_any_rename_can_be_repeated(tmp_path):
    async def repeat(*arguments) -> None:
        for number in range(1, 30):
            command = [sys.executable, "-c", KILLED, str(number), "hub", *arguments, "--data", tmp_path / "hub"]
            with anyio.fail_after(PATIENCE):
                ended = await anyio.run_process(command, check=False, stderr=subprocess.STDOUT)
            if ended.returncode != 9:
                break
            if (await hub.registry.spaces())[0].state == "served":
                assert await items_at(hub, "acme") == {"old"}
        assert (ended.returncode, number > 1) == (0, True), ended.stdout

    async with hub_in(tmp_path, keys=True) as hub:
        await filled(hub, "acme")
        await add_guests(hub)
        await repeat("backup", tmp_path / "backups", "--keys", tmp_path / "keys")
        await repeat("restore", *tmp_path.glob("backups/*Z"), "acme", "--keys", tmp_path / "keys")
        await repeat("move-out", "acme", tmp_path / "move")
        await repeat("move-in", tmp_path / "move")
        assert await addresses(hub) == ["Main Street", "Side Street"]


@for_each_sample("hub-backup-1.tar.gz")
async def test_a_stored_backup_move_and_registry_of_format_1_open(sample, tmp_path):
    with tarfile.open(sample) as archive:
        archive.extractall(tmp_path, filter="data")
    async with hub_in(tmp_path, keys=True) as old, hub_in(tmp_path / "new", keys=True) as new:
        assert [(space.state, space.bytes_max) for space in await old.registry.spaces()] == [("moved", 10**8)]
        await move_in(old.registry, tmp_path / "move")
        await restore_hub(new.registry, *(tmp_path / "backups").iterdir(), keys=tmp_path / "keys")
        for hub in (old, new):
            assert await addresses(hub) == ["Main Street", "Side Street"]
            assert (await hub.registry.devices("acme"))[0].last_seen
