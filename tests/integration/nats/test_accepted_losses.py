"""Only the stream of events goes back, and an operator follows the remedy to its end, or half of the way."""

import asyncio
from contextlib import suppress
from itertools import count
from secrets import token_hex

import msgspec
import nats
import pytest

from calliope import CorruptJournalError, Journal
from calliope.copying import back_up, copy_journal
from calliope.domain import Projection, SqlView
from calliope.domain.projections.erasures.reports import database_reports, erasure_reports
from calliope.inspection import remains_of
from calliope.stores.nats.replica.redo import Redo
from calliope.stores.nats.subjects import NatsSubjects
from calliope.testing.log_entries import operations
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought, buy, mails
from tests.integration.nats.accepted_losses import name as name
from tests.integration.nats.accepted_losses import patient_closing as patient_closing
from tests.integration.nats.server_requests import asked_jetstream
from tests.integration.setbacks.programs import Enrolled, enrol
from tests.integration.setbacks.saved_streams import saved_streams

pytestmark = pytest.mark.anyio


async def purge(running, name, note="m"):
    await asked_jetstream(running, f"STREAM.PURGE.{name}_notes", filter=f"calliope.{name}.n.{note}")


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
            lambda: journal.replicated_event_stream("shared", Bought, replica_id="a", follows="observed").persist(
                Bought("jam")
            ),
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
        shared = journal.replicated_event_stream("shared", Bought, replica_id="a", follows="observed")
        await shared.persist(Bought("tea"))
        restore = await saved_streams(running.url, name, ["", "_log"])
        for item in ("lost", "gone"):
            await shared.persist(Bought(item))
    await restore()
    await purge(running, name)
    async with Journal.open(url) as journal:
        with pytest.raises(CorruptJournalError, match="calliope copy --renumber"):
            await journal.replicated_event_stream("shared", Bought, replica_id="a", follows="observed").persist(
                Bought("jam")
            )
    async with Journal.open(url) as journal:
        assert [each.data async for each in journal.records(event_type=Bought)] == [Bought("tea")]


@pytest.mark.parametrize("last_stream", ["shared", "other"])
@pytest.mark.parametrize("purged", ["m", "mw"])
@pytest.mark.parametrize("restored", ["events", "log", "notes", "events log", "events notes", "log notes"])
async def test_whichever_streams_go_back_no_write_is_dropped_and_the_rest_can_be_copied(
    running, name, url, restored, purged, last_stream
):
    def stream(journal, stream_id="shared"):
        return journal.replicated_event_stream(stream_id, Bought, replica_id="a", follows="observed")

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


@pytest.mark.parametrize("is_open", [False, True])
async def test_the_log_brings_back_events_that_were_lost_with_their_notes(running, name, url, is_open):
    def stream(journal, stream_id):
        return journal.replicated_event_stream(stream_id, Bought, replica_id="a", follows="observed")

    async with Journal.open(url) as journal:
        await stream(journal, "a").persist(Bought("tea"))
    restore = await saved_streams(running.url, name, ["_notes", ""])
    async with Journal.open(url) as journal:
        for stream_id, item in [("a", "jam"), ("a", "rice"), ("b", "salt")]:
            await stream(journal, stream_id).persist(Bought(item))
        if is_open:
            await until(lambda: journal.store._mark._due is None)
            await restore()
            await until(lambda: journal.store.tail.setbacks)
            await stream(journal, "a").persist(Bought("new"))
    if not is_open:
        await restore()
    async with Journal.open(url) as journal:
        items = [each.data.item async for each in journal.records(event_type=Bought)]
    assert items == ["tea", "jam", "rice", "salt", *["new"] * is_open]


