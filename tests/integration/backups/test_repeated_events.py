"""A restored journal can get a reader's last event again, at its old position and after other events."""

import shutil

import anyio
import pytest

from calliope import Journal
from calliope.copying import back_up, restore
from calliope.domain import InMemory
from calliope.web.feed_ids import id_at, why_stale
from replication import Node
from tests.integration.backups.shop import Bought, buy
from tests.integration.backups.test_restored_views import items_in

pytestmark = pytest.mark.anyio


def shared(journal):
    return journal.replicated_event_stream("shared", Bought, replica_id="oslo", follows="journal")


@pytest.mark.parametrize("kind", ["plain", "replicated", "deleted"])
async def test_a_view_is_rebuilt_once_although_its_last_event_came_again(tmp_path, caplog, kind):
    view = InMemory[list[str]](list)
    async with Journal.open(tmp_path / "lost.db"):
        await back_up(tmp_path / "lost.db", tmp_path / "backup")
    await restore(tmp_path / "backup", tmp_path / "milk.db")
    for item in ("lost", "milk"):
        async with Journal.open(tmp_path / f"{item}.db", clock=lambda: 1) as journal:
            await buy(journal, item)
            await (shared(journal).persist(Bought("tea")) if kind == "replicated" else buy(journal, "tea"))
            if (kind, item) == ("deleted", "milk"):
                await journal.delete_stream("order-tea")
            for _ in range(2):
                assert (await items_in(view, journal))[0] == item
    assert ["it is rebuilt" in each for each in caplog.messages] == [True]


@pytest.mark.parametrize("is_of_stream", [False, True])
async def test_a_feed_warns_only_of_an_older_event_that_arrived_after_the_restore(tmp_path, caplog, is_of_stream):
    async with Journal.open(tmp_path / "old.db") as journal:
        await shared(journal).persist(Bought("kept"))
        await back_up(tmp_path / "old.db", tmp_path / "backup")
    await restore(tmp_path / "backup", tmp_path / "new.db")
    async with Journal.open(tmp_path / "new.db") as journal:
        await shared(journal).persist(Bought("new"))
    async with Journal.open(tmp_path / "new.db", clock=lambda: 1) as journal:
        await shared(journal).persist(Bought("older"))
        events = shared(journal) if is_of_stream else journal
        for number in (1, 2, 3):
            assert not await why_stale(events, await id_at(events, number))
            assert ("may have received again" in caplog.text) == (number == 3)


async def test_a_node_on_a_plain_copy_warns_at_its_first_start(tmp_path, caplog):
    (tmp_path / "old").mkdir()
    for folder, count in [("old", 0), ("old", 0), ("new", 1), ("new", 1)]:
        if not (tmp_path / folder).exists():
            shutil.copytree(tmp_path / "old", tmp_path / folder)
            await anyio.sleep(0.02)  # the clock of files is coarse
        async with Node.open(tmp_path / folder / "node.db", replica_id="oslo") as node:
            await buy(node.journal, "tea")
        assert caplog.text.count("may be a copy") == count
