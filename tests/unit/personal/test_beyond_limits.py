"""Keys and erasures reach every person and view, also if there are more than one event, query or cache holds."""

import pytest

from calliope.personal import forgetting, key_cache, key_file, keyring, view_list
from calliope.personal.view_list import ListedView, ViewList
from tests.unit.personal.people import Happened, Registered, opened
from tests.unit.personal.replicas import agree, emails, has_forgotten, people

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

NAMES = [f"customer-{number}" for number in range(8)]
EVERYBODY = [Registered(name, f"{name}@example.org") for name in NAMES]
ONLY_THE_LAST = [""] * 7 + [EVERYBODY[-1].email]


@pytest.fixture(autouse=True)
def _low_limits(monkeypatch):
    monkeypatch.setattr(forgetting, "KEYS_AT_ONCE", 3)
    monkeypatch.setattr(forgetting.in_portions, "__defaults__", (3,))
    monkeypatch.setattr(key_file, "IDS_AT_ONCE", 2)
    monkeypatch.setattr(key_cache, "KEYS_REMEMBERED_MAX", 2)
    monkeypatch.setattr(keyring, "KEYS_REMEMBERED_MAX", 2)


async def test_many_people_are_forgotten_also_in_a_restored_key_store(tmp_path):
    async def readable(journal):
        return await journal.event_stream("people", Happened).query().map(lambda event: event.email).run_collect()

    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(EVERYBODY)
        assert await readable(journal) == [event.email for event in EVERYBODY]
    backup = (tmp_path / "keys.db").read_bytes()
    async with opened(tmp_path) as journal:
        assert await journal.forget(*NAMES[:-1]) == 7
        assert await readable(journal) == ONLY_THE_LAST
        assert len(await journal.records(types=forgetting.KeysDestroyed).run_collect()) >= 3
    (tmp_path / "keys.db").write_bytes(backup)
    async with opened(tmp_path) as journal:
        assert await readable(journal) == ONLY_THE_LAST


async def test_a_replica_that_comes_late_gets_the_keys_and_erasures_of_many_people(cluster):
    async with cluster.node("a") as a:
        await people(a).persist(EVERYBODY)
        async with cluster.node("b", "a") as b:
            assert await emails(b, len(NAMES)) == [event.email for event in EVERYBODY]
        assert await a.journal.forget(*NAMES[:-1]) == 7
        async with cluster.node("b", "a") as b:
            await has_forgotten(b)
            await agree(a, b)
            assert await emails(b, len(NAMES)) == ONLY_THE_LAST


async def test_the_list_of_views_is_read_to_its_end(tmp_path, monkeypatch):
    monkeypatch.setattr(view_list, "_ENTRIES_AT_ONCE", 2)
    async with opened(tmp_path) as journal:
        listed = ViewList(journal.keyring, "journal")
        for name in "abcde":
            await listed.add(ListedView(name))
        assert len(await listed.entries()) == 5
