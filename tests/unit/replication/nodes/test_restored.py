"""A replica that was restored from a backup starts a new log, however old the backup is. Others keep their log."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from crdts import PNCounter
from replication import Node
from replication.restarts import sent_mark
from replication.transports.memory import MemoryNetwork

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> str:
    """Return one event loop; other tests run nodes on the other one."""
    return "asyncio"


async def walk(watch: Path, steps: int) -> str:
    """Count steps on a replica without peers; return the log that it wrote."""
    async with Node.open(watch, replica_id="watch") as node:
        return await walk_on(node, steps)


async def walk_on(node: Node, steps: int) -> str:
    await node.replicator.update("steps", PNCounter, lambda counter: counter.increment(steps))
    return node.journal.store.log_id


async def steps_after_meeting(watch: Path, home: Path) -> list[int]:
    """Return the values at both replicas after each holds everything of the other."""
    async with MemoryNetwork() as network:
        transports = [network.transport(name, address=name) for name in ("home", "watch")]
        async with (
            Node.open(home, replica_id="home", transport=transports[0]) as there,
            Node.open(watch, replica_id="watch", transport=transports[1], peers=["home"]) as here,
        ):
            return [(await node.replicator.get("steps", PNCounter, replicas=2)).value for node in (there, here)]


def copied(folder: Path, source: str, target: str, *ends: str) -> None:
    for end in ("", "-mark", *ends):
        shutil.copy(folder / f"{source}.db{end}", folder / f"{target}.db{end}")


async def test_a_replica_without_peers_keeps_its_log_over_restarts(tmp_path):
    assert len({await walk(tmp_path / "watch.db", 1) for _ in range(5)}) == 1


async def test_a_replica_that_has_met_another_one_keeps_its_log_over_offline_restarts(tmp_path):
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    await walk(watch, 1)
    await steps_after_meeting(watch, home)
    assert len({await walk(watch, 1) for _ in range(5)}) == 1
    assert await steps_after_meeting(watch, home) == [6, 6]


async def test_without_shared_memory_each_offline_restart_begins_a_log(tmp_path, monkeypatch):
    monkeypatch.setattr(sent_mark, "MEMORY", tmp_path / "missing")
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    await walk(watch, 1)
    await steps_after_meeting(watch, home)
    assert len({await walk(watch, 1) for _ in range(5)}) == 5
    assert await steps_after_meeting(watch, home) == [6, 6]


@pytest.mark.parametrize("ends", [(), ("-node",)], ids=["journal", "all-files"])
async def test_a_backup_from_after_the_first_contact_loses_no_write(tmp_path, ends):
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    await walk(watch, 1)
    await steps_after_meeting(watch, home)
    await walk(watch, 10)
    copied(tmp_path, "watch", "backup", *ends)
    await walk(watch, 100)
    assert await steps_after_meeting(watch, home) == [111, 111]
    copied(tmp_path, "backup", "watch", *ends)
    await walk(watch, 1000)
    assert await steps_after_meeting(watch, home) == [1111, 1111]


@pytest.mark.parametrize("ends", [(), ("-node",)], ids=["journal", "all-files"])
async def test_a_backup_from_before_the_first_contact_loses_no_write(tmp_path, ends):
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    await walk(watch, 1)
    copied(tmp_path, "watch", "backup", *ends)
    await walk(watch, 10)
    assert await steps_after_meeting(watch, home) == [11, 11]
    copied(tmp_path, "backup", "watch", *ends)
    await walk(watch, 100)
    assert await steps_after_meeting(watch, home) == [111, 111]


async def test_two_copies_of_a_journal_under_one_name_both_count(tmp_path):
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    await walk(watch, 1)
    copied(tmp_path, "watch", "clone", "-node")
    await walk(watch, 10)
    await walk(tmp_path / "clone.db", 100)
    await steps_after_meeting(watch, home)
    assert await steps_after_meeting(tmp_path / "clone.db", home) == [111, 111]


async def test_a_backup_of_an_open_journal_from_before_a_peer_was_added_loses_no_write(tmp_path):
    watch, home, backup = tmp_path / "watch.db", tmp_path / "home.db", tmp_path / "backup.db"
    async with (
        Node.open(home, replica_id="home", listen="127.0.0.1:0") as there,
        Node.open(watch, replica_id="watch") as node,
    ):
        await walk_on(node, 1)
        with closing(sqlite3.connect(watch)) as connection:
            connection.execute(f"VACUUM INTO '{backup}'")
        await walk_on(node, 10)
        node.add_peer(there.address)
        await node.wait_until_held(2, timeout=60)
    (tmp_path / "watch.db-mark").unlink()
    shutil.copy(backup, watch)
    await walk(watch, 100)
    assert await steps_after_meeting(watch, home) == [111, 111]
