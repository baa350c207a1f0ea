"""What every part with a connection to PostgreSQL must do, with every driver. `parts.py` lists the parts."""

from contextlib import closing

import anyio
import psycopg2
import pytest

from tests.helpers.waiting import until
from tests.integration.reaching.parts import PARTS
from tests.integration.reaching.places import Place

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.parametrize("opened", PARTS.values(), ids=PARTS)]

TERMINATE = "pg_terminate_backend(pid, 30000)"


async def test_it_finds_the_primary_and_assumes_its_role_in_a_database_in_sql_ascii(pair, opened):
    place = Place(pair, encoding="SQL_ASCII")
    place.hosts = [pair.primary.folder / "absent", pair.standby.folder, pair.primary.folder]
    async with opened(place) as part:
        await part.write("thé 茶")
        assert await part.read() == ["thé 茶"]
        assert place.sql(f"SELECT relowner::regrole::text FROM pg_class WHERE oid = '{part.table}'::regclass") == [
            ("owner",)
        ]
    await until(lambda: not place.signal("pid"))  # it has closed its connections


async def test_it_outlasts_lost_connections_a_read_only_spell_and_a_cancelled_statement(pair, opened):
    place = Place(pair)
    async with opened(place) as part:
        await part.write("1 before")
        assert place.signal(TERMINATE)
        await part.write("2 lost")

        refusals = place.logged("in a read-only transaction")
        place.sql(f"ALTER DATABASE {place.name} SET default_transaction_read_only = on")
        place.signal(TERMINATE)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(part.write, "3 read-only")
            await until(lambda: place.logged("in a read-only transaction") > refusals)
            place.sql(f"ALTER DATABASE {place.name} RESET default_transaction_read_only")

        async with anyio.create_task_group() as tasks:
            with closing(psycopg2.connect(place.operators_url)) as blocking:
                # In a thread, because the part may need the event loop to release a lock of its own.
                await anyio.to_thread.run_sync(blocking.cursor().execute, f"LOCK {part.table} IN SHARE MODE")
                cancelled = place.logged("canceling statement")
                tasks.start_soon(part.write, "4 cancelled")  # a statement timeout has the same code
                await until(lambda: place.signal("pg_cancel_backend(pid)", "wait_event_type = 'Lock'"))
                await until(lambda: place.logged("canceling statement") > cancelled)

        assert await part.read() == ["1 before", "2 lost", "3 read-only", "4 cancelled"]
