"""An aggregate whose stream was archived as a whole does not begin again."""

import tarfile
from pathlib import Path

import pytest

from calliope import AggregateClosedError, EventsRemovedError, Journal, UntypedEvent
from calliope.copying import copy_journal
from calliope.domain import Decider, Repository

pytestmark = pytest.mark.anyio


def counters(journal):
    decider = Decider(initial=0, decide=lambda _, state: [UntypedEvent("Counted", state)], evolve=lambda n, _: n + 1)
    return Repository(journal, decider, UntypedEvent)


async def check_closed(repository, stream_id):
    for call in (repository.execute(stream_id, "count"), repository.load(stream_id), repository.execute(stream_id, "")):
        with pytest.raises(AggregateClosedError, match=f"stream '{stream_id}' is closed"):
            await call


@pytest.mark.slow
async def test_an_archived_aggregate_is_closed_for_every_repository_until_it_is_reopened(whole, bare):
    early, running = counters(whole), counters(bare)
    await early.load("a")
    await running.execute("a", "count")
    await whole.archive(prefix="a", whole_streams=True)
    for repository in (early, running, counters(whole), counters(bare)):
        await check_closed(repository, "a")
    assert (await running.execute("ab", "count")).version == 1
    await bare.reopen_stream("a")
    await whole.archive(prefix="z", whole_streams=True)
    assert (await early.execute("a", "count")).version == 1
    await whole.archive(prefix="a", whole_streams=True)
    await check_closed(early, "a")


async def test_a_deleted_stream_is_closed_on_request_also_in_a_renumbered_copy(bare):
    for stream_id, close in (("a", True), ("b", False)):
        await counters(bare).execute(stream_id, "count")
        assert await bare.delete_stream(stream_id, close=close)
    async with Journal.open("memory://") as copy:
        await copy_journal(bare, copy, renumber=True)
        for journal in (bare, copy):
            await check_closed(counters(journal), "a")
            assert (await counters(journal).execute("b", "count")).version == 1


async def test_streams_that_an_earlier_release_archived_are_closed_too(tmp_path):
    with tarfile.open(Path(__file__).parents[2] / "data/stored/archive-1.tar.gz") as sample:
        sample.extractall(tmp_path, filter="data")
    async with Journal.open(tmp_path / "j.db", archive=tmp_path / "old.db") as journal:
        await check_closed(counters(journal), "b")
    async with Journal.open(tmp_path / "j.db") as journal:
        await journal.archive(tmp_path / "old.db", prefix="z")
        await check_closed(counters(journal), "b")
        assert (await counters(journal).execute("d", "count")).version == 1


async def test_queries_of_closed_streams_raise_and_other_readers_warn_once(whole, bare, monkeypatch, caplog):
    for stream_id in ("a1", "a2", "b"):
        await counters(whole).execute(stream_id, "count")
    assert await bare.event_stream("new", UntypedEvent).query().run_collect() == []
    await whole.archive(prefix="a", whole_streams=True)
    await check_closed(counters(bare), "a1")
    monkeypatch.setattr(whole.reader.archive, "store", None)  # as if it were away
    assert await whole.event_stream("b", UntypedEvent).query(after=1).run_collect() == []
    assert await bare.event_stream("a1", UntypedEvent).query(skip_removed=True).run_collect() == []
    assert not caplog.text
    for _ in range(2):
        with pytest.raises(EventsRemovedError, match="'a1' was archived as a whole"):
            await bare.event_stream("a1", UntypedEvent).query().run_collect()
        assert (await bare.event_stream("a2", UntypedEvent)._restore(int)).records == []
    assert [each.args for each in caplog.records] == [("a2",)]