@pytest.mark.parametrize("lost", ["events", "the last notes"])
async def test_the_log_completes_earlier_commits_after_any_loss(running, name, url, monkeypatch, lost):
    async def write(journal, stream_ids):
        for each in stream_ids:
            stream = journal.replicated_event_stream(each, Bought, replica_id="a", follows="observed")
            await stream.persist(Bought(each), event_id="once")

    async with Journal.open(url) as journal:
        await write(journal, "a")
    restore, subjects = await saved_streams(running.url, name, [""]), NatsSubjects(name)
    monkeypatch.setattr("calliope.stores.nats.mark.NatsMark.acknowledged", lambda _: None)  # as after a kill
    async with Journal.open(url) as journal:
        await write(journal, "bcd")
    if lost == "events":
        await restore()
    else:
        for subject in (
            *[subjects.of_event_id(each, "once", "replicated") for each in "cd"],
            subjects.versions.of("d"),
        ):
            await asked_jetstream(running, f"STREAM.PURGE.{name}_notes", filter=subject)
    async with Journal.open(url) as journal:
        assert [each.data.item async for each in journal.records(event_type=Bought)] == list("abcd")
        await write(journal, "abcd")
        assert [each.data.item async for each in journal.records(event_type=Bought)] == list("abcd")


@pytest.mark.parametrize("is_lost", [False, True])
async def test_commits_that_are_lost_after_the_mark_are_reported(running, name, url, monkeypatch, caplog, is_lost):
    async with Journal.open(url) as journal:
        await journal.replicated_event_stream("a", Bought, replica_id="a", follows="observed").persist(Bought("tea"))
    restore = await saved_streams(running.url, name, ["_log"])
    monkeypatch.setattr("calliope.stores.nats.mark.NatsMark.acknowledged", lambda _: None)
    async with Journal.open(url) as journal:
        await journal.replicated_event_stream("b", Bought, replica_id="a", follows="observed").persist(Bought("jam"))
        await buy(journal, "rice")
    if is_lost:
        await restore()
    async with Journal.open(url):
        assert caplog.text.count("may never reach other replicas") == is_lost


async def test_an_opening_writes_no_note_of_a_complete_commit(url, monkeypatch):
    async with Journal.open(url) as journal:
        await journal.replicated_event_stream("a", Bought, replica_id="a", follows="observed").persist(
            Bought("tea"), event_id="once"
        )
    monkeypatch.delattr("calliope.stores.nats.publishing.Publisher.publish")
    async with Journal.open(url, read_only=True) as journal:
        assert (await journal.records(event_type=Bought).run_first()).data == Bought("tea")


async def test_what_is_left_of_replicated_events_can_be_read_before_the_purge(running, name, url):
    async with Journal.open(url) as journal:
        await journal.replicated_event_stream("shared", Bought, replica_id="a", follows="observed").persist(
            Bought("tea")
        )
        restore = await saved_streams(running.url, name, [""])
        await buy(journal, "lost")
    await restore()
    async with Journal.open(url) as journal:
        assert (await journal.records(event_type=Bought).run_first()).data == Bought("tea")
        with pytest.raises(CorruptJournalError, match="lacks acknowledged messages"):
            await journal.records(event_type=Bought).run_collect()


@pytest.mark.parametrize("is_lost", [False, True])
async def test_notes_that_are_older_than_compacted_commits_are_reported(
    running, name, url, monkeypatch, caplog, is_lost
):
    async def count(journal):
        for counter in (1, 2):
            await journal.store.remember("fact", b"new")
            await journal.store.append_operations([operations(counter)])
        await journal.store.save_states([], checkpoint=journal.store.log_tail.position)
        await journal.store.forget_operations(through=journal.store.checkpoint)

    async with Journal.open(url) as journal:
        await journal.store.use_log("paris~1")
    restore = await saved_streams(running.url, name, ["_notes"])
    monkeypatch.setattr("calliope.stores.nats.mark.MARK_SECONDS", 3_600)
    async with Journal.open(url) as journal:
        await count(journal)
        if not is_lost:
            async with Journal.open(url):
                pass
    if is_lost:
        await restore()
        async with Journal.open(url):
            pass
    assert caplog.text.count("Its keys may then lack") == is_lost


