"""After a crash, a node catches up before it counts for a majority if, and only if, its journal may have gone back."""

import os
import shutil
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import psycopg
import pytest

from calliope.runtime import boots
from crdts import GCounter
from replication import Node
from replication import node as node_module
from replication.restarts.birth_times import birth_ns
from replication.transports.memory import MemoryNetwork
from tests.helpers import marks, postgres

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@asynccontextmanager
async def running(url, *, crashes=False, **options):
    """Yield a function that writes to a node and its peer. If the node `crashes`, it leaves no sign of its stop."""
    with pytest.MonkeyPatch.context() as patch:
        if crashes:
            patch.setattr(node_module, "note_stop", lambda _: anyio.lowlevel.checkpoint())
        async with (
            MemoryNetwork() as network,
            Node.open(url, replica_id="a", transport=network.transport("a", address="a"), **options),
            Node.open("memory://", replica_id="b", transport=network.transport("b", address="b"), peers=["a"]) as b,
        ):

            async def pay():
                await b.replicator.update("paid", GCounter, GCounter.increment, replicas=2, timeout=60)

            await pay()
            yield pay


async def must_catch_up(url, **options) -> bool:
    async with Node.open(url, replica_id="a", offline=True, **options) as node:
        return node._core.is_recovering


def overwrite(backup: Path, folder: Path) -> None:
    subprocess.run(["cp", "-a", f"{backup}/.", folder], check=True)


def replace_what_differs(backup: Path, folder: Path) -> None:
    """Do what `rsync -a` does to the journal's files. The empty files of the node are the same in both folders."""
    for file in backup.iterdir():
        if file.stat().st_size:
            os.replace(shutil.copy2(file, folder / "part"), folder / file.name)


def change_modes(_backup: Path, folder: Path) -> None:
    for file in folder.iterdir():
        file.chmod(0o660)


@pytest.mark.parametrize(
    ("action", "is_copy"), [(overwrite, True), (replace_what_differs, True), (change_modes, False)]
)
async def test_a_backup_of_the_crashed_run_is_told_from_a_new_mode(tmp_path, action, is_copy):
    if not birth_ns(tmp_path):
        pytest.skip("this file system has no birth times")
    (folder := tmp_path / "data").mkdir()
    async with running(folder / "j.db", crashes=True) as pay:
        await anyio.run_process(["cp", "-a", folder, tmp_path / "backup"])
        await pay()
    action(tmp_path / "backup", folder)
    assert await must_catch_up(folder / "j.db") == is_copy


@pytest.mark.parametrize("has_boot_ids", [True, False])
@pytest.mark.parametrize(
    ("durability", "crashes", "then", "may_have_lost"),
    [
        ("relaxed", True, "reboot", True),
        ("relaxed", True, "restart", False),
        ("relaxed", True, "new container", None),  # only a boot id shows that the machine has kept running
        ("relaxed", False, "reboot", False),
        ("full", True, "reboot", False),
    ],
)
async def test_only_a_relaxed_node_that_ran_into_a_reboot_catches_up(
    tmp_path, monkeypatch, has_boot_ids, durability, crashes, then, may_have_lost
):
    monkeypatch.setattr(boots, "_BOOT_ID", boot := tmp_path / "boot")
    if has_boot_ids:
        boot.write_text("first\n")
    async with running(tmp_path / "j.db", crashes=crashes, durability=durability):
        pass
    if then != "restart":
        marks.reboot()
    if then == "reboot" and has_boot_ids:
        boot.write_text("second\n")
    expected = not has_boot_ids if may_have_lost is None else may_have_lost
    # The durability of the last run decides, and a further restart does not end the catching up.
    assert [await must_catch_up(tmp_path / "j.db") for _ in range(2)] == [expected] * 2


@pytest.mark.parametrize("server_crashes", [True, False])
async def test_a_relaxed_node_catches_up_after_a_crash_of_postgresql_but_not_after_its_restart(server_crashes):
    with postgres.own_server() as server:
        async with running(server.url, crashes=True, durability="relaxed"):
            pass
        async with await psycopg.AsyncConnection.connect(server.url) as connection:
            await connection.execute("CHECKPOINT")  # otherwise the crash could take the whole short run
        if server_crashes:
            server.kill()
        else:
            server._run("pg_ctl", "stop", "--mode=fast")
        server.start()
        assert await must_catch_up(server.url, durability="relaxed") == server_crashes
