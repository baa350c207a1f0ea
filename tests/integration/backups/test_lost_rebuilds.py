"""The database of a view goes back to before a `rebuild()`, which has changed neither its offset nor its version."""

import json
import shutil
from pathlib import Path

import pytest
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import Journal, StorageError
from calliope.domain import InMemory, Projection
from calliope.domain.projections import builds, stored_view
from calliope.domain.projections.rebuilds.requests import RebuildRequests
from calliope.domain.sql_view import SqlView
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from tests import postgres
from tests.integration.backups.shop import Bought, buy
from tests.outboxes import until

pytestmark = pytest.mark.anyio

TABLE = "CREATE TABLE IF NOT EXISTS item (name TEXT)"
WARNING = "has a view from before a rebuild()"
EARLIER = "continues a view of 0.3.0 or earlier"


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as journal:
        await buy(journal, "tea")
        yield journal


@pytest.fixture(params=["sqlite", "postgres"])
async def view(request, new_url):
    database = new_url("sqlite")
    if request.param == "postgres":
        url, schema = request.getfixturevalue("postgres_url"), postgres.new_schema()
        with pytest.importorskip("psycopg").connect(url, autocommit=True) as sql:
            sql.execute(f"CREATE SCHEMA {schema}")
        database = f"{url}{'&' if '?' in url else '?'}options=-csearch_path%3D{schema}"
    async with SqlView(database, TABLE) as view:
        yield view


def items(journal, view, spell=str.upper, **options):
    projection = Projection("items", journal, view, **options)
    projection.on(Bought)(lambda record, rows: rows.write("INSERT INTO item VALUES (:n)", n=spell(record.data.item)))
    return projection


async def backed_up(view):
    """Return a function that restores the present rows."""
    saved = {table: await view.fetch(f"SELECT * FROM {table}") for table in ("item", "calliope_projection")}

    async def restore():
        async with view._connections.writing().begin() as connection:
            for table, rows in saved.items():
                await connection.exec_driver_sql(f"DELETE FROM {table}")
                for row in rows:
                    values = ", ".join("NULL" if each is None else f"'{each}'" for each in row)
                    await connection.exec_driver_sql(f"INSERT INTO {table} VALUES ({values})")

    return restore


async def names(view):
    return [row.name for row in await view.fetch("SELECT name FROM item ORDER BY name")]


@pytest.mark.parametrize("rebuilds", [1, 2])
@pytest.mark.parametrize("later", [[], ["jam"]], ids=["same position", "earlier position"])
async def test_each_start_warns_until_the_next_rebuild(journal, view, rebuilds, later, caplog):
    await items(journal, view, str.lower).catch_up()
    restore = await backed_up(view)
    await buy(journal, *later)
    for _ in range(rebuilds):
        await items(journal, view).rebuild()
    await items(journal, view).catch_up()
    assert WARNING not in caplog.text
    await restore()
    for count in (1, 2):
        await items(journal, view).catch_up()
        assert (caplog.text.count(WARNING), "tea" in await names(view)) == (count, True)
    await items(journal, view).rebuild()
    await items(journal, view).catch_up()
    assert (caplog.text.count(WARNING), "TEA" in await names(view)) == (2, True)


async def test_a_running_worker_warns_of_each_restore_after_a_requested_rebuild(journal, view, monkeypatch, caplog):
    monkeypatch.setattr(builds, "WATCH_SECONDS", 0.01)
    await items(journal, view, str.lower).catch_up()
    restore, requests = await backed_up(view), RebuildRequests(journal, "items")
    async with items(journal, view).running():
        for count in (1, 2):
            await requests.wait_for_answer(await requests.request())
            assert caplog.text.count(WARNING) == count - 1
            await restore()
            await until(lambda count=count: caplog.text.count(WARNING) == count)


@pytest.mark.parametrize("is_own", [True, False], ids=["its own rebuild", "one before its start"])
async def test_a_running_worker_warns_although_the_note_is_lost_too(journal, view, is_own, monkeypatch, caplog):
    monkeypatch.setattr(builds, "WATCH_SECONDS", 0.01)
    await items(journal, view, str.lower).catch_up()
    restore, old, worker = await backed_up(view), await view.build("items"), items(journal, view)
    await (worker if is_own else items(journal, view)).rebuild()
    await journal.snapshots.delete_snapshots(f"calliope:replaced-build:{old}:items")
    async with worker.running():
        await until(lambda: worker._run.parts.view.progress.is_live)
        assert WARNING not in caplog.text
        await restore()
        await until(lambda: WARNING in caplog.text)


async def test_a_later_backup_is_replaced_too_if_an_earlier_one_is_rebuilt(journal, view, caplog):
    await items(journal, view, str.lower).catch_up()
    restore_first = await backed_up(view)
    await items(journal, view, str.lower).rebuild()
    restore_second = await backed_up(view)
    await restore_first()
    await items(journal, view).rebuild()
    await items(journal, view).catch_up()
    assert WARNING not in caplog.text
    await restore_second()
    await items(journal, view).catch_up()
    assert WARNING in caplog.text


async def test_copies_that_are_both_rebuilt_cause_no_warning(journal, tmp_path, caplog):
    async with SqlView(tmp_path / "first.db", TABLE) as view:
        await items(journal, view).catch_up()
    shutil.copy(tmp_path / "first.db", tmp_path / "copy.db")
    for step in (Projection.rebuild, Projection.catch_up):
        for name in ("first.db", "copy.db"):
            async with SqlView(tmp_path / name, TABLE) as view:
                await step(items(journal, view))
    assert WARNING not in caplog.text