async def test_notes_that_are_much_older_than_the_events_are_reported(running, name, url, monkeypatch, caplog):
    monkeypatch.setattr("calliope.stores.nats.mark.UNNOTED_SECONDS", 0)
    async with Journal.open(url) as journal:
        await buy(journal, "tea")
    restore = await saved_streams(running.url, name, ["_notes"])
    async with Journal.open(url) as journal:
        await buy(journal, "jam", "rice", "salt")
    async with Journal.open(url):
        assert not caplog.text
    await restore()
    async with Journal.open(url):
        assert "stored again" in caplog.text


@pytest.mark.parametrize("later", [0, 40])
@pytest.mark.parametrize("is_lost", [False, True], ids=["the mark is behind", "the notes are lost"])
async def test_the_lost_note_of_one_event_id_is_reported(running, name, url, monkeypatch, caplog, later, is_lost):
    async with Journal.open(url) as journal:
        await journal.event_stream("order", Bought).persist(Bought("tea"), event_id="first")
    restore = await saved_streams(running.url, name, ["_notes"])
    monkeypatch.setattr("calliope.stores.nats.mark.MARK_SECONDS", 3_600)
    monkeypatch.setattr("calliope.stores.nats.mark.UNNOTED_SECONDS", 3_600)
    async with Journal.open(url) as journal:
        await journal.event_stream("order", Bought).persist([Bought("jam"), Bought("rice")], event_id="second")
        await buy(journal, *["salt"] * later)
        async with Journal.open(url, read_only=True):
            assert not caplog.text
    if is_lost:
        await restore()
    async with Journal.open(url):
        assert caplog.text.count("stored again") == is_lost


@pytest.mark.parametrize("story", ["short", "the first event is deleted", "long, and without a witness"])
async def test_a_lost_note_is_found_behind_many_events_without_ids(running, name, url, monkeypatch, caplog, story):
    async with Journal.open(url) as journal:
        await buy(journal, "tea")
    if "witness" in story:
        await purge(running, name, "w")
    restore = await saved_streams(running.url, name, ["_notes"])
    monkeypatch.setattr("calliope.stores.nats.mark.UNNOTED_SECONDS", 0 if "long" in story else 3_600)
    async with Journal.open(url) as journal:
        await journal.event_stream("brief", Bought).persist(Bought("salt"))
        for _ in range(3):
            await journal.event_stream("photos", Bought).persist(Bought(token_hex(200_000)))
        await journal.event_stream("order", Bought).persist(Bought("jam"), event_id="once")
        if "deleted" in story:
            await journal.delete_stream("brief")
    await restore()
    async with Journal.open(url):
        assert caplog.text.count("stored again") == 1


async def test_a_running_writer_notices_lost_notes_before_its_next_mark_hides_that(running, name, url, caplog):
    async with Journal.open(url) as journal:
        await buy(journal, "tea")
    restore = await saved_streams(running.url, name, ["_notes"])
    async with Journal.open(url) as journal:
        await journal.event_stream("order", Bought).persist(Bought("jam"), event_id="once")
        await asyncio.wrap_future(
            asyncio.run_coroutine_threadsafe(journal.store._mark.write(), journal.store._mark._thread.loop)
        )
        assert not caplog.text
        await restore()
        await buy(journal, "rice")
    assert caplog.text.count("stored again") == 1


