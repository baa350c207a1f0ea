"""Keys in a schema of PostgreSQL: the same for all processes, also when the server restarts."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import anyio
import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from calliope import Journal, KeyStoreError, StorageError
from calliope.personal.postgres_keys import PostgresKeys
from tests.helpers import postgres
from tests.helpers.waiting import PATIENCE_SECONDS, until
from tests.unit.personal.people import ADA, GRACE, Happened, Moved, Registered


def test_processes_that_meet_a_person_at_once_use_one_key(postgres_url):
    url = postgres.url_of_schema(postgres_url, postgres.new_schema())

    def keys_of_all(_: int) -> dict:
        keys = PostgresKeys(url)
        try:
            return dict(keys.keys_of([str(number) for number in range(50)]))
        finally:
            keys.close()

    with ThreadPoolExecutor(4) as threads:
        first, *others = threads.map(keys_of_all, range(8))
    assert len(first) == 50
    assert all(other == first for other in others)


def test_closing_does_not_wait_for_a_running_call_and_no_later_call_connects(postgres_url):
    keys = PostgresKeys(postgres.url_of_schema(postgres_url, postgres.new_schema()))
    connection, is_running, has_closed = keys._connection, threading.Event(), threading.Event()
    with ThreadPoolExecutor() as threads:
        running = threads.submit(keys._run, lambda _: is_running.set() or has_closed.wait(PATIENCE_SECONDS))
        assert is_running.wait(PATIENCE_SECONDS)
        waiting = threads.submit(keys.keys_of, ["ada"])
        keys.close()
        has_closed.set()
        assert running.result()
        with pytest.raises(KeyStoreError, match="is closed"):
            waiting.result()
    assert connection.closed


def test_a_destroyed_key_is_remembered_and_its_subject_is_not(postgres_url):
    keys = PostgresKeys(postgres.url_of_schema(postgres_url, postgres.new_schema()))
    made, unknown = keys.keys_of(["ada", "grace"]), bytes(16)
    keys.destroy([made["ada"].id, unknown])
    keys.destroy([made["ada"].id])
    assert keys.find([made["ada"].id, made["grace"].id, unknown, b"1" * 16]) == {
        made["ada"].id: None,
        made["grace"].id: made["grace"].secret,
        unknown: None,
    }
    assert (keys.destroyed_count(), list(keys.ids_of(["ada", "grace"]))) == (2, [made["grace"].id])
    assert keys.keys_of(["ada"])["ada"].id != made["ada"].id
    keys.close()


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio", "trio")
async def test_a_journal_uses_keys_in_postgres(postgres_url, tmp_path):
    keys = postgres.url_of_schema(postgres_url, postgres.new_schema())
    async with Journal.open(tmp_path / "shop.db", keys=keys) as journal:
        people = journal.event_stream("people", Happened)
        await people.persist([Registered("ada", ADA), Registered("grace", GRACE)])
        await journal.forget("ada")
        assert await people.query().run_collect() == [Registered("ada", ""), Registered("grace", GRACE)]
    with pytest.raises(ValueError, match="not in nats://host/keys"):
        Journal.open("memory://", keys="nats://host/keys")


def test_the_store_works_again_after_the_server_did_not(tmp_path):
    with postgres.own_server() as server:
        keys, impatient = PostgresKeys(f"{server.url}&timeout=300"), PostgresKeys(f"{server.url}&timeout=0.05")
        key = keys.keys_of(["ada"])["ada"]
        server.kill()
        with pytest.raises(StorageError):
            impatient.find([key.id])
        with ThreadPoolExecutor(1) as thread:
            waiting = thread.submit(keys.find, [key.id])
            server.start()
        assert waiting.result() == impatient.find([key.id]) == {key.id: key.secret}
        impatient.close()
        keys.close()
        newer = PostgresKeys(server.url)
        newer._run(lambda connection: connection.execute("UPDATE format SET version = 2"))
        newer.close()
        with pytest.raises(KeyStoreError, match="has format 2"):
            PostgresKeys(server.url)


@pytest.mark.parametrize("was_sampled", [False, True], ids=["new tables", "tables with statistics"])
def test_sql_finds_no_copy_of_a_destroyed_key(postgres_url, was_sampled):
    schema = postgres.new_schema()
    url = postgres.url_of_schema(postgres_url, schema)
    with psycopg.connect(postgres_url, autocommit=True) as sql:

        def copies() -> str:
            sampled = sql.execute("SELECT pg_stats::text FROM pg_stats WHERE schemaname = %s", (schema,)).fetchall()
            return str(sampled + sql.execute("SELECT query FROM pg_stat_activity").fetchall())

        with closing(PostgresKeys(url)) as keys:
            key = keys.keys_of([f"person-{number}" for number in range(50)])["person-17"]
        if was_sampled:
            sql.execute(f"ALTER TABLE {schema}.key ALTER subject SET STATISTICS -1, ALTER secret SET STATISTICS -1")
        sql.execute(f"ANALYZE {schema}.key")
        assert (key.secret.hex() in copies()) == ("person-17" in copies()) == was_sampled
        with closing(PostgresKeys(url)) as keys:
            sql.execute(f"ANALYZE {schema}.key")
            keys.destroy(keys.ids_of(["person-17"]))
            assert key.secret.hex() not in copies()
            assert "person-17" not in copies()
            assert len(keys.subjects()) == 49


def test_keys_use_the_primary_and_follow_a_failover(running):
    schema, role = postgres.new_schema(), postgres.new_schema()
    with postgres.own_server() as other:
        for server in (running, other):
            with psycopg.connect(server.url, autocommit=True) as sql:
                sql.execute(f"CREATE ROLE {role} LOGIN SUPERUSER")
                sql.execute(f"ALTER ROLE {role} SET default_transaction_read_only TO {server is running}")
            PostgresKeys(postgres.url_of_schema(server.url, schema)).close()
        hosts = ",".join(conninfo_to_dict(server.url)["host"] for server in (running, other))
        with closing(PostgresKeys(f"postgresql:///postgres?user={role}&host={hosts}&schema={schema}")) as keys:
            keys.keys_of(["ada"])
            with psycopg.connect(other.url, autocommit=True) as sql:  # the former primary refuses new sessions too
                sql.execute(f"ALTER ROLE {role} SET default_transaction_read_only TO on")
            keys._run(lambda connection: connection.execute("SET default_transaction_read_only TO on"))
            with psycopg.connect(running.url, autocommit=True) as sql:
                assert sql.execute(f"SELECT subject FROM {schema}.key").fetchall() == []
                sql.execute(f"ALTER ROLE {role} RESET ALL")
                keys.keys_of(["grace"])
                assert sql.execute(f"SELECT subject FROM {schema}.key").fetchall() == [("grace",)]


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_the_event_loop_runs_while_a_reader_waits_for_the_server_of_its_keys():
    with postgres.own_server() as server:
        async with Journal.open("memory://", keys=f"{server.url}&timeout=300") as journal:
            people, read = journal.event_stream("people", Happened), []
            await people.persist(Registered("ada", ADA))
            await journal.event_stream("plain", Happened).persist(Moved("ada", "GB"))
            server.kill()
            with pytest.raises(StorageError):  # as a process manager encrypts a command
                journal.keyring.encrypted(b"command", ["grace"])
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(people.query().run_for_each, read.append)
                await until(lambda: journal.keyring._store._is_away)
                with pytest.raises(StorageError, match="waits for its server"):
                    journal.keyring.encrypted(b"command", ["grace"])
                assert await journal.event_stream("plain", Happened).query().run_collect() == [Moved("ada", "GB")]
                assert read == []
                server.start()
            assert read == [Registered("ada", ADA)]
