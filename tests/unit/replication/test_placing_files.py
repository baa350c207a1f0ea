"""Files that arrive together share the sync of their folder, and none counts as held before that sync."""

import asyncio
import errno
import threading

import pytest

from calliope import StorageError
from replication.engine.files import folder
from replication.engine.files.stock import Stock
from tests.helpers.waiting import PATIENCE_SECONDS, until

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def stock(tmp_path):
    stock = Stock(tmp_path / "files", owes=False)
    stock.folder.create()
    return stock


def drafts_of(stock, count):
    drafts = [stock.folder.draft() for _ in range(count)]
    for number, draft in enumerate(drafts):
        draft.write(b"%d" % number)
    return drafts


def placing(stock, drafts):
    return [asyncio.create_task(stock.place(draft, is_unsent=False)) for draft in drafts]


def names_in(stock):
    return {path.name for path in stock.folder.path.iterdir()} - {"format"}


async def test_small_files_share_one_sync_after_their_names_and_before_they_are_held(stock, monkeypatch):
    drafts, syncs = drafts_of(stock, 16), []
    monkeypatch.setattr(folder, "sync_folder", lambda _: syncs.append((names_in(stock), set(stock.held))))
    await asyncio.gather(*placing(stock, drafts))
    ids = {draft.id for draft in drafts}
    assert syncs == [(ids, set())]
    assert stock.held == ids


async def test_a_failed_sync_of_the_folder_fails_all_its_files_and_is_not_repeated(stock, monkeypatch):
    syncs = []

    def fail(path):
        syncs.append(path)
        raise OSError(errno.EIO, "the disk has failed")

    monkeypatch.setattr(folder, "sync_folder", fail)
    outcomes = await asyncio.gather(*placing(stock, drafts_of(stock, 3)), return_exceptions=True)
    assert [type(each) for each in outcomes] == [StorageError] * 3
    assert (len(syncs), stock.held) == (1, set())


async def test_a_file_that_gets_no_name_fails_alone(stock):
    first, blocked, last = drafts_of(stock, 3)
    (stock.folder.path / blocked.id).mkdir()
    outcomes = await asyncio.gather(*placing(stock, [first, blocked, last]), return_exceptions=True)
    assert [isinstance(each, StorageError) for each in outcomes] == [False, True, False]
    assert stock.held == {first.id, last.id}


@pytest.mark.parametrize("kept", range(3))
async def test_a_caller_gets_its_file_although_the_others_are_cancelled_during_the_sync(stock, monkeypatch, kept):
    is_syncing, may_end = threading.Event(), threading.Event()
    monkeypatch.setattr(folder, "sync_folder", lambda _: (is_syncing.set(), may_end.wait(PATIENCE_SECONDS)))
    tasks = placing(stock, drafts := drafts_of(stock, 3))
    await until(is_syncing.is_set)
    for task in {*tasks} - {tasks[kept]}:
        task.cancel()
    await asyncio.sleep(0)
    assert not stock.held
    may_end.set()
    assert (await asyncio.gather(*tasks, return_exceptions=True))[kept] is None
    assert drafts[kept].id in stock.held <= names_in(stock)
