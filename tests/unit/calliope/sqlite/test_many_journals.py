"""The other open journals of a process add no cost to a journal."""

import os
from contextlib import AsyncExitStack, ExitStack, closing
from dataclasses import dataclass

import apsw
import pytest

from calliope import Journal
from calliope.stores.sqlite import lookout
from calliope.stores.sqlite.files import borrowed, changes
from calliope.stores.sqlite.store import VFS_NAME

pytestmark = [pytest.mark.anyio, pytest.mark.skipif(not hasattr(os, "eventfd"), reason="needs Linux")]


@dataclass
class Sold:
    number: int


@pytest.fixture
def searches(monkeypatch) -> list[None]:
    """Grow by one element whenever all descriptors of the process are listed."""
    made, listing = [], borrowed._descriptors
    monkeypatch.setattr(borrowed, "_descriptors", lambda: made.append(None) or listing())
    return made


async def test_closing_a_journal_searches_no_descriptors(tmp_path, searches):
    path = tmp_path / "shop.db"
    async with Journal.open(path):  # a new file is synced while it is created
        pass
    with ExitStack() as others:
        others.enter_context(open(os.devnull))  # noqa: ASYNC230 - so that the file gets another descriptor
        async with AsyncExitStack() as stack:
            journal = await stack.enter_async_context(Journal.open(path))
            await journal.event_stream("sales", Sold).persist(Sold(1))
            borrowed._likely.clear()  # as after the openings of many others
            searches.clear()
    assert searches == []


async def test_a_connection_that_only_reads_searches_no_descriptor_to_sync(tmp_path, searches):
    async with Journal.open(path := tmp_path / "shop.db"):
        pass
    searches.clear()
    apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READONLY, vfs=VFS_NAME).close()
    assert searches == []


@pytest.mark.parametrize(("journals", "seconds"), [(1, 2), (16, 2), (40, 5), (200, 15)])
def test_only_many_journals_delay_the_look_for_an_unreported_commit(tmp_path, monkeypatch, journals, seconds):
    monkeypatch.setattr(changes, "_watcher", changes._Watcher())
    (tmp_path / "shop.db-wal").touch()

    def opened() -> closing[lookout.Lookout]:
        return closing(lookout.Lookout(str(tmp_path / "shop.db"), lambda: False, lambda: None))

    with opened() as ours:
        with ExitStack() as others:
            for _ in range(journals - 1):
                others.enter_context(opened()).look()
            assert max(ours.look() for _ in range(8)) == seconds
            ours.has_written = True
            assert ours.look() == lookout.POLL_SECONDS  # it still counts as a lone writer
        assert ours.look() == 2
