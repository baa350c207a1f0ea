"""Forgotten data are in no file of a database server either, though the rest of the journal is whole."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from sqlalchemy import make_url
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import Journal
from calliope.domain.sql_view import SqlView
from calliope.inspection import lost_keys, remains_of
from replication import Node
from tests.helpers import nats, postgres
from tests.unit.personal.addresses import TABLE, Addresses, addresses, book
from tests.unit.personal.people import ADA, GRACE, Happened, Moved, Registered, files_with, opened
from tests.unit.personal.replicas import emails, has_forgotten, people

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@contextmanager
def postgres_journal(folder: Path) -> Iterator[tuple[str, Path]]:
    with postgres.own_server() as server:
        yield postgres.url_of_schema(server.url, "journal"), server.folder


@contextmanager
def nats_journal(folder: Path) -> Iterator[tuple[str, Path]]:
    with nats.own_server(jetstream=None, more=f'jetstream {{ store_dir: "{folder}/nats" }}') as server:
        yield f"{server.url}/journal", folder / "nats"


@pytest.mark.parametrize("served", [postgres_journal, nats_journal], ids=["postgres", "nats"])
async def test_personal_data_are_in_no_file_of_the_server(served, tmp_path):
    with served(tmp_path) as (url, folder):
        async with Journal.open(url, keys=tmp_path / "keys.db") as journal:
            for command in (Registered("ada", ADA), Registered("grace", GRACE), Moved("ada", "GB"), Moved("ada", "FR")):
                await book(journal).execute("book", command)
            assert (await journal.snapshots.load_snapshot("book", Addresses)).state == {"ada": ADA, "grace": GRACE}
            assert files_with("customer_id", folder)  # so the search can find something
            assert files_with(ADA, folder) == files_with(GRACE, folder) == []
            await journal.forget("ada")
            assert await journal.snapshots.load_snapshot("book", Addresses) is None
        async with Journal.open(url, keys=tmp_path / "keys.db") as journal:
            assert (await book(journal).load("book")).state == {"ada": "", "grace": GRACE}
            events = await journal.event_stream("book", Happened).query().run_collect()
            assert events == [Registered("ada", ""), Registered("grace", GRACE), Moved("ada", "GB"), Moved("ada", "FR")]


@pytest.mark.parametrize("served", [postgres_journal, nats_journal], ids=["postgres", "nats"])
async def test_a_second_journal_on_a_server_forgets_and_loads_its_trimmed_aggregate(served, postgres_url, tmp_path):
    keys = postgres.url_of_schema(postgres_url, postgres.new_schema())
    with served(tmp_path) as (url, _):
        async with Journal.open(url, keys=keys) as journal, Journal.open("memory://", keys=keys) as other:
            for command in [*[Moved("ada", "GB")] * 4, Registered("ada", ADA), *[Moved("ada", "FR")] * 7]:
                await book(journal).execute("book", command)
            assert (await journal.delete_events(prefix="book", needs_snapshot=True)).events == 1
            assert (await remains_of(journal, "ada")).snapshots == ("book",)
            await other.forget("ada")
            assert not await remains_of(journal, "ada")
            assert (await journal.forgotten_count(), await lost_keys(journal)) == (1, [])
            assert (await book(journal).load("book")).state == {"ada": ""}


@pytest.mark.soak
@pytest.mark.parametrize("served", [postgres_journal, nats_journal], ids=["postgres", "nats"])
async def test_a_replica_on_a_server_exchanges_keys_and_forgets(served, postgres_url, tmp_path):
    keys = postgres.url_of_schema(postgres_url, postgres.new_schema())
    with served(tmp_path) as (url, folder):
        async with (
            Node.open(url, replica_id="a", listen="127.0.0.1:0", keys=keys, local=["local"]) as a,
            Node.open("memory://", replica_id="b", peers=[a.address], keys="memory://") as b,
        ):
            local = a.journal.event_stream("local", Happened)
            await local.persist(Registered("ada", ADA))
            await people(a).persist(Registered("ada", ADA))
            await people(b).persist(Registered("grace", GRACE))
            assert await emails(a, 2) == await emails(b, 2) == [ADA, GRACE]
            await b.journal.forget("ada")
            await has_forgotten(a)
            assert await emails(a, 2) == ["", GRACE]
            assert await local.query().run_collect() == [Registered("ada", "")]
            assert files_with(ADA, folder) == []


async def test_a_view_in_postgres_is_built_anew(postgres_url, tmp_path):
    url, schema = make_url(postgres_url).set(drivername="postgresql+psycopg"), postgres.new_schema()
    engine = create_async_engine(url, connect_args={"options": f"-c search_path={schema}"})
    async with engine.begin() as connection:
        await connection.exec_driver_sql(f"CREATE SCHEMA {schema}")
    async with opened(tmp_path) as journal, SqlView(engine, TABLE) as view:
        await journal.event_stream("people", Registered).persist([Registered("ada", ADA), Registered("grace", GRACE)])
        await addresses(journal, view).catch_up()
        await journal.forget("ada")
        await addresses(journal, view).catch_up()
        assert await view.fetch("SELECT id, email FROM person ORDER BY id") == [("ada", ""), ("grace", GRACE)]
    await engine.dispose()
