"""The journal of a worker deletes replicated events through its `SharedNode`, also without `await`."""

from datetime import timedelta

import anyio
import pytest

from calliope import Journal
from calliope.domain import Retention, RetentionRule
from calliope.errors import StreamKindError
from calliope.retention import Removed
from calliope.synchronous import SyncJournal
from replication import Node, Settings
from replication.asgi import SharedNode
from tests.unit.replication.deleting.sites import Noted

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

DELETING = Settings(allow_deletions=True)


async def write(journal: Journal, *stream_ids: str) -> None:
    for stream_id in stream_ids:
        await journal.replicated_event_stream(stream_id, Noted, follows="journal").persist(Noted("hello"))


async def test_a_worker_deletes_by_a_call_by_a_rule_and_from_a_thread(tmp_path):
    def delete_in_thread() -> bool:
        with SyncJournal.open(path) as journal:
            return journal.delete_stream("thread", replicated=True)

    path, rule = tmp_path / "shop.db", {"prefix": "rule", "whole_streams": True, "replicated": True}
    async with Node.open("memory://", replica_id="peer", listen="127.0.0.1:0", settings=DELETING) as peer:
        shared = SharedNode(path, replica_id="shop", peers=[peer.address], settings=DELETING)
        async with shared.running(), Journal.open(path) as journal:
            await write(journal, "rule", "thread", "kept")
            await shared.sync(60)
            await write(journal, "call")
            assert await journal.delete_stream("call", replicated=True)
            assert await anyio.to_thread.run_sync(delete_in_thread)
            retention = Retention(journal, RetentionRule("delete", older_than=timedelta(microseconds=1), **rule))
            assert await retention.apply() == Removed(1, 1)
            await shared.wait_until_held("all", 60)
            assert await shared.pending_deletions() == {}
        await peer.pending_deletions()  # waits for the removal of the rows
        assert [each.stream_id async for each in peer.journal.streams() if each.kind == "replicated"] == ["kept"]


async def test_a_shared_node_without_the_setting_refuses(tmp_path):
    async with SharedNode(path := tmp_path / "shop.db", replica_id="shop").running(), Journal.open(path) as journal:
        await write(journal, "chat")
        with pytest.raises(StreamKindError, match="allow_deletions"):
            await journal.delete_stream("chat", replicated=True)
