"""Only the stream of events goes back, and an operator follows the remedy to its end, or half of the way."""

from contextlib import suppress

import pytest

from calliope import CorruptJournalError, Journal
from calliope.copying import back_up, copy_journal
from calliope.domain import Projection, SqlView
from calliope.domain.projections.erasures.reports import database_reports, erasure_reports
from calliope.inspection import remains_of
from calliope.stores.nats.client.address import NatsAddress
from tests.integration.backups.shop import Bought, buy, mails
from tests.integration.nats.test_losses import asked
from tests.integration.setbacks.test_in_place import saved_streams
from tests.integration.setbacks.test_personal_data import Enrolled, enrol
from tests.outboxes import until

pytestmark = pytest.mark.anyio


@pytest.fixture
def name(url):
    return NatsAddress.parse(url).name


async def purge(running, name, note="m"):
    await asked(running, f"STREAM.PURGE.{name}_notes", filter=f"calliope.{name}.n.{note}")


async def mail_after_backup(running, name, url):
    async with Journal.open(url) as journal:
        await buy(journal, "tea")
        restore = await saved_streams(running.url, name, [""])
        await buy(journal, "lost")
        await mails(journal)
    return restore


async def test_after_the_purge_only_a_renumbered_copy_goes_on(running, name, url, tmp_path, caplog):
    await (await mail_after_backup(running, name, url))()
    await purge(running, name)
    async with Journal.open(url) as journal, Journal.open("memory://") as copy:
        assert "calliope copy --renumber" in caplog.text
        for refused in (
            lambda: buy(journal, "jam"),
            lambda: journal.replicated_event_stream("shared", Bought, replica_id="a").persist(Bought("jam")),
            lambda: journal.snapshots.save_snapshot("order-tea", 1, sequence_number=1),
            lambda: copy_journal(journal, copy),
            lambda: back_up(url, tmp_path / "backup"),
        ):
            with pytest.raises(CorruptJournalError, match="calliope copy --renumber"):
                await refused()
    async with Journal.open(url, read_only=True) as journal, Journal.open("memory://") as copy:
        with pytest.raises(CorruptJournalError, match="calliope copy --renumber"):
            await copy_journal(journal, copy)
        await copy_journal(journal, copy, renumber=True)
        await buy(copy, "jam")
        assert await mails(copy) == ["tea", "jam"]


async def test_a_journal_without_snapshots_goes_on_in_place(running, name, url):
    await (await mail_after_backup(running, name, url))()
    await purge(running, name)
    async with Journal.open(url) as journal:
        await purge(running, name, "s.>")
        assert await mails(journal) == ["tea"]
    async with Journal.open(url) as journal:  # the new offset is no reason for a refusal
        await buy(journal, "jam")
        assert await mails(journal) == ["jam"]


async def test_an_operator_can_vouch_for_the_snapshots(running, name, url):
    await (await mail_after_backup(running, name, url))()
    await purge(running, name)
    async with Journal.open(url) as journal:
        await journal.snapshots.delete_snapshots("calliope:projection:mails")
        await purge(running, name, "w")
        await buy(journal, "jam")
        assert await mails(journal) == ["tea", "jam"]


async def test_a_program_that_keeps_its_connection_does_not_write_over_the_loss(running, name, url):
    restore = await mail_after_backup(running, name, url)
    async with Journal.open(url) as journal:
        await restore()
        await until(lambda: journal.store.tail.setbacks)
        with pytest.raises(CorruptJournalError, match="lacks acknowledged messages"):
            await buy(journal, "jam")


