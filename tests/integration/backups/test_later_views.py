"""`remains_of` counts the views that a restored journal has never seen, and the copies of a view."""

import shutil
from pathlib import Path
from urllib.parse import quote

import anyio
import pytest

from calliope import Journal
from calliope.copying import back_up
from calliope.domain import AtLeastOnce, JournalOffsets, Projection
from calliope.inspection import give_up_view, remains_of
from calliope.personal.key_store import Key
from calliope.personal.view_list import ListedView, ViewList
from tests.helpers import postgres
from tests.integration.backups.restores import SAMPLE, SignedUpLate, project, restore_unnoted, sign_up, views_left

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("store", ["sqlite", "postgres", "nats"])
@pytest.mark.parametrize("story", ["new", "given up before the backup", "deleted"])
async def test_views_from_after_the_backup_count_until_they_are_done(new_url, store, story, tmp_path):
    first, second, keys = new_url(store), new_url(store), new_url("postgres" if store == "postgres" else "sqlite")
    async with Journal.open(first, keys=keys) as journal:
        await sign_up(journal)
        if story == "given up before the backup":
            await project(journal, tmp_path / "late.db")
            await give_up_view(journal, "members")
        await project(journal, tmp_path / "early.db")
        await back_up(first, tmp_path / "backup")
        await project(journal, tmp_path / "late.db")
        mails = Projection("mails", journal, AtLeastOnce([], JournalOffsets(journal)))
        mails.on(SignedUpLate)(lambda record, sent: sent.append(record.data.email))
        await mails.catch_up()
    await restore_unnoted(tmp_path / "backup", second)
    async with Journal.open(second, keys=keys) as journal:
        await journal.forget("17")
        assert await views_left(journal) == ["mails", "members"]
        await give_up_view(journal, "mails")
        await project(journal, tmp_path / "early.db")
        assert await views_left(journal) == ["members"]
        if story == "deleted":
            (tmp_path / "late.db").unlink()
        await project(journal, tmp_path / "late.db")
        assert not await remains_of(journal, "17")


@pytest.mark.parametrize("order", [("view.db", "copy.db"), ("copy.db", "view.db")])
async def test_a_copy_of_a_view_counts_apart_from_its_original(order, tmp_path):
    async with Journal.open("memory://", keys=tmp_path / "keys.db") as journal:
        await sign_up(journal)
        await project(journal, tmp_path / "view.db")
        shutil.copy(tmp_path / "view.db", tmp_path / "copy.db")
        await project(journal, tmp_path / "copy.db")
        await journal.forget("17")
        for name in order:
            assert await views_left(journal) == ["members"]
            await project(journal, tmp_path / name)
        assert not await remains_of(journal, "17")


async def test_a_moved_view_stays_one_view(tmp_path):
    async with Journal.open("memory://", keys=tmp_path / "keys.db") as journal:
        await sign_up(journal)
        await project(journal, tmp_path / "view.db")
        await journal.forget("17")
        await project(journal, (tmp_path / "view.db").rename(tmp_path / "moved.db"))
        assert not await remains_of(journal, "17")


@pytest.mark.parametrize("move", [("copy.db", "view.db"), ("copy.db", "moved.db"), ("view.db", "retired")])
async def test_a_copy_or_an_original_that_has_left_its_place_ends_with_a_warning(move, tmp_path, caplog):
    async with Journal.open("memory://", keys="memory://") as journal:
        await sign_up(journal)
        await project(journal, tmp_path / "view.db")
        await project(journal, shutil.copy(tmp_path / "view.db", tmp_path / "copy.db"))
        (tmp_path / move[0]).replace(tmp_path / move[1])
        await journal.forget("17")
        for path in sorted(tmp_path.glob("*.db")):
            assert await views_left(journal) == ["members"]
            await project(journal, path)
        assert not await remains_of(journal, "17")
    [warning] = caplog.messages
    assert move[0] in warning


