"""A restored journal never takes the events that it has lost, and that a newer archive has, for its own."""

import json
from pathlib import Path

import msgspec
import pytest

from calliope import ArchiveError, EventsRemovedError, Journal, UntypedEvent
from calliope.copying import back_up, restore
from calliope.retention.ledger import Ledger
from tests.unit.retention.journals import read, write

pytestmark = pytest.mark.anyio

SAMPLE = Path(__file__).parents[2] / "data" / "stored" / "step-times-1.json"


@pytest.fixture
async def restored(tmp_path, monkeypatch):
    """Leave the restored "j.db" and "old.db", and "newer.db", which has lost events of the stream a."""
    monkeypatch.chdir(tmp_path)
    async with Journal.open("lost.db", archive="newer.db") as journal:
        await write(journal, "aaa")
        await journal.archive(prefix="a")
        await back_up("lost.db", "monday", archive="newer.db")
        await write(journal, "aa", "Lost")
        await journal.archive(prefix="a")
    await restore("monday", "j.db", archive="old.db")


@pytest.mark.slow
@pytest.mark.parametrize("target", ["old.db", "new.db", None])
async def test_a_stream_does_not_continue_with_lost_events(restored, target):
    async with Journal.open("j.db", archive=target) as journal:
        await write(journal, "aa")
        await (journal.archive if target else journal.delete_events)(prefix="a")
    with pytest.raises(ArchiveError if target == "old.db" else EventsRemovedError):
        async with Journal.open("j.db", archive="newer.db") as journal:
            await journal.event_stream("a", UntypedEvent).query().run_collect()


@pytest.mark.slow
async def test_other_streams_do_not_join_the_lost_events(restored):
    async with Journal.open("j.db", archive="newer.db") as journal:
        await write(journal, "bbb")
        events = await read(journal)
        with pytest.raises(ArchiveError, match="newer events of stream 'a'"):
            await journal.archive(prefix="b")
        assert await read(journal) == events
    async with Journal.open("j.db", archive="old.db") as journal:
        assert (await journal.archive(prefix="b")).events == 2
        assert await read(journal) == events


def test_the_stored_time_of_a_step_is_read():
    ledger = msgspec.msgpack.decode(bytes.fromhex(json.loads(SAMPLE.read_text())["ledger"]), type=Ledger)
    assert ledger.step_times == {"d2707cd0084c8c11": (2, 1_798_363_800_000_000)}
