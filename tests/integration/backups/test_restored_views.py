"""After a restore, a view continues or is rebuilt, also if the last event that it has seen was deleted."""

import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from calliope import Journal
from calliope.copying import back_up, restore
from calliope.domain import InMemory
from calliope.domain.projections.lineage import Lineage
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from calliope.stores.restoring import Restore, last_restore
from examples.demo.postgres_server import postgres_programs
from tests.helpers.postgres import new_schema, url_of_schema
from tests.integration.backups.restores import items_in
from tests.integration.backups.shop import buy

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
async def test_a_view_of_lost_events_is_rebuilt_although_their_position_was_deleted(new_url, store, tmp_path):
    view, first, second = InMemory[list[str]](list), new_url("sqlite"), new_url(store)
    async with Journal.open(first) as journal:
        await buy(journal, "tea")
        await back_up(first, tmp_path / "backup")
        await buy(journal, "lost", "gone")
        await items_in(view, journal)
    await restore(tmp_path / "backup", second)
    async with Journal.open(second) as journal:
        await buy(journal, "milk", "deleted")
        await journal.delete_stream("order-deleted")
        assert await items_in(view, journal) == ["tea", "milk"]

        await buy(journal, "rice")
        await items_in(view, journal)
        await journal.delete_stream("order-rice")
        assert await items_in(view, journal) == ["tea", "milk", "rice"]  # a second rebuild would drop it


@pytest.mark.parametrize("restores_older_first", [False, True])
async def test_a_view_continues_only_if_the_backup_has_its_past(new_url, restores_older_first, tmp_path):
    view, first, second, third = InMemory[list[str]](list), *[new_url("sqlite") for _ in range(3)]
    async with Journal.open(first) as journal:
        await buy(journal, "tea")
        await back_up(first, tmp_path / "older")
        await buy(journal, "deleted")
        await items_in(view, journal)
        await journal.delete_stream("order-deleted")
        await back_up(first, tmp_path / "newer")
    if restores_older_first:
        await restore(tmp_path / "older", second)
        async with Journal.open(second) as journal:
            await buy(journal, "lost")
            assert await items_in(view, journal) == ["tea", "lost"]
    await restore(tmp_path / "newer", third)
    async with Journal.open(third) as journal:
        assert await items_in(view, journal) == (["tea"] if restores_older_first else ["tea", "deleted"])


@pytest.fixture(params=["sqlite", "postgres"])
def own_tools(request, tmp_path):
    """A journal's URL, and functions that back it up and restore it with the tools of its database."""
    if request.param == "sqlite":
        path, copy = tmp_path / "journal.db", tmp_path / "copy.db"

        def save() -> None:
            with (
                closing(apsw.Connection(str(path))) as source,
                closing(apsw.Connection(str(copy))) as target,
                target.backup("main", source, "main") as backup,
            ):
                backup.step()

        def put_back() -> None:
            for each in tmp_path.glob("journal.db*"):
                each.unlink()
            shutil.copy(copy, path)

        return path, save, put_back
    server, schema, dump = request.getfixturevalue("postgres_url"), new_schema(), tmp_path / "dump"

    def run(program: str, *arguments: object) -> None:
        subprocess.run([(postgres_programs() or Path()) / program, f"--dbname={server}", *arguments], check=True)

    return (
        url_of_schema(server, schema),
        lambda: run("pg_dump", "--format=custom", f"--schema={schema}", f"--file={dump}"),
        lambda: run("pg_restore", "--clean", "--single-transaction", dump),
    )


async def test_a_view_notices_a_restore_by_the_tools_of_the_database(own_tools):
    url, save, put_back = own_tools
    view, behind = InMemory[list[str]](list), InMemory[list[str]](list)
    async with Journal.open(url) as journal:
        await buy(journal, "tea", "old")
        await items_in(behind, journal)
    save()
    async with Journal.open(url) as journal:
        await buy(journal, "lost", "gone")
        await items_in(view, journal)
    put_back()
    async with Journal.open(url) as journal:
        await buy(journal, "milk", "deleted")
    async with Journal.open(url) as journal:
        for item in ("old", "deleted"):
            await journal.delete_stream(f"order-{item}")
        assert await items_in(view, journal) == ["tea", "milk"]
        assert await items_in(behind, journal) == ["tea", "old", "milk"]  # the backup has its past, so it continues


async def test_the_stored_place_of_a_journal_is_read(new_url):
    url = new_url("postgres")
    async with Journal.open(url) as journal:
        await buy(journal, "tea")
        stored = StoredSnapshot("calliope:place", 0, StoredType("calliope.place", 1), 0, b"\xa31 2")
        await journal.store.save_snapshot(stored)
    async with Journal.open(url) as journal:
        assert (await last_restore(journal.store)).position == 1


def test_the_stored_lineage_names_the_restore():
    text = "journal 7 123 restored=0a1b2c3d forgotten=2 disordered version=3"
    assert Lineage.parse(text) == Lineage("journal 7 123", 2, is_disordered=True, version=3, restore="0a1b2c3d")
    assert str(Lineage.parse(text)) == text


async def test_the_stored_record_of_a_restore_is_read():
    payload = bytes.fromhex("93a83061316232633364a007")
    async with Journal.open("memory://") as journal:
        stored = StoredSnapshot("calliope:restored", 0, StoredType("calliope.restored", 1), 0, payload)
        await journal.store.save_snapshot(stored)
        assert await last_restore(journal.store) == Restore("0a1b2c3d", "", 7)