async def restored_before(folder: Path, *copies: str) -> Journal:
    """Return a journal whose backup is older than `view.db` and its copies."""
    async with Journal.open(folder / "first.db", keys=folder / "keys.db") as journal:
        await sign_up(journal)
        await back_up(folder / "first.db", folder / "backup")
        await project(journal, folder / "view.db")
        for name in copies:
            await project(journal, shutil.copy(folder / "view.db", folder / name))
    await restore_unnoted(folder / "backup", str(folder / "second.db"))
    return Journal.open(folder / "second.db", keys=folder / "keys.db")


async def test_a_copy_that_runs_first_after_a_restore_does_not_report_for_its_original(tmp_path):
    async with await restored_before(tmp_path, "copy.db") as journal:
        await journal.forget("17")
        await project(journal, tmp_path / "copy.db")
        assert await views_left(journal) == ["members"]
        await project(journal, tmp_path / "view.db")
        assert not await remains_of(journal, "17")


@pytest.mark.parametrize("prefix", ["calliope:erased-by:", "calliope:erased:"])
async def test_a_slow_question_does_not_replace_a_newer_report(prefix, tmp_path, monkeypatch):
    async with await restored_before(tmp_path) as journal:
        await journal.forget("17")
        save = type(journal.store).save_snapshot

        async def overtaken(store, snapshot):
            if snapshot.snapshot_id.startswith(prefix):
                monkeypatch.undo()
                await project(journal, tmp_path / "view.db")
            await save(store, snapshot)

        monkeypatch.setattr(type(journal.store), "save_snapshot", overtaken)
        assert not await remains_of(journal, "17")


async def test_the_view_of_a_restore_on_trial_is_named_and_can_be_given_up(tmp_path, caplog):
    async with await restored_before(tmp_path) as trial:
        await project(trial, tmp_path / "trial.db")
    async with Journal.open(tmp_path / "first.db", keys=tmp_path / "keys.db") as journal:
        await journal.forget("17")
        await project(journal, tmp_path / "view.db")
        assert await views_left(journal) == ["members"]
        assert caplog.text.count("trial.db") == 1
        await give_up_view(journal, "members")
        assert not await remains_of(journal, "17")


@pytest.mark.parametrize("read_only", ["off", "on"], ids=["no right to insert", "a read-only server"])
async def test_a_projection_that_cannot_add_keys_runs_with_one_warning(read_only, postgres_url, tmp_path, caplog):
    psycopg, role = pytest.importorskip("psycopg"), postgres.new_schema()
    path, keys = tmp_path / "journal.db", postgres.url_of_schema(postgres_url, role)
    async with Journal.open(path, keys=keys) as journal:
        await sign_up(journal)
        with psycopg.connect(postgres_url, autocommit=True) as sql:
            sql.execute(f"CREATE ROLE {role}; GRANT USAGE ON SCHEMA {role} TO {role}")
            sql.execute(f"GRANT SELECT ON ALL TABLES IN SCHEMA {role} TO {role}")
        options = quote(f"-c role={role} -c default_transaction_read_only={read_only}")
        async with Journal.open(path, keys=f"{keys}&options={options}&timeout=2") as worker:
            with anyio.fail_after(60):
                await project(worker, tmp_path / "view.db")
                await journal.forget("17")
                assert await views_left(journal) == ["members"]
                await project(worker, tmp_path / "view.db")
        assert not await remains_of(journal, "17")
    assert caplog.text.count("cannot list its view") == 1


async def test_concurrent_writers_extend_a_stored_list():
    async with Journal.open("memory://", keys="memory://") as journal:
        await journal.keyring.add([Key(*map(bytes.fromhex, pair)) for pair in SAMPLE["views"]])
        listed, new = ViewList(journal.keyring, "0123456789abcdef"), [ListedView("x" * size) for size in range(40)]
        async with anyio.create_task_group() as tasks:
            for view in new:
                tasks.start_soon(listed.add, view)
        first, *others = await listed.views(await listed.entries())
        assert (first, sorted(others)) == (ListedView("members", "0f" * 16, "here"), new)