async def test_a_worker_catches_up_if_another_task_reads_the_restored_offset_first(journal, view, monkeypatch):
    monkeypatch.setattr(stored_view, "WATCH_SECONDS", 0.5)

    async def is_whole():
        return await names(view) == ["JAM", "TEA"]

    await items(journal, view).catch_up()
    restore = await backed_up(view)
    await buy(journal, "jam")
    async with items(journal, view).running() as worker:
        await until(lambda: worker._run.parts.view.progress.is_live)
        await restore()
        await worker._run.parts.view.load()  # as the rebuild for an erasure does
        await until(is_whole)


async def test_a_rebuild_for_a_new_version_neither_hides_a_lost_one_nor_leaves_its_warning(journal, view, caplog):
    await items(journal, view).catch_up()
    await items(journal, view, str.lower, version=2).catch_up()
    restore = await backed_up(view)
    await items(journal, view, version=2).rebuild()
    await restore()
    for version in (2, 3, 3):
        await items(journal, view, version=version).catch_up()
        assert caplog.text.count(WARNING) == 1


async def test_other_views_of_the_projection_and_an_empty_backup_cause_no_warning(journal, view, tmp_path, caplog):
    await view.claim("items")
    restore = await backed_up(view)
    async with SqlView(tmp_path / "other.db", TABLE) as other:
        await items(journal, other).catch_up()
        await items(journal, view).rebuild()
        await restore()
        for each in (other, view, view):
            await items(journal, each).catch_up()
    assert (WARNING in caplog.text, await names(view)) == (False, ["TEA"])


async def test_an_outage_of_the_journal_after_the_switch_loses_no_note(journal, view, monkeypatch, caplog):
    await items(journal, view, str.lower).catch_up()
    restore, save, errors = await backed_up(view), journal.store.save_snapshot, [StorageError("it is away")]

    async def fail_once(snapshot):
        if "replaced-build" in snapshot.snapshot_id and errors:
            raise errors.pop()
        await save(snapshot)

    monkeypatch.setattr(journal.store, "save_snapshot", fail_once)
    await items(journal, view).rebuild()
    await restore()
    await items(journal, view).catch_up()
    assert (errors, caplog.text.count(WARNING)) == ([], 1)


class OwnTarget:
    def __init__(self):
        self.kept = InMemory(list)
        self.offset, self.lineage, self.transaction = self.kept.offset, self.kept.lineage, self.kept.transaction
        self.rebuilding, self.switch = self.kept.rebuilding, self.kept.switch


async def test_a_requested_rebuild_warns_if_its_target_could_hide_a_restore(journal, view, caplog):
    def projection(target, version=1):
        made = Projection("items", journal, target, version=version)
        made.on(Bought)(lambda record, view: None)
        return made

    for target in (view, InMemory(list)):
        await projection(target).rebuild()
    own = OwnTarget()
    await projection(own).catch_up()
    await projection(own, version=2).catch_up()
    assert "keeps no sign" not in caplog.text
    await projection(own, version=2).rebuild()
    assert caplog.text.count("keeps no sign") == 1


@pytest.mark.parametrize("shapes", ["shapes", "shapes after a rebuild by 0.3.0", "shapes of 0.3.0"])
async def test_the_stored_sample_is_read(journal, view, shapes, caplog):
    sample = json.loads((Path(__file__).parents[2] / "data/stored/builds-1.json").read_text())
    await items(journal, view).catch_up()
    async with view._connections.writing().begin() as connection:
        await connection.exec_driver_sql(f"UPDATE calliope_projection SET shapes = '{sample[shapes]}'")
    note = sample["note of no build" if shapes == "shapes of 0.3.0" else "note"]
    payload = bytes.fromhex(sample["payload"])
    await journal.store.save_snapshot(StoredSnapshot(note, 0, StoredType(*sample["type"]), 0, payload))
    await items(journal, view).catch_up()
    await items(journal, view).rebuild()
    await items(journal, view).catch_up()
    assert caplog.text.count(WARNING) == 1


async def as_of_0_3_0(view):
    async with view._connections.writing().begin() as connection:
        await connection.exec_driver_sql("UPDATE calliope_projection SET shapes = substr(shapes, 1, 12)")


async def test_a_view_of_an_earlier_release_warns_until_its_next_event_and_again_after_a_restore(journal, view, caplog):
    await items(journal, view, str.lower).catch_up()
    await as_of_0_3_0(view)
    restore = await backed_up(view)
    for count in (1, 2):
        await buy(journal, f"item-{count}")
        for _ in range(2):
            await items(journal, view).catch_up()
        assert (caplog.text.count(EARLIER), len(caplog.records)) == (count, count)
        await restore()
    await items(journal, view).rebuild()
    await restore()
    for count in (1, 2):
        await items(journal, view).catch_up()
        assert caplog.text.count(WARNING) == count


async def test_a_view_of_an_earlier_release_does_not_warn_if_it_is_rebuilt_anyway(journal, view, caplog):
    await items(journal, view, str.lower).catch_up()
    await as_of_0_3_0(view)
    for _ in range(2):
        await items(journal, view, version=2).catch_up()
    assert (await names(view), EARLIER in caplog.text) == (["TEA"], False)


async def test_a_view_of_an_earlier_release_that_is_up_to_date_needs_no_write(journal, tmp_path, caplog):
    async with SqlView(tmp_path / "view.db", TABLE) as view:
        await items(journal, view).catch_up()
        await as_of_0_3_0(view)
    engine = create_async_engine(f"sqlite+aiosqlite:///file:{tmp_path}/view.db?mode=ro&uri=true")
    async with SqlView(engine, TABLE) as view:
        await items(journal, view).catch_up()
    await engine.dispose()
    assert caplog.text.count(EARLIER) == 1
