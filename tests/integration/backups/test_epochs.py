"""A disk image leaves no trace, and a peer brings the last event of a reader back to its old position."""

import json
import shutil
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from calliope import ConditionFailedError, Journal, Query, StaleBookmarkError
from calliope.domain import DerivedStream, InMemory
from calliope.events.bookmark import Bookmark
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from calliope.streams import epochs
from calliope.streams.epochs import begin_epoch, load_epochs
from calliope.web.feed_ids import REPLACED, id_at, why_stale
from replication import Node
from tests.integration.backups.restores import items_in, shared
from tests.integration.backups.shop import Bought, buy

pytestmark = pytest.mark.anyio


@pytest.fixture
async def run(tmp_path):
    """Open the journal "before" or "after" a restore. Each has its own first event, and then the same one of a peer."""
    (tmp_path / "before").mkdir()
    async with Journal.open(tmp_path / "before" / "oslo.db"):
        pass
    shutil.copytree(tmp_path / "before", tmp_path / "after")

    @asynccontextmanager
    async def opened(name):
        async with Journal.open(tmp_path / name / "oslo.db") as journal:
            if not await journal.head():
                await buy(journal, name)
        async with Node.open(tmp_path / name / "oslo.db", replica_id="oslo", peers=[rome.address], local=[""]) as oslo:
            with anyio.fail_after(60):
                await oslo.journal.live_records(event_type=Bought).take(1 + await rome.journal.head()).run_drain()
            yield oslo.journal

    async with Node.open("memory://", replica_id="rome", listen="127.0.0.1:0") as rome:
        opened.peer = rome.journal.replicated_event_stream("shared", Bought, replica_id="rome", follows="observed")
        await opened.peer.persist(Bought("tea"))
        yield opened


async def test_a_view_is_rebuilt_once(run, caplog):
    view = InMemory[list[str]](list)
    for name in ("before", "before", "after", "after"):
        async with run(name) as journal:
            assert await items_in(view, journal) == [name, "tea"]
    assert caplog.text.count("it is rebuilt") == 1


@pytest.mark.parametrize(
    ("events_of", "number"),
    [(lambda journal: journal, 2), (shared, 1), (lambda journal: DerivedStream(journal, "all", types=[Bought]), 2)],
    ids=["journal", "stream", "derived"],
)
async def test_a_feed_continues_after_a_restart_but_not_after_a_restore(run, events_of, number):
    async with run("before") as journal:
        seen = await id_at(events_of(journal), number)
    await run.peer.persist(Bought("jam"))
    for name, reason in (("before", ""), ("after", REPLACED)):
        async with run(name) as journal:
            assert (await id_at(events_of(journal), number)).checksum == seen.checksum
            assert await why_stale(events_of(journal), seen) == reason
            assert await why_stale(events_of(journal), seen._replace(checksum=None)) == reason


async def test_a_query_continues_after_a_restart_but_not_after_a_restore(run):
    async with run("before") as journal:
        bookmark = await journal.bookmark(await shared(journal).records().run_first())
    async with run("before") as journal:
        assert await journal.records(bookmark).run_collect() == []
    async with run("after") as journal:
        with pytest.raises(StaleBookmarkError):
            await journal.records(bookmark).run_collect()


async def test_a_condition_fails(run):
    async with run("before") as journal:
        seen = await journal.read(Query(types=[Bought]))
    async with run("after") as journal:
        with pytest.raises(ConditionFailedError):
            await journal.event_stream("order-jam", Bought).persist(Bought("jam"), unless=seen.changed)
    async with run("before") as journal:
        await journal.event_stream("order-jam", Bought).persist(Bought("jam"), unless=seen.changed)


async def test_other_writers_cause_no_alarm_while_an_epoch_begins(monkeypatch):
    seen, save = [], epochs._save

    async def write_and_read():
        await shared(journal).persist(Bought("tea"))
        seen.append(await id_at(journal, await journal.head()))

    async def between_writes(*arguments):
        await write_and_read()
        await save(*arguments)
        await write_and_read()

    monkeypatch.setattr(epochs, "_save", between_writes)
    async with Journal.open("memory://") as journal:
        await begin_epoch(journal.store)
        await begin_epoch(journal.store)
        assert [await why_stale(journal, each) for each in seen] == [""] * 8


async def test_a_reader_from_before_the_kept_epochs_continues(monkeypatch, caplog):
    monkeypatch.setattr(epochs, "EPOCHS_MAX", 4)
    async with Journal.open("memory://") as journal:
        seen = []
        for position in range(1, 10):
            await begin_epoch(journal.store)
            await shared(journal).persist(Bought("tea"))
            seen.append(await id_at(journal, position))
        assert len((await load_epochs(journal.store)).starts) <= 4
        for bookmark in (seen[-2], await id_at(journal, 1), seen[0]):
            assert await why_stale(journal, bookmark) == ""
    assert not caplog.messages


async def test_an_id_of_0_3_0_is_valid_inside_an_epoch(caplog):
    async with Journal.open("memory://") as journal:
        for position in (1, 2):
            await shared(journal).persist(Bought("tea"))
            await begin_epoch(journal.store)
            assert await why_stale(journal, Bookmark(position, (await id_at(journal, position)).checksum)) == ""
    assert not caplog.messages


async def test_the_stored_sample_is_read():
    sample = json.loads((Path(__file__).parents[2] / "data/stored/epochs-1.json").read_text())
    async with Journal.open("memory://", clock=lambda: 1) as journal:
        await shared(journal).persist(Bought("tea"))
        assert await why_stale(journal, Bookmark.parse(sample["feed id"])) == REPLACED
        note = StoredSnapshot("calliope:epochs", 0, StoredType("calliope.epochs", 1), 0, bytes.fromhex(sample["note"]))
        await journal.store.save_snapshot(note)
        await begin_epoch(journal.store)
        assert await why_stale(journal, Bookmark.parse(sample["feed id"])) == ""


async def test_a_refused_reader_gets_a_valid_id_although_its_process_has_seen_no_restore():
    async with Journal.open("memory://") as journal:
        await shared(journal).persist(Bought("tea"))
        seen = await id_at(journal, 1)
        await epochs._save(journal.store, ((0, epochs.FIRST), (0, 77)))
        assert await why_stale(journal, seen) == REPLACED
        assert await why_stale(journal, await id_at(journal, 1)) == ""


async def test_the_first_upgrade_of_a_node_causes_no_warning(run, tmp_path, caplog):
    async with Journal.open(tmp_path / "before" / "oslo.db") as journal:
        await journal.store.remember("incarnation", b"7")
    async with run("before") as journal:
        assert await why_stale(journal, await id_at(journal, 2)) == ""
        assert (await journal.store.remembered())["incarnation"].startswith(b"+")
    assert not caplog.messages
