"""What remains of a person: the answer lists every place that has their data, and ends when none does."""

import json
import math
import shutil
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path

import anyio
import apsw
import pytest

from calliope import Journal
from calliope.copying import copy_journal
from calliope.domain import InMemory, Projection
from calliope.domain.projections import erasing
from calliope.domain.projections.erasures.reports import WORKER_LOST_SECONDS, WorkerReport, view_reports
from calliope.domain.projections.reports import REPORT_PREFIX, Report
from calliope.domain.sql_view import SqlView
from calliope.errors import JournalBusyError, KeyPendingError, KeyStoreError, ReadOnlyJournalError
from calliope.inspection import (
    ErasureTimeoutError,
    give_up_keys,
    give_up_view,
    lost_keys,
    remains_of,
    unfinished_views,
    wait_until_forgotten,
)
from calliope.personal import key_file
from calliope.shared_keys import shared_keys
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from replication.errors import QuorumTimeoutError
from tests.unit.personal.people import ADA, GRACE, Happened, Moved, Registered, addresses_in, files_with, opened
from tests.unit.personal.replicas import PATIENCE, agree, emails, people

pytestmark = pytest.mark.anyio

on_asyncio = pytest.mark.event_loops("asyncio")

BOTH = [Registered("ada", ADA), Registered("grace", GRACE)]


async def names(journal: Journal, subject: str) -> list[str]:
    return [view.name for view in (await remains_of(journal, subject)).views]