async def test_a_removal_that_ends_after_its_notes_is_no_loss(url, monkeypatch, caplog):
    async def killed(*_, **__):
        raise InterruptedError

    async with Journal.open(url) as journal:
        await buy(journal, "tea")
    monkeypatch.setattr("calliope.stores.nats.mark.NatsMark.acknowledged", lambda _: None)
    monkeypatch.setattr("calliope.stores.nats.mark.UNNOTED_SECONDS", 3_600)
    monkeypatch.setattr("calliope.stores.nats.events.NatsEvents.purge", killed)
    async with Journal.open(url) as journal:
        await journal.event_stream("order", Bought).persist(Bought("jam"), event_id="once")
        await buy(journal, "rice")
        with pytest.raises((InterruptedError, ExceptionGroup)):
            await journal.delete_stream("order")
    async with Journal.open(url):
        assert "stored again" not in caplog.text


async def test_a_mark_that_is_only_behind_costs_no_second_completion(running, name, url, monkeypatch):
    async def set_mark(sequence):
        raw = await journal.store._run(lambda: log.at(sequence))
        async with await nats.connect(running.url) as client:
            note = msgspec.msgpack.encode({f"{name}_log": [sequence, raw.time]})
            await client.request(f"calliope.{name}.n.m", note, 60)

    monkeypatch.setattr("calliope.stores.nats.mark.MARK_SECONDS", 3_600)
    async with Journal.open(url) as journal:
        log, shared = (
            journal.store._mark._logs[1],
            journal.replicated_event_stream("a", Bought, replica_id="a", follows="observed"),
        )
        await shared.persist([Bought("x" * 400_000)] * 3)
        in_the_middle = (await journal.store._run(log.info)).state.last_seq - 1
        for item in ("tea", "jam", "rice"):
            await shared.persist(Bought(item))
        await set_mark(in_the_middle)
        completed, carry_out = [], Redo.carry_out
        monkeypatch.setattr(Redo, "carry_out", lambda *arguments: completed.append(None) or carry_out(*arguments))
        async with Journal.open(url):
            assert len(completed) == 1


async def test_notes_that_go_back_to_before_the_first_mark_are_reported(running, name, url, caplog):
    async with Journal.open(url):
        restore = await saved_streams(running.url, name, ["_notes"])
    async with Journal.open(url) as journal:
        await journal.event_stream("order", Bought).persist(Bought("jam"), event_id="once")
    await restore()
    async with Journal.open(url):
        assert caplog.text.count("stored again") == 1


@pytest.mark.parametrize("seconds", [-3_600, 3_600], ids=["old events", "fresh events"])
async def test_an_archive_that_is_being_filled_has_lost_no_notes(url, tmp_path, monkeypatch, seconds, caplog):
    monkeypatch.setattr("calliope.stores.nats.replica.unnoted.FRESH_SECONDS", seconds)
    monkeypatch.setattr("calliope.stores.nats.mark.MARK_SECONDS", 3_600)
    for item in ("tea", "jam"):  # before the first mark, and after it
        async with Journal.open(tmp_path / "shop.db", archive=url) as journal:
            await buy(journal, item)
            assert (await journal.archive(prefix="order", whole_streams=True)).events == 1
            async with Journal.open(url, read_only=True):
                assert "stored again" not in caplog.text


@pytest.mark.parametrize("is_lost", [False, True], ids=["the mark is behind", "the notes are lost"])
async def test_the_lost_note_of_a_derived_id_is_reported_whatever_the_clock(
    running, name, url, monkeypatch, caplog, is_lost
):
    async with Journal.open(url) as journal:
        await journal.event_stream("order", Bought).persist(Bought("tea"))
        cause = await journal.records(event_type=Bought).run_first()
    restore = await saved_streams(running.url, name, ["_notes"])
    monkeypatch.setattr("calliope.stores.nats.mark.MARK_SECONDS", 3_600)
    async with Journal.open(url, clock=count(1).__next__) as journal:
        await journal.event_stream("bill", Bought).persist([Bought("tea"), Bought("tax")], event_id=cause.id)
        async with Journal.open(url, read_only=True):
            assert "stored again" not in caplog.text
    if is_lost:
        await restore()
    async with Journal.open(url):
        assert caplog.text.count("stored again") == is_lost
