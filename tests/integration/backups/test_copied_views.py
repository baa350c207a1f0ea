"""`remains_of` counts each place of a view, and names the views of which the journal cannot be sure."""

import json
import shutil
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from calliope import Journal
from calliope.copying import back_up, restore
from calliope.domain import AtLeastOnce, InMemory, JournalOffsets, Projection
from calliope.domain.projections import erasing
from calliope.domain.projections.erasures.reports import heartbeats
from calliope.domain.sql_view import SqlView
from calliope.inspection import give_up_view, remains_of, wait_until_forgotten
from calliope.inspection.doubts import NOT_CHECKED
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from tests.helpers import postgres
from tests.helpers.waiting import until
from tests.integration.backups.restores import SignedUpLate, project, sign_up, views_left
from tests.unit.personal.commands import forget
from tests.unit.personal.people import opened

pytestmark = pytest.mark.anyio

PATIENCE = 60
NOTHING = f"nothing is known to remain; {NOT_CHECKED}"


@pytest.fixture
async def journal(tmp_path):
    async with opened(tmp_path) as journal:
        await sign_up(journal)
        yield journal


@asynccontextmanager
async def running(journal, database, *, place="", may_erase=None):
    async with SqlView(database, "CREATE TABLE IF NOT EXISTS member (email TEXT)") as view:
        members = Projection("members", journal, view)
        members.on(SignedUpLate)(lambda record, rows: rows.write("INSERT INTO member VALUES (:e)", e=record.data.email))

        @members.on_forgotten
        async def erase(person, rows):
            if may_erase:
                await may_erase.wait()
            rows.write("DELETE FROM member")

        if place:
            view.place = lambda: place
        await members.catch_up()
        async with members.running():
            yield view


async def until_remains(journal, is_expected):
    async def is_so():
        return is_expected(await remains_of(journal, "17"))

    await until(is_so)


@pytest.mark.parametrize("first", [0, 1])
async def test_a_copy_in_postgresql_counts_apart_from_its_original(journal, postgres_url, first):
    psycopg, schemas = pytest.importorskip("psycopg"), [postgres.new_schema(), postgres.new_schema()]
    start = postgres_url + ("&" if "?" in postgres_url else "?")
    urls = [f"{start}options=-csearch_path%3D{each}" for each in schemas]
    with psycopg.connect(postgres_url, autocommit=True) as sql:
        sql.execute(f"CREATE SCHEMA {schemas[0]}; CREATE SCHEMA {schemas[1]}")
        await project(journal, urls[0])
        for table in ("member", "calliope_projection"):
            old, new = (f"{schema}.{table}" for schema in schemas)
            sql.execute(f"CREATE TABLE {new} (LIKE {old} INCLUDING ALL); INSERT INTO {new} TABLE {old}")
        await project(journal, urls[1])
        await journal.forget("17")
        await project(journal, urls[first])
        assert await views_left(journal) == ["members"]
        sql.execute(f"DROP SCHEMA {schemas[1 - first]} CASCADE")
    await project(journal, urls[first])
    assert not await remains_of(journal, "17")


@pytest.mark.parametrize("original", ["runs again", "was deleted"])
async def test_the_original_on_another_machine_is_named_until_it_runs_or_is_given_up(
    journal, tmp_path, original, monkeypatch
):
    (away := tmp_path / "away").mkdir()
    await project(journal, away / "view.db")
    copy = shutil.copy(away / "view.db", tmp_path / "view.db")
    hidden = away.rename(tmp_path / "hidden")
    await project(journal, copy)
    if original == "runs again":
        with monkeypatch.context() as patch:
            patch.setattr("platform.node", lambda: "another machine")
            await project(journal, hidden.rename(away) / "view.db")
        away.rename(hidden)
    await journal.forget("17")
    async with running(journal, copy):
        if original == "runs again":
            assert await views_left(journal) == ["members"]
            with pytest.raises(TimeoutError, match=f"no worker runs it in {away}"):
                await wait_until_forgotten(journal, "17", timeout=0)
            return
        await until_remains(journal, lambda remains: len(remains.doubts) == 1)
        remains = await remains_of(journal, "17")
        assert not remains
        assert f"moved or copied from {away}" in str(remains)
        await give_up_view(journal, "members")
        assert str(await remains_of(journal, "17")) == NOTHING
    await sign_up(journal)
    await journal.forget("17")
    assert await views_left(journal) == ["members"]