@pytest.mark.slow
async def test_keys_snapshots_and_views_remain_until_each_is_done(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist([*BOTH, Moved("ada", "GB")])
        await journal.event_stream("others", Happened).persist(BOTH[1])
        for stream_id in ("people", "others"):
            await journal.snapshots.save_snapshot(stream_id, {"state": ADA}, sequence_number=1)
        countries = Projection("countries", journal, InMemory[list[str]](list))
        countries.on(Moved)(lambda record, view: view.append(record.data.country))
        (first, view), (second, _) = addresses_in(journal, "first"), addresses_in(journal, "second")
        for projection in (countries, first, second):
            await projection.catch_up()
        assert (await remains_of(journal, "ada")).lines() == [
            "keys: 1 not destroyed",
            "snapshots: 1 readable",
            "view first: not erased",
            "view second: not erased",
        ]
        await journal.forget("ada")
        assert str(await remains_of(journal, "ada")) == "view first: not erased; view second: not erased"
        await first.catch_up()
        assert view.view == {"ada": "", "grace": GRACE}
        with pytest.raises(ErasureTimeoutError, match="after 0 seconds: view second: not erased") as caught:
            await wait_until_forgotten(journal, "ada", timeout=0)
        assert list(caught.value.remains.views) == await unfinished_views(journal)
        async with second.running():
            assert not await wait_until_forgotten(journal, "ada", timeout=PATIENCE)
        assert await unfinished_views(journal) == []
        await journal.forget("grace")
        assert (await names(journal, "ada"), await names(journal, "grace")) == ([], ["first", "second"])
        await journal.event_stream("people", Happened).persist(BOTH[0])
        assert (await remains_of(journal, "ada")).keys == 1


@pytest.mark.slow
async def test_the_view_of_a_second_journal_remains_though_forget_was_not_called_there(tmp_path):
    async with opened(tmp_path) as shop, Journal.open(tmp_path / "club.db", keys=tmp_path / "keys.db") as club:
        await club.event_stream("people", Happened).persist(BOTH)
        projection, view = addresses_in(club)
        await projection.catch_up()
        await shop.forget("ada")
        assert await names(club, "ada") == ["addresses"]
        async with projection.running():
            await wait_until_forgotten(club, "ada", timeout=PATIENCE)
            assert view.view == {"ada": "", "grace": GRACE}


@pytest.mark.slow
async def test_a_view_that_never_reported_its_erasures_remains_until_it_is_given_up(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
        await journal.snapshots.save_snapshot(REPORT_PREFIX + "old", Report(2, "", [], []), sequence_number=1)
        await journal.forget("ada")
        assert await names(journal, "ada") == ["old"]
        with pytest.raises(LookupError, match="no projection 'new'; this journal has 'old'"):
            await give_up_view(journal, "new")
        await give_up_view(journal, "old")
        assert not await remains_of(journal, "ada")


@pytest.mark.slow
async def test_a_key_remains_while_a_reader_keeps_it_in_the_log_of_its_file(tmp_path, monkeypatch):
    monkeypatch.setattr(key_file, "BUSY_SECONDS", 0.01)
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
        with closing(apsw.Connection(str(tmp_path / "keys.db"))) as reader:
            reader.execute("BEGIN; SELECT count(*) FROM key").fetchall()
            with pytest.raises(JournalBusyError):
                await journal.forget("ada")
            assert "deleted keys are in its log" in (await remains_of(journal, "ada")).key_error
        assert not await remains_of(journal, "ada")


async def test_a_question_that_cannot_be_answered_is_refused(tmp_path):
    async with opened(tmp_path) as journal:
        for subjects, error in (((), ValueError), (("",), ValueError), ((["ada"],), TypeError)):
            with pytest.raises(error):
                await remains_of(journal, *subjects)
        with pytest.raises(ValueError, match="timeout must be a number of seconds of at least 0, not nan"):
            await wait_until_forgotten(journal, "ada", timeout=math.nan)
    async with opened(tmp_path, read_only=True) as journal:
        with pytest.raises(ReadOnlyJournalError, match="without read_only"):
            await remains_of(journal, "ada")
    async with Journal.open(tmp_path / "shop.db") as journal:
        with pytest.raises(KeyStoreError, match="open the journal with its keys"):
            await remains_of(journal, "ada")


@on_asyncio
@pytest.mark.slow
async def test_a_replica_remains_until_its_keys_and_its_views_are_done(cluster):
    async with cluster.node("a") as a:
        async with cluster.node("b", "a") as b, cluster.node("relay", "a", keys=None) as relay:
            await people(a).persist(BOTH)
            await emails(b, 2)
            await addresses_in(b.journal)[0].catch_up()
            await agree(a, b, relay)
        await a.journal.forget("ada")
        assert str(await remains_of(a.journal, "ada")) == "replica b: not confirmed"
        async with cluster.node("b", "a") as b, cluster.node("relay", "a", keys=None) as relay:
            await agree(a, b, relay)
            assert [each.subjects for each in await b.journal.erasures.after(0)] == [{"ada"}]
            assert await names(b.journal, "ada") == ["addresses"]
            with pytest.raises(ErasureTimeoutError, match="replica b"):
                await a.wait_until_forgotten("ada", timeout=0.3)
            await addresses_in(b.journal)[0].catch_up()
            for node in (a, b):
                assert not await node.wait_until_forgotten("ada", timeout=PATIENCE)
            assert (await remains_of(a.journal, "never announced")).replicas == ("b",)
    async with cluster.journal("a") as journal:
        assert not await remains_of(journal, "ada")


@on_asyncio
@pytest.mark.slow
async def test_a_removed_replica_is_named_but_not_waited_for(cluster):
    async with cluster.node("a") as a:
        async with cluster.node("b", "a") as b:
            await people(a).persist(BOTH)
            await emails(b, 2)
            await agree(a, b)
        await a.journal.forget("ada")
        await a.remove("b")
        assert (await a.wait_until_forgotten("ada", timeout=PATIENCE)).removed_replicas == ("b",)


@on_asyncio
@pytest.mark.slow
async def test_a_node_waits_for_a_peer_that_has_never_answered(cluster):
    async with cluster.node("a", "b") as a:
        await a.journal.forget("ada")
        with pytest.raises(QuorumTimeoutError):
            await a.wait_until_forgotten("ada", timeout=0)


@on_asyncio
@pytest.mark.slow
async def test_a_key_that_only_a_lost_replica_had_can_be_given_up(cluster, monkeypatch):
    monkeypatch.setattr(shared_keys, "WAIT_SECONDS", 0)
    async with cluster.node("a") as a, cluster.node("b", "a", keys=None) as b:
        await people(a).persist(BOTH[0])
        await a.wait_until_held(2, PATIENCE)
    async with cluster.node("b") as b:
        with pytest.raises(KeyPendingError):
            await people(b).query().run_collect()
        assert (await remains_of(b.journal, "ada")).keys == 1
        assert await give_up_keys(b.journal, *await lost_keys(b.journal)) == 1
        assert await people(b).query().run_collect() == [Registered("ada", "")]


@pytest.mark.slow
async def test_the_view_in_the_memory_of_each_worker_remains_until_that_worker_is_done(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
        quick, _ = addresses_in(journal)
        async with opened(tmp_path) as other:
            slow, view = addresses_in(other)
            await slow.catch_up()
            await journal.forget("ada")
            await quick.catch_up()
            assert (await names(journal, "ada"), view.view["ada"]) == (["addresses"], ADA)
            await slow.catch_up()
            assert (await names(journal, "ada"), view.view["ada"]) == ([], "")
            await journal.forget("grace")
            await quick.catch_up()
            assert await names(journal, "grace") == ["addresses"]
        assert not await remains_of(journal, "grace")
        ids = await journal.store.snapshot_ids(after="", limit=9)
        assert sum(each.startswith("calliope:erased-by:") for each in ids) == 1  # one worker is left


@pytest.mark.slow
async def test_a_worker_counts_while_it_renews_its_report(tmp_path, monkeypatch):
    monkeypatch.setattr(erasing, "WORKER_RENEW_SECONDS", 0.001)
    now = [10**15]
    async with opened(tmp_path, clock=lambda: now[0]) as journal:
        projection, _ = addresses_in(journal)
        await projection.catch_up()
        async with projection.running():
            for _ in range(2):
                now[0] += int(WORKER_LOST_SECONDS * 1e6)
                with anyio.fail_after(PATIENCE):
                    while not (renewed := [each for each in await view_reports(journal) if type(each) is WorkerReport]):  # noqa: ASYNC110
                        await anyio.sleep(0.001)
        killed = replace(renewed[0], program="")
        await journal.snapshots.save_snapshot("calliope:erased-by:killed", killed, sequence_number=1)
        assert killed in await view_reports(journal)
        now[0] += int(WORKER_LOST_SECONDS * 1e6)
        assert killed not in await view_reports(journal)


@pytest.mark.slow
async def test_a_view_that_cannot_report_its_erasures_warns_and_still_erases(tmp_path, caplog):
    async with opened(tmp_path) as journal, opened(tmp_path, read_only=True) as readable:
        await journal.event_stream("people", Happened).persist(BOTH)
        projection, target = addresses_in(readable)
        await projection.catch_up()
        assert "'addresses' keeps personal data, but cannot report its erasures to a read-only journal" in caplog.text
        await journal.forget("ada")
        await projection.catch_up()
        assert target.view == {"ada": "", "grace": GRACE}


@on_asyncio
@pytest.mark.slow
async def test_a_view_is_rebuilt_when_its_handlers_of_personal_data_are_removed(tmp_path):
    async with opened(tmp_path) as journal, SqlView(tmp_path / "v.db", "CREATE TABLE IF NOT EXISTS t (x)") as view:
        await journal.event_stream("people", Happened).persist([*BOTH, Moved("ada", "GB")])
        old, new = Projection("t", journal, view), Projection("t", journal, view)
        old.on(Registered)(lambda record, rows: rows.write("INSERT INTO t VALUES (:x)", x=record.data.email))
        for projection in (old, new):
            projection.on(Moved)(lambda record, rows: rows.write("INSERT INTO t VALUES (:x)", x=record.data.country))
            await projection.catch_up()
        await journal.forget("ada")
        assert not await remains_of(journal, "ada")
        assert (await view.fetch("SELECT x FROM t"), files_with(ADA, tmp_path)) == ([("GB",)], [])


@pytest.mark.slow
async def test_a_copy_with_other_positions_still_knows_its_views(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
        await journal.event_stream("gone", Happened).persist(BOTH)
        await addresses_in(journal)[0].catch_up()
        await journal.delete_stream("gone")
        await journal.forget("ada")
        async with Journal.open(tmp_path / "copy.db") as copy:
            assert not (await copy_journal(journal, copy, renumber=True)).same_positions
    async with Journal.open(tmp_path / "copy.db", keys=tmp_path / "keys.db") as copy:
        assert await names(copy, "ada") == ["addresses"]


@pytest.mark.slow
async def test_the_lost_key_of_a_person_who_returned_remains_also_in_the_archive(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH[0])
        await journal.forget("ada")
    shutil.copy(tmp_path / "keys.db", tmp_path / "old-keys.db")
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH[0])
    with_old_keys = partial(Journal.open, tmp_path / "shop.db", keys=tmp_path / "old-keys.db")
    async with with_old_keys(archive=tmp_path / "archive.db") as journal:
        assert (await remains_of(journal, "ada")).lost_keys == 1
        await journal.archive(prefix="people", whole_streams=True)
        assert (await remains_of(journal, "ada")).lost_keys == 1
    async with with_old_keys() as journal:
        assert str(await remains_of(journal, "ada")) == "archived events: unknown; open the journal with its archive"


@on_asyncio
@pytest.mark.slow
@pytest.mark.parametrize("stays_open", [False, True])
async def test_a_replica_remains_if_its_keys_were_opened_before_its_first_node(cluster, stays_open):
    async with cluster.node("a") as a, AsyncExitStack() as stack:
        web = await stack.enter_async_context(cluster.journal("b"))
        await web.event_stream("local", Happened).persist(BOTH[0])
        if not stays_open:
            await stack.aclose()
        async with cluster.node("b", "a", keys=None) as b:
            await a.journal.forget("ada")
            await agree(a, b)
            assert str(await remains_of(a.journal, "ada")) == "replica b: not confirmed"
        async with cluster.node("b", "a"):
            assert not await a.wait_until_forgotten("ada", timeout=PATIENCE)


@on_asyncio
@pytest.mark.slow
async def test_the_stored_note_that_a_journal_has_keys_still_counts(cluster):
    sample = json.loads((Path(__file__).parents[2] / "data" / "stored" / "has-keys-1.json").read_text())
    async with Journal.open(cluster.file("b", "journal")) as web:
        note = StoredSnapshot(sample["id"], 0, StoredType(*sample["type"]), 0, bytes.fromhex(sample["payload"]))
        await web.store.save_snapshot(note)
    async with cluster.node("a") as a, cluster.node("b", "a", keys=None) as b:
        await a.journal.forget("ada")
        await agree(a, b)
        assert str(await remains_of(a.journal, "ada")) == "replica b: not confirmed"


@on_asyncio
@pytest.mark.slow
async def test_a_replica_remains_if_only_another_process_than_its_node_has_keys(cluster):
    async with cluster.node("a") as a:
        async with cluster.node("b", "a", keys=None), cluster.journal("b") as web:
            await web.event_stream("local", Happened).persist(BOTH[0])
            with anyio.fail_after(PATIENCE):
                while not (await remains_of(a.journal, "ada")).replicas:  # noqa: ASYNC110 - nothing to await
                    await anyio.sleep(0.01)
            await a.journal.forget("ada")
            assert str(await remains_of(a.journal, "ada")) == "replica b: not confirmed"
        async with cluster.node("b", "a") as b:
            assert not await a.wait_until_forgotten("ada", timeout=PATIENCE)
            assert await b.journal.event_stream("local", Happened).query().run_collect() == [Registered("ada", "")]
