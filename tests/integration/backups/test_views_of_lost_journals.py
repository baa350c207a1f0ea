"""`remains_of` names the views that have followed a journal with another id, or a person whom a restore has lost."""

import json
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from calliope import Journal
from calliope.copying import back_up, copy_journal, restore
from calliope.domain import AtLeastOnce, InMemory, JournalOffsets, Projection
from calliope.inspection import give_up_view, remains_of, wait_until_forgotten
from calliope.personal.key_store import Key
from tests.integration.backups.restores import SAMPLE, SignedUpLate, project, restore_unnoted, sign_up, views_left

pytestmark = pytest.mark.anyio


@pytest.fixture
async def pair(tmp_path):
    keys = tmp_path / "keys.db"
    async with Journal.open("memory://", keys=keys) as old, Journal.open("memory://", keys=keys) as new:
        await sign_up(old)
        yield old, new


async def doubts(journal: Journal, word: str) -> list[str]:
    return [each for each in (await wait_until_forgotten(journal, "17", timeout=0)).doubts if word in each]


async def fill(journal: Journal, name: str, target) -> None:
    projection = Projection(name, journal, target)
    projection.on(SignedUpLate)(lambda record, view: view.append(record.data.email))
    projection.on_forgotten(lambda person, view: view.clear())
    await projection.catch_up()


async def test_a_view_of_a_replaced_journal_is_named_until_it_has_run_on_the_new_one(pair, tmp_path):
    old, new = pair
    await project(old, tmp_path / "view.db")
    await project(old, shutil.copy(tmp_path / "view.db", tmp_path / "copy.db"))
    await new.forget("17")
    for path in (tmp_path / "copy.db", tmp_path / "view.db"):
        assert str(path) in str(await doubts(new, old.id))
        await project(new, path)
        assert b"ada@example.org" not in path.read_bytes()
    assert not await doubts(new, old.id)


async def test_the_views_of_an_unrelated_journal_hold_nothing_up_and_are_given_up_apart(pair, tmp_path):
    other, own = pair
    await project(other, tmp_path / "other.db")
    await fill(other, "index", AtLeastOnce([], JournalOffsets(other)))
    await fill(other, "cache", InMemory(list))
    await own.forget("17")
    assert len(await doubts(own, other.id)) == 2
    await sign_up(own)
    await project(own, tmp_path / "own.db")
    await own.forget("17")
    for name in ("members", "index", "index"):
        await give_up_view(own, f"{name}@{other.id}")
    assert await views_left(own) == ["members"]
    assert "members" in await views_left(other)
    await give_up_view(own, "members")
    assert not await doubts(own, other.id)


@pytest.mark.parametrize("is_noted", [False, True])
async def test_views_are_named_if_a_restore_has_lost_a_person_and_their_key(tmp_path, is_noted):
    path, keys, view = tmp_path / "first.db", tmp_path / "keys.db", tmp_path / "view.db"
    async with Journal.open(path, keys=keys) as journal:
        await journal.event_stream("people", SignedUpLate).persist(SignedUpLate("18", "bob@example.org"))
        await project(journal, view)
        await fill(journal, "index", AtLeastOnce([], JournalOffsets(journal)))
    await back_up(path, tmp_path / "backup")
    old_keys = shutil.copy(keys, tmp_path / "old-keys.db")
    async with Journal.open(path, keys=keys) as journal:
        await sign_up(journal)
        await project(journal, view)
    await (restore if is_noted else restore_unnoted)(tmp_path / "backup", str(tmp_path / "second.db"))
    async with Journal.open(tmp_path / "second.db", keys=old_keys) as journal:
        assert await journal.forget("17") == 0
        assert await doubts(journal, "view members")
        assert await doubts(journal, "view index")
        assert len(await doubts(journal, "has lost")) == (2 if is_noted else 0)
        await project(journal, view)
        with closing(sqlite3.connect(view)) as database:
            database.execute("VACUUM")
        assert b"ada@example.org" not in view.read_bytes()
        await journal.forget("18")
        await project(journal, view)
        await give_up_view(journal, "index")
        assert "has lost" not in str(await remains_of(journal, "18"))
        assert ("has lost" in str(await remains_of(journal, "17", "18"))) == is_noted


async def test_a_renumbered_copy_counts_the_views_of_its_source_and_names_the_later_ones(pair, tmp_path):
    old, _ = pair
    await project(old, tmp_path / "early.db")
    async with Journal.open(tmp_path / "new.db") as new:
        await copy_journal(old, new, renumber=True)
    await project(old, tmp_path / "late.db")
    async with Journal.open(tmp_path / "new.db", keys=tmp_path / "keys.db") as new:
        await new.forget("17")
        assert await views_left(new) == ["members"]
        await project(new, tmp_path / "early.db")
        [doubt] = await doubts(new, old.id)
        assert "late.db" in doubt


async def test_a_stored_list_of_journals_is_read():
    journals = json.loads((Path(__file__).parents[2] / "data/stored/listed-journals-1.json").read_text())
    async with Journal.open("memory://", keys="memory://") as journal:
        await journal.keyring.add([Key(*map(bytes.fromhex, each)) for each in journals + SAMPLE["views"]])
        assert await doubts(journal, "view members@0123456789abcdef")