@pytest.mark.parametrize("story", ["the original is deleted", "the copy is deleted", "moved back"])
async def test_a_folder_that_is_gone_is_a_doubt_and_holds_no_erasure_up(journal, tmp_path, story):
    (first := tmp_path / "first").mkdir()
    await project(journal, first / "view.db")
    (shutil.move if story == "moved back" else shutil.copytree)(first, second := tmp_path / "second")
    await project(journal, second / "view.db")
    gone, kept = (first, second) if story == "the original is deleted" else (second, first)
    if story == "moved back":
        gone.rename(kept)
    else:
        shutil.rmtree(gone)
    await journal.forget("17")
    await project(journal, kept / "view.db")
    assert f"moved or copied from {gone}" in str(await wait_until_forgotten(journal, "17", timeout=0))


async def test_giving_up_a_former_place_keeps_the_present_one_that_has_not_erased_yet(journal, tmp_path, caplog):
    (old := tmp_path / "old").mkdir()
    await project(journal, old / "view.db")
    await project(journal, old.rename(tmp_path / "new") / "view.db")
    await journal.forget("17")
    await give_up_view(journal, "members")
    assert await views_left(journal) == ["members"]
    assert "give it up again" in caplog.text
    await give_up_view(journal, "members")
    assert await views_left(journal) == []


async def test_an_original_that_ran_beside_its_copy_counts_after_it_has_stopped(journal, tmp_path):
    one, two = (ascii((host, 1, 2, f"/{host}/view.db")) for host in ("one", "two"))
    async with running(journal, tmp_path / "one.db", place=one):
        pass
    copy = shutil.copy(tmp_path / "one.db", tmp_path / "two.db")
    async with running(journal, tmp_path / "one.db", place=one):
        await until(lambda: heartbeats(journal))
        async with running(journal, copy, place=two):
            pass
    await journal.forget("17")
    async with running(journal, copy, place=two):
        assert await views_left(journal) == ["members"]


async def test_a_volume_in_a_new_container_stays_one_view(journal, tmp_path, monkeypatch, caplog):
    await project(journal, tmp_path / "view.db")
    monkeypatch.setattr("platform.node", lambda: "next container")
    async with running(journal, tmp_path / "view.db"):
        await journal.forget("17")
        assert str(await wait_until_forgotten(journal, "17")) == NOTHING
    assert not caplog.messages


async def test_a_running_clone_of_a_disk_is_named_until_it_has_purged_its_own_files(journal, tmp_path):
    one, two = (ascii((host, 1, 2, "/data/view.db")) for host in ("one", "two"))
    async with running(journal, tmp_path / "one.db", place=one):
        pass
    clone, may_erase = shutil.copy(tmp_path / "one.db", tmp_path / "two.db"), anyio.Event()
    async with running(journal, clone, place=two, may_erase=may_erase):
        await journal.forget("17")
        async with running(journal, tmp_path / "one.db", place=one):
            await until_remains(journal, lambda remains: remains or "on two" in str(remains))
            may_erase.set()
            await until_remains(journal, lambda remains: str(remains) == NOTHING)
            assert b"ada@example.org" not in clone.read_bytes()


