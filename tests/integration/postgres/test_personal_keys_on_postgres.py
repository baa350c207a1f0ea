"""Keys in a schema of PostgreSQL: the same for all processes, also when the server restarts."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from calliope import Journal, KeyStoreError, StorageError
from calliope.personal.postgres_keys import PostgresKeys
from tests import postgres
from tests.unit.personal.people import ADA, GRACE, Happened, Registered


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
@pytest.mark.parametrize("anyio_backend", ["asyncio", "trio"])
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
        keys = PostgresKeys(server.url)
        key = keys.keys_of(["ada"])["ada"]
        server.kill()
        with pytest.raises(StorageError):
            keys.find([key.id])
        server.start()
        assert keys.find([key.id]) == {key.id: key.secret}
        keys.close()
        newer = PostgresKeys(server.url)
        newer._run(lambda connection: connection.execute("UPDATE format SET version = 2"))
        newer.close()
        with pytest.raises(KeyStoreError, match="has format 2"):
            PostgresKeys(server.url)
