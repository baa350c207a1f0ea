"""What needs psycopg 3: its connections, also through SQLAlchemy, and keys on a server."""

import subprocess
import sys

import psycopg
import pytest

from calliope.domain import Outbox, OutboxError
from tests.helpers.outboxes import Placed
from tests.helpers.postgres import url_of_schema
from tests.integration.outbox.connections import ROOT, check_async_sqlalchemy, check_sqlalchemy, relayed, use, use_async

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


async def test_psycopg(postgres_url, table):
    outbox = Outbox(Placed, table=table)
    with psycopg.connect(postgres_url) as connection:
        use(outbox, connection)
    async with await psycopg.AsyncConnection.connect(postgres_url) as connection:
        await use_async(outbox, connection)
        await connection.set_autocommit(True)
        with pytest.raises(OutboxError, match="autocommit"):
            await outbox.add_async(connection, "order-%s?", Placed(8))
        async with connection.transaction():
            await outbox.add_async(connection, "order-%s?", Placed(9))
    assert await relayed(outbox, postgres_url) == [0, 2, 0, 2, 9]


@pytest.mark.parametrize("check", [check_sqlalchemy, check_async_sqlalchemy])
async def test_sqlalchemy_with_psycopg(postgres_url, table, check):
    await check(postgres_url.replace("postgresql://", "postgresql+psycopg://"), Outbox(Placed, table=table))


FORKING = """
import asyncio, os, sys
from pathlib import Path
from calliope import Journal
from tests.helpers.outboxes import Registered, Shop

shop = Shop(Path(sys.argv[1]), keys=sys.argv[2])
members = [Registered(name, f"{name}@example.org") for name in ("before", "child", "after")]
shop.add("members", members[0])
if not os.fork():
    shop.add("members", members[1])
    sys.exit()
assert os.wait()[1] == 0
shop.add("members", members[2])
assert not {"django", "sqlalchemy"} & set(sys.modules)

async def main():
    async with Journal.open("memory://", keys=sys.argv[2]) as journal:
        await shop.relay(journal).catch_up()
        assert await journal.event_stream("members", Registered).query().run_collect() == members

asyncio.run(main())
"""


def test_keys_on_a_server_work_before_and_after_a_fork(postgres_url, table, tmp_path):
    keys = url_of_schema(postgres_url, table.partition(".")[0])
    subprocess.run([sys.executable, "-c", FORKING, tmp_path / "shop.db", keys], cwd=ROOT, check=True, timeout=120)