async def test_a_restored_view_is_named_until_its_projection_runs(journal, tmp_path):
    await project(journal, path := tmp_path / "view.db")
    backup = shutil.copy(path, tmp_path / "backup")
    await journal.forget("17")
    await project(journal, path)
    backup.replace(path)
    remains, result = await remains_of(journal, "17"), await forget(tmp_path, "17", "--check")
    assert (bool(remains), result.exit_code) == (False, 0)
    for answer in (str(remains), result.stdout):
        assert f"view members: no running worker confirms it in {path}" in answer
        assert "nothing remains" not in answer
        assert NOT_CHECKED in answer
    async with running(journal, path):
        await until_remains(journal, lambda remains: str(remains) == NOTHING)
    assert (await remains_of(journal, "17")).doubts


async def test_a_view_that_is_restored_under_its_worker_counts_again(journal, tmp_path, monkeypatch):
    monkeypatch.setattr(erasing, "WORKER_RENEW_SECONDS", 0.02)
    async with running(journal, tmp_path / "view.db") as view:
        old = await view.offset("members"), await view.lineage("members")
        await journal.forget("17")
        await wait_until_forgotten(journal, "17")
        async with view.transaction("members", await view.offset("members")) as restoring:
            restoring.reached, restoring.lineage = old
        with anyio.fail_after(PATIENCE):  # a feed that is still busy erases again at once
            while not await remains_of(journal, "17") and await view.lineage("members") == old[1]:  # noqa: ASYNC110
                await anyio.sleep(0.01)


async def test_a_view_in_another_system_is_named_but_none_in_memory(journal):
    for name, target in (("index", AtLeastOnce([], JournalOffsets(journal))), ("cache", InMemory(list))):
        projection = Projection(name, journal, target)
        projection.on(SignedUpLate)(lambda record, view: view.append(record.data.email))
        projection.on_forgotten(lambda person, view: view.clear())
        await journal.forget("17")
        await projection.catch_up()
    [doubt] = (await remains_of(journal, "17")).doubts
    assert doubt.startswith("view index:")


async def test_a_restored_journal_says_that_it_may_lack_views(journal, tmp_path):
    await back_up(tmp_path / "shop.db", tmp_path / "backup")
    await restore(tmp_path / "backup", tmp_path / "restored.db")
    async with Journal.open(tmp_path / "restored.db", keys=tmp_path / "keys.db") as restored:
        await restored.forget("17")
        assert "If its keys were restored too" in str(await wait_until_forgotten(restored, "17", timeout=0))


async def test_the_stored_notes_of_a_former_place_with_a_worker_are_read(journal):
    await journal.forget("17")
    for each in json.loads((Path(__file__).parents[2] / "data/stored/view-places-1.json").read_text()):
        assert await views_left(journal) == []
        note = StoredSnapshot(each["id"], 1, StoredType(*each["type"]), journal.now(), bytes.fromhex(each["payload"]))
        await journal.store.save_snapshot(note)
        assert "view members" in str(await remains_of(journal, "17"))
    assert await views_left(journal) == ["members"]


async def test_a_person_whom_plain_copies_have_lost_is_a_doubt_about_a_running_target(tmp_path):
    def mailing(journal):
        mails = Projection("mails", journal, AtLeastOnce(sent, JournalOffsets(journal)))
        mails.on(SignedUpLate)(lambda record, sent: sent.append(record.data.email))
        mails.on_forgotten(lambda person, sent: sent.clear())
        return mails

    sent = []
    (before := tmp_path / "before").mkdir()
    async with opened(before) as journal:
        await mailing(journal).catch_up()
    after = shutil.copytree(before, tmp_path / "after")
    async with opened(before) as journal:
        await sign_up(journal)
        await mailing(journal).catch_up()
    async with opened(after) as journal, mailing(journal).running():
        await journal.forget("17")
        await until_remains(journal, lambda remains: "is not running" not in str(remains))
        (doubt,) = (await remains_of(journal, "17")).doubts
    assert sent
    assert "no key and no erasure" in doubt
    assert "mails" in doubt
