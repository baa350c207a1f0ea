"""After a restore, a view continues or is rebuilt, also if the last event that it has seen was deleted."""

import pytest

from calliope import Journal
from calliope.copying import back_up, restore
from calliope.domain import InMemory, Projection
from calliope.domain.projections.lineage import Lineage
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from calliope.stores.restoring import Restore, last_restore
from tests.integration.backups.shop import Bought, buy

pytestmark = pytest.mark.anyio


async def items_in(view: InMemory[list[str]], journal: Journal) -> list[str]:
    projection = Projection("items", journal, view)
    projection.on(Bought)(lambda record, items: items.append(record.data.item))
    await projection.catch_up()
    return view.view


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
