"""The database of an outbox goes back within a batch, and a pooler hides that from the relay."""

from contextlib import suppress

import pytest

from calliope import Journal
from calliope.domain import Outbox
from calliope.domain.outbox.storing import Storing
from calliope.domain.outbox.table import Table
from tests.helpers import postgres
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought

psycopg = pytest.importorskip("psycopg")

from tests.helpers.pgbouncer import pgbouncer  # noqa: E402 - it needs psycopg

pytestmark = [pytest.mark.anyio, pytest.mark.parametrize("servers", [postgres], indirect=True, ids=["postgres"])]


@pytest.mark.parametrize(
    ("owner", "step", "journal_url"),
    [(Table, "begin", "memory://"), (Table, "begin", ""), (Storing, "_append", ""), (Table, "delete", "")],
)
async def test_behind_a_pooler_the_journal_gets_the_events_of_just_the_kept_transactions(
    servers, monkeypatch, owner, step, journal_url
):
    outbox, original = Outbox(Bought), getattr(owner, step)

    def order(item):
        with psycopg.connect(servers.main.url) as connection:
            outbox.create_table(connection)
            outbox.add(connection, "order", Bought(item))

    def answers():
        with suppress(psycopg.Error), psycopg.connect(url) as connection:
            return connection.execute("SELECT 1").fetchone()

    async def after_a_failover(*arguments):
        monkeypatch.setattr(owner, step, original)
        await servers.go_back()
        await until(answers)
        return await original(*arguments)

    async with servers.open():
        order("kept")
    await servers.back_up()
    order("lost")
    monkeypatch.setattr(owner, step, after_a_failover)
    with pgbouncer(servers.main.url, size=3) as url:
        async with Journal.open(journal_url or url, durability="relaxed") as journal:
            await outbox.relay(journal, url).catch_up()
            assert await journal.event_stream("order", Bought).query().run_collect() == [Bought("kept")]
