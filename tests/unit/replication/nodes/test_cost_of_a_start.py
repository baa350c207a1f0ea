"""A start of a node syncs only what changes. A hub pays this for each space that it opens."""

import pytest

from calliope.stores.lanes import read_lane
from calliope.stores.sqlite import SqliteStore
from calliope.stores.sqlite.files.syncing import SyncedFile
from calliope.stores.sqlite.readers import SqliteReaders
from crdts import GCounter
from replication import Node
from replication.engine.staging import StagingArea
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


def counted(monkeypatch, owner, name):
    calls, original = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: calls.append(name) or original(*arguments))
    return calls


@pytest.mark.slow
async def test_a_second_start_makes_three_commits_and_one_reader(tmp_path, monkeypatch):
    monkeypatch.setattr(read_lane, "PATIENCE_SECONDS", 600.0)
    async with Node.open(tmp_path / "node.db", replica_id="berlin") as node:
        await node.replicator.update("visits", GCounter, lambda visits: visits.increment())
        await node.replicator.checkpoint()
        await node._engine.save_checksums()
    syncs, readers = counted(monkeypatch, SyncedFile, "xSync"), counted(monkeypatch, SqliteReaders, "_new_reader")
    cleared = []

    async def clear(self, clear=StagingArea.clear):
        await clear(self)
        cleared.append(len(syncs))

    monkeypatch.setattr(StagingArea, "clear", clear)
    async with Node.open(tmp_path / "node.db", replica_id="berlin") as node:
        await until(lambda: cleared)  # the last step of a start
        assert cleared == [4]  # the header of the write-ahead log, the time of the lock file twice, the incarnation
        assert (await node.replicator.get("visits", GCounter)).value == 1
        assert len(readers) == 1


async def test_a_log_that_another_process_has_replaced_is_stored_again(tmp_path):
    """The journal opens before its node has the lock, so the log that it knows can be outdated."""
    ours = await SqliteStore.open(tmp_path / "node.db")
    theirs = await SqliteStore.open(tmp_path / "node.db")
    try:
        await ours.use_log("berlin~1")
        await theirs.use_log("berlin~2")
        await ours.use_log("berlin~1")
        await theirs.remember("any", b"commit")
        assert theirs.log_id == "berlin~1"
    finally:
        await ours.aclose()
        await theirs.aclose()
