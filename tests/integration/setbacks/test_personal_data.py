"""Keys and erasures in programs that keep running while their server goes back."""

import anyio
import pytest

from calliope import Journal
from calliope.domain import Projection
from calliope.domain.sql_view import SqlView
from calliope.inspection import wait_until_forgotten
from calliope.personal import key_cache
from tests.helpers import postgres
from tests.integration.setbacks.programs import Enrolled, enrol

pytestmark = [pytest.mark.anyio, pytest.mark.parametrize("servers", [postgres], indirect=True, ids=["postgres"])]


async def test_waiting_writes_are_encrypted_again_if_their_key_is_lost(servers, monkeypatch):
    monkeypatch.setattr(key_cache, "CHECK_SECONDS", 3_600)  # so that both are encrypted while the server is down
    url, event = servers.main.url, Enrolled("ben", "ben@example.org")
    async with Journal.open(url, keys=url, durability="relaxed") as journal, anyio.create_task_group() as tasks:

        async def write():
            tasks.start_soon(enrol, journal, "ben")
            tasks.start_soon(journal.persist_all, journal.event_stream("people", Enrolled).change(event))

        await servers.back_up()
        await enrol(journal, "ben")
        await servers.go_back(write)
    async with Journal.open(url, keys=url) as journal:
        assert await journal.event_stream("people", Enrolled).query().run_collect() == [event, event]


async def test_a_key_that_its_own_server_has_lost_is_not_used_again(servers, monkeypatch, tmp_path):
    monkeypatch.setattr(key_cache, "CHECK_SECONDS", 0)
    async with Journal.open(tmp_path / "club.db", keys=servers.main.url) as journal:
        await servers.back_up()
        await enrol(journal, "ben")
        await servers.go_back()
        await enrol(journal, "ben")
    async with Journal.open(tmp_path / "club.db", keys=servers.main.url) as journal:
        assert (await journal.event_stream("people", Enrolled).query(after=1).run_first()).email == "ben@example.org"


async def test_an_erasure_with_the_number_of_a_lost_one_reaches_a_running_view(servers, tmp_path):
    async with (
        Journal.open(servers.main.url, keys=tmp_path / "keys.db", durability="relaxed") as journal,
        SqlView(tmp_path / "view.db", "CREATE TABLE IF NOT EXISTS member (id TEXT, email TEXT)") as table,
    ):
        view = Projection("members", journal, table)
        view.on(Enrolled)(lambda new, rows: rows.write("INSERT INTO member VALUES (:id, :email)", **vars(new.data)))
        view.on_forgotten(lambda name, rows: rows.write("DELETE FROM member WHERE id = :id", id=name))
        await enrol(journal, "ada", "ben", "cleo", "dan")
        await servers.back_up()
        async with view.running():
            for name in ("ada", "ben", "cleo"):
                if name == "cleo":
                    await servers.go_back()
                await view.wait_for(await journal.head(), timeout=60)
                await journal.forget(name)
                with anyio.fail_after(120):
                    await wait_until_forgotten(journal, name)
            assert await table.fetch("SELECT id FROM member WHERE email LIKE '%@example.org'") == [("dan",)]