async def test_reports_of_lost_erasures_cover_no_new_one_in_the_copy(running, name, url, tmp_path):
    keys, table = tmp_path / "keys.db", "CREATE TABLE IF NOT EXISTS t (v TEXT)"
    async with Journal.open(url, keys=keys) as journal, SqlView(tmp_path / "view.db", table) as view:
        members = Projection("members", journal, view)
        members.on(Enrolled)(lambda record, rows: rows.write("INSERT INTO t VALUES (:v)", v=str(record.data.email)))
        await enrol(journal, "ada", "ben", "cy", "di")
        await journal.forget("ben")
        restore = await saved_streams(running.url, name, [""])
        await journal.forget("cy")
        await journal.forget("di")
        await members.catch_up()
    await restore()
    await purge(running, name)
    async with Journal.open(url, read_only=True) as journal, Journal.open(tmp_path / "copy.db") as copy:
        await copy_journal(journal, copy, renumber=True)
    async with Journal.open(tmp_path / "copy.db", keys=keys) as copy:
        await copy.forget("ada")
        assert [each.name for each in (await remains_of(copy, "ada")).views] == ["members"]
        assert (await erasure_reports(copy))["members"].erasures == 1
        assert [each.report.erasures for each in (await database_reports(copy)).values()] == [1]


async def test_versions_of_lost_replicated_events_keep_the_journal_readable(running, name, url):
    async with Journal.open(url) as journal:
        shared = journal.replicated_event_stream("shared", Bought, replica_id="a")
        await shared.persist(Bought("tea"))
        restore = await saved_streams(running.url, name, ["", "_log"])
        for item in ("lost", "gone"):
            await shared.persist(Bought(item))
    await restore()
    await purge(running, name)
    async with Journal.open(url) as journal:
        with pytest.raises(CorruptJournalError, match="calliope copy --renumber"):
            await journal.replicated_event_stream("shared", Bought, replica_id="a").persist(Bought("jam"))
    async with Journal.open(url) as journal:
        assert [each.data async for each in journal.records(event_type=Bought)] == [Bought("tea")]


@pytest.mark.parametrize("last_stream", ["shared", "other"])
@pytest.mark.parametrize("purged", ["m", "mw"])
@pytest.mark.parametrize("restored", ["events", "log", "notes", "events log", "events notes", "log notes"])
async def test_whichever_streams_go_back_no_write_is_dropped_and_the_rest_can_be_copied(
    running, name, url, restored, purged, last_stream
):
    def stream(journal, stream_id="shared"):
        return journal.replicated_event_stream(stream_id, Bought, replica_id="a")

    async with Journal.open(url) as journal:
        await buy(journal, "plain")
        await stream(journal).persist(Bought("tea"))
        restore = await saved_streams(
            running.url, name, [f"_{each}".removesuffix("_events") for each in restored.split()]
        )
        for stream_id in ("shared", "shared", last_stream):
            await stream(journal, stream_id).persist(Bought("later"))
    await restore()
    for note in purged:
        await purge(running, name, note)
    acknowledged = []
    for item in ("jam", "rice"):
        with suppress(CorruptJournalError):
            async with Journal.open(url) as journal:
                await stream(journal).persist(Bought(item))
                acknowledged.append(item)
    async with Journal.open(url, read_only=True) as journal, Journal.open("memory://") as copy:
        items = [each.data.item async for each in journal.records(event_type=Bought)]
        assert [each for each in items if each != "later"] == ["plain", "tea", *acknowledged]
        await copy_journal(journal, copy, renumber=True, plain_only=True)
        assert await mails(copy) == ["plain"]


async def test_a_loss_is_still_known_after_the_purge_if_the_writer_kept_no_second_note(running, name, url):
    restore = await mail_after_backup(running, name, url)
    await purge(running, name, "w")
    await restore()
    with pytest.raises(CorruptJournalError, match="lacks acknowledged messages"):
        async with Journal.open(url) as journal:
            await buy(journal, "jam")
    await purge(running, name)
    async with Journal.open(url) as journal:
        with pytest.raises(CorruptJournalError, match="calliope copy --renumber"):
            await buy(journal, "jam")


async def test_no_state_is_acknowledged_that_the_note_of_a_lost_commit_would_hide(running, name, url):
    async with Journal.open(url) as journal:
        restore = await saved_streams(running.url, name, ["_log"])
        await journal.store.remember("fact", b"lost")
    await restore()
    await purge(running, name)
    async with Journal.open(url) as journal:
        with pytest.raises(CorruptJournalError, match="calliope copy --renumber"):
            await journal.store.remember("fact", b"new")
