"""After a kill or a restore, only the losses of a row's own stream put it in doubt."""

import gzip
import shutil
import sqlite3
from contextlib import closing
from dataclasses import replace

import pytest

from calliope import Journal
from calliope.domain import OutboxError
from calliope.retention.ledger import change_ledger
from calliope.stores import notes
from tests.helpers.outboxes import Placed, Shop, numbers
from tests.helpers.samples import STORED
from tests.unit.domain.outbox.shops import interrupted

pytestmark = pytest.mark.anyio


async def persist(journal, *stream_ids):
    for stream_id in stream_ids:
        await journal.event_stream(stream_id, Placed).persist(Placed(0))


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["kill", "restore"])
@pytest.mark.parametrize("is_whole", [False, True])
@pytest.mark.parametrize("is_archived", [False, True])
async def test_removing_other_streams_parks_no_row(shop, folder_in_memory, cause, is_whole, is_archived):
    async with Journal.open("memory://", archive=folder_in_memory / "archive.db") as journal:
        if cause == "kill":
            shop.add("order-5", 5)
            await interrupted(shop, journal, is_stored=False)
        else:
            backup = shutil.copy(shop.path, folder_in_memory / "backup.db")
            shop.add("order-1", 1)
            await shop.relay(journal).catch_up()
            shutil.copy(backup, shop.path)
            shop.add("order-5", 5)
        await persist(journal, *["order-1", "order-50", "order-9", "basket", "visit"] * 2, "last")
        remove = journal.archive if is_archived else journal.delete_events
        for prefix in ("order-", "basket", "visit"):
            assert (await remove(prefix=prefix, whole_streams=is_whole)).events

        await shop.relay(journal).catch_up()

        assert await numbers(journal, "order-5") == [5]


@pytest.mark.slow
async def test_losses_from_before_the_attempt_park_no_row(shop, journal):
    shop.add("deleted", 0)
    shop.add("cut", 0, 0)
    await shop.relay(journal).catch_up()
    await journal.delete_stream("deleted")
    shop.add("deleted", 1)
    shop.add("cut", 2)
    await interrupted(shop, journal, is_stored=False)
    await persist(journal, "cut", "last")
    assert (await journal.delete_events(stream_id="cut")).events == 2
    await shop.relay(journal).catch_up()
    assert shop.rows == 0


@pytest.mark.slow
async def test_a_deleted_stream_is_found_among_many_notes(shop, journal, monkeypatch):
    monkeypatch.setattr(notes, "IDS_AT_ONCE", 2)
    shop.add("order", 1)
    await interrupted(shop, journal, is_stored=True)
    stream_ids = [*(f"visit-{number}" for number in range(4)), "order"]
    await persist(journal, *stream_ids)
    for stream_id in stream_ids:
        await journal.delete_stream(stream_id)
    with pytest.raises(OutboxError, match="may have stored this row before"):
        await shop.relay(journal).catch_up()


async def test_a_deletion_without_a_note_puts_the_rows_in_doubt(shop, journal):
    """An earlier release saves no note, and drops `noted_after` from the ledger."""
    shop.add("order", 1)
    await interrupted(shop, journal, is_stored=True)
    await persist(journal, "visit")
    await change_ledger(journal.store, lambda ledger: replace(ledger, noted_after=None, may_lack_streams=True), 0)
    assert await journal.store.delete_stream("order", last_position=1)
    await journal.delete_stream("visit")
    with pytest.raises(OutboxError, match="may have stored this row before"):
        await shop.relay(journal).catch_up()


async def test_a_journal_without_an_outbox_keeps_no_notes(journal):
    await persist(journal, "visit")
    await journal.delete_stream("visit")
    assert await journal.store.snapshot_ids(after="", limit=1) == []


async def test_the_stored_notes_tell_a_deleted_stream_from_a_new_one(tmp_path):
    (tmp_path / "journal.db").write_bytes(gzip.decompress((STORED / "deleted-streams-1.db.gz").read_bytes()))
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        connection.executescript((STORED / "deleted-streams-1.sql").read_text())
    shop = Shop(tmp_path / "shop.db", strict_order=False)
    shop.add("order-2", 2)
    async with Journal.open(tmp_path / "journal.db") as journal:
        with pytest.raises(OutboxError, match="stream 'order-1' waits"):
            await shop.relay(journal).catch_up()
        assert (await numbers(journal, "order-1"), await numbers(journal, "order-2")) == ([], [2])


@pytest.mark.slow
async def test_retrying_a_row_that_was_parked_for_another_reason_brings_back_no_deleted_event(
    shop, journal, folder_in_memory
):
    await persist(journal, "order", "last")
    await journal.delete_stream("order", close=True)
    shop.add("order", 1, 2)
    relay = shop.relay(journal)
    with pytest.raises(OutboxError, match="the stream is closed"):
        await relay.catch_up()
    backup = shutil.copy(shop.path, folder_in_memory / "backup.db")
    await journal.reopen_stream("order")
    await relay.retry((await relay.parked())[0])
    await relay.catch_up()
    await journal.delete_stream("order")
    shutil.copy(backup, shop.path)
    shop.add("other", 3)
    with pytest.raises(OutboxError, match="the stream is closed"):  # the relay notices the restore
        await relay.catch_up()

    await relay.retry((await relay.parked())[0])

    with pytest.raises(OutboxError, match="may have stored this row"):
        await relay.catch_up()
    assert await numbers(journal, "order") == []
