"""Replicas whose journals are on PostgreSQL: a node and other processes use one journal, but never two nodes."""

from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit, urlunsplit

import anyio
import anyio.to_thread
import pytest
from anyio.lowlevel import checkpoint

from calliope import CorruptRecordError, Journal, JournalBusyError, Query, StorageError
from calliope.domain import HomeError
from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres import store as postgres_store
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.replica import log_reader as postgres_log_reader
from calliope.stores.postgres.schema import FORMAT_VERSION
from calliope.stores.replica_store import StoredState
from calliope.testing.log_entries import entries_of, whole_log
from crdts import GCounter, ORSet, VersionVector
from replication import Node
from replication.errors import StaleValueError
from tests.helpers.postgres import new_schema, own_server, url_of_schema
from tests.integration.nodes.node_processes import check_nothing_lost_nothing_twice
from tests.integration.nodes.replicas_on_servers import (
    PATIENCE_SECONDS,
    Written,
    check_logs_without_a_mark_file,
    check_one_log_with_a_mark_file,
    check_one_node_at_a_time,
    check_replicas_of_two_urls_and_a_file,
    check_several_open_journals,
    check_that_a_leaving_log_is_forgotten,
    check_that_a_removed_replica_refuses_other_processes,
    check_that_waits_cover_other_processes,
    check_two_writers_with_one_replica_id,
    names,
    same,
    written_while_killed,
)
from tests.unit.replication.homes.box_office import Sold, halls

pytestmark = pytest.mark.anyio

LEASES = (
    "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND (classid::bigint << 32 | objid::bigint) ="
    " (SELECT hashtextextended(journal_id, 1315923045) FROM journal)"
)
"""The server processes that hold a journal for a node."""

LOG_TABLE_NAMES = "replica, replica_log, log_entry, stream_version, crdt_state, replica_fact"


@pytest.fixture
def url(postgres_url: str) -> str:
    return url_of_schema(postgres_url, new_schema())


@pytest.fixture
def database_names(postgres_url: str) -> Iterator[tuple[str, str]]:
    """The names of two databases, which are deleted at the end."""
    names = f"{new_schema()}_before", f"{new_schema()}_restored"
    yield names
    for name in names:
        of(postgres_url, f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")


def of(url: str, statement: str) -> list[tuple[object, ...]]:
    """Run a statement without the journal."""
    with PostgresAddress.parse(url).connect() as connection:
        cursor = connection.execute(statement.encode())
        return cursor.fetchall() if cursor.description else []


def in_database(url: str, name: str) -> str:
    """Return the URL of another database of a server."""
    return urlunsplit(urlsplit(url)._replace(path=f"/{name}"))


def store_of(holder: Journal | Node) -> PostgresStore:
    store = holder.store if isinstance(holder, Journal) else holder.journal.store
    assert isinstance(store, PostgresStore)
    return store


async def test_replicas_on_two_databases_and_in_a_file_converge(url: str, tmp_path: Path) -> None:
    await check_replicas_of_two_urls_and_a_file(url, tmp_path)


async def test_events_of_several_open_journals_are_numbered_once_and_reach_the_other_replica(
    url: str, tmp_path: Path
) -> None:
    await check_several_open_journals(url, tmp_path)


async def test_two_processes_that_write_with_the_same_replica_id_get_an_error(url: str) -> None:
    await check_two_writers_with_one_replica_id(url)


async def test_a_second_node_on_one_journal_is_rejected_until_the_first_has_ended(url: str) -> None:
    await check_one_node_at_a_time(url)


async def test_a_node_that_cannot_record_which_log_it_writes_does_not_start(url: str) -> None:
    """Without the check, it would continue its old log, whose numbers may already be used."""
    async with Journal.open(url) as journal:
        await store_of(journal).use_log("berlin~1")
    of(
        url,
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'the log stays'; END $$;"
        "CREATE TRIGGER refuse BEFORE UPDATE ON replica FOR EACH ROW"
        " WHEN (NEW.log IS DISTINCT FROM OLD.log) EXECUTE FUNCTION refuse()",
    )
    with pytest.raises(StorageError, match="the log stays"):
        async with Node.open(url, replica_id="berlin", listen="127.0.0.1:0"):
            raise AssertionError("it has started")
    of(url, "DROP TRIGGER refuse ON replica")
    async with Node.open(url, replica_id="berlin", listen="127.0.0.1:0") as node:
        assert store_of(node).log_id not in ("", "berlin~1")


async def test_a_node_that_was_replaced_while_it_was_cut_off_writes_nothing_more_and_ends(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(postgres_store, "LOOK_SECONDS", 0.05)

    async def be_replaced() -> None:
        async with Node.open(url, replica_id="berlin") as node:
            store = store_of(node)
            await node.replicator.update("visits", GCounter, lambda counter: counter.increment())
            of(url, "UPDATE replica SET holder = 'another', version = version + 1")
            with pytest.raises(JournalBusyError, match="nothing was written"):
                await store.save_states([], checkpoint=store.log_tail.position)
            of(url, f"SELECT pg_terminate_backend(pid) FROM ({LEASES}) AS lease")
            await anyio.sleep_forever()

    with anyio.fail_after(PATIENCE_SECONDS):
        with pytest.raises(JournalBusyError, match=r"another node took over .* while this node was disconnected"):
            await be_replaced()
    assert of(url, "SELECT log_position, checkpoint FROM replica") == [(1, 0)]


async def test_a_node_continues_after_it_lost_its_connections(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(postgres_store, "LOOK_SECONDS", 0.01)
    with anyio.fail_after(PATIENCE_SECONDS):
        async with Node.open(url, replica_id="berlin") as node:
            for _ in range(3):
                (before,) = of(url, LEASES)
                of(
                    url,
                    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'calliope'"
                    " AND pid <> pg_backend_pid()",
                )
                await node.replicator.update("visits", GCounter, lambda counter: counter.increment())
                while await anyio.to_thread.run_sync(of, url, LEASES) in ([], [before]):  # noqa: ASYNC110
                    await anyio.sleep(0.01)
            with pytest.raises(JournalBusyError):
                async with Node.open(url, replica_id="berlin"):
                    raise AssertionError("two nodes run on one journal")
            assert (await node.replicator.get("visits", GCounter)).value == 3


async def test_a_database_that_was_restored_is_written_in_a_fresh_log_and_forks_nothing(
    postgres_url: str, database_names: tuple[str, str], tmp_path: Path
) -> None:
    """Other replicas still know the entries that the old log had after the backup, and send them back."""
    before, restored = database_names
    of(postgres_url, f"CREATE DATABASE {before}")
    async with Node.open(tmp_path / "oslo.db", replica_id="oslo", listen="127.0.0.1:0") as oslo:

        async def write(name: str) -> None:
            berlin = Node.open(in_database(postgres_url, before), replica_id="berlin", peers=[oslo.address])
            async with berlin:
                await berlin.journal.replicated_event_stream(
                    "s", Written, replica_id="berlin", follows="observed"
                ).persist(Written(name))
                await berlin.replicator.update(
                    "cart", ORSet, lambda cart: cart.add(name), replicas=2, timeout=PATIENCE_SECONDS
                )
                await same([berlin, oslo])

        with anyio.fail_after(PATIENCE_SECONDS):
            await write("kept")
            of(postgres_url, f"CREATE DATABASE {restored} TEMPLATE {before}")
            await write("lost")
            async with Journal.open(in_database(postgres_url, restored)) as journal:
                clerk = journal.replicated_event_stream("s", Written, replica_id="clerk", follows="observed")
                old_log_id = store_of(journal).log_id
                await clerk.persist(Written("clerk"))
                assert old_log_id != store_of(journal).log_id
            async with Node.open(
                in_database(postgres_url, restored), replica_id="berlin", peers=[oslo.address]
            ) as berlin:
                await berlin.journal.replicated_event_stream(
                    "s", Written, replica_id="berlin", follows="observed"
                ).persist(Written("new"))
                await berlin.replicator.update(
                    "cart", ORSet, lambda cart: cart.add("new"), replicas=2, timeout=PATIENCE_SECONDS
                )
                await same([berlin, oslo])
                for node in (berlin, oslo):
                    assert sorted(await names(node)) == ["clerk", "kept", "lost", "new"]
                    assert (await node.replicator.get("cart", ORSet)).value == {"kept", "lost", "new"}


async def test_a_writer_that_meets_a_restored_database_starts_a_new_log_once(url: str) -> None:
    async with Journal.open(url) as journal:
        stream = journal.replicated_event_stream("s", Written, replica_id="berlin", follows="observed")
        await stream.persist(Written("before"))
        store = store_of(journal)
        log_id = store.log_id
        of(url, "UPDATE replica SET lineage = 'another', version = version + 1")
        await stream.persist(Written("after"))
        assert store.log_id != log_id
        assert store.log_id.startswith("berlin~")
        assert store.vector == {log_id: 1, store.log_id: 1}
        assert await stream.version() == {"berlin": 1, store.log_id: 1}
        await stream.persist(Written("again"))
        assert store.vector == {log_id: 1, store.log_id: 2}


async def test_a_log_is_read_to_the_end_even_if_the_reader_lacks_few_entries(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(postgres_log_reader, "SCAN_POSITIONS", 1)
    sent = [*entries_of("paris~1", 1), *entries_of("rome~1", *range(1, 30)), *entries_of("paris~1", 2, 3)]
    async with Journal.open(url) as journal:
        store = store_of(journal)
        await store.receive(sent)
        assert await whole_log(store, VersionVector({"rome~1": 29}), bytes_max=1) == [sent[0], *sent[-2:]]
        page = await store.read_log(have=VersionVector({"rome~1": 29, "paris~1": 1}), after=0, bytes_max=10_000)
        assert (page.entries[0], page.head) == (sent[-2], len(sent))


async def test_a_damaged_event_does_not_keep_others_from_hearing_of_the_log(url: str) -> None:
    async with Journal.open(url) as one, Journal.open(url) as two:
        of(
            url,
            "CREATE FUNCTION damage() RETURNS trigger LANGUAGE plpgsql AS"
            " $$ BEGIN NEW.payload := '\\x05'; RETURN NEW; END $$;"
            "CREATE TRIGGER damage BEFORE INSERT ON event FOR EACH ROW EXECUTE FUNCTION damage()",
        )
        with anyio.fail_after(PATIENCE_SECONDS):
            async with anyio.create_task_group() as reading:
                reading.start_soon(store_of(two).tail.wait, None)
                await checkpoint()
                await one.replicated_event_stream("s", Written, replica_id="berlin", follows="observed").persist(
                    Written("first")
                )
                await store_of(two).log_tail.wait(0)
        assert store_of(two).vector == store_of(one).vector
        with pytest.raises(CorruptRecordError):
            await names(two)


async def test_a_switch_to_another_log_applies_to_all_processes(url: str) -> None:
    async with Journal.open(url) as one, Node.open(url, replica_id="berlin") as node:
        stream = one.replicated_event_stream("s", Written, replica_id="clerk", follows="observed")
        await stream.persist(Written("first"))
        value = await node.replicator.get("visits", GCounter)
        await store_of(one).use_log("berlin~2")
        await stream.persist(Written("second"))
        assert store_of(one).vector["berlin~2"] == 1
        value.increment()
        with pytest.raises(StaleValueError):
            await node.replicator.update("visits", value)
        await node.replicator.update("visits", GCounter, lambda counter: counter.increment())
        assert store_of(node).log_id == "berlin~2"
        assert (await node.replicator.get("visits", GCounter)).value == 1


async def test_a_journal_that_predates_replication_is_migrated_to_support_it(url: str) -> None:
    async with Journal.open(url) as journal:
        await journal.event_stream("plain", Written).persist(Written("old"))
    of(url, f"DROP TABLE {LOG_TABLE_NAMES}; UPDATE journal SET format = 1")
    async with Journal.open(url) as one, Journal.open(url) as two:
        assert of(url, "SELECT format FROM journal") == [(FORMAT_VERSION,)]
        await two.replicated_event_stream("s", Written, replica_id="berlin", follows="observed").persist(Written("new"))
        assert [event.name for event in await one.event_stream("plain", Written).query().run_collect()] == ["old"]
        assert await names(one) == ["new"]


async def as_documented_role(url: str) -> tuple[str, str]:
    """Create a journal and a role with the documented rights of a node; return the role and its URL."""
    schema = PostgresAddress.parse(url).schema
    async with Journal.open(url):
        pass
    role = f"node_{schema}"
    of(
        url,
        f"CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {schema} TO {role};"
        f"GRANT SELECT, UPDATE ON journal TO {role};"
        f"GRANT SELECT, INSERT ON stream, event_type, event, event_key, event_tag TO {role};"
        f"GRANT SELECT, INSERT, UPDATE, DELETE ON writer, snapshot, crdt_state, replica_fact TO {role};"
        f"GRANT SELECT, INSERT, UPDATE ON replica, replica_log, stream_version TO {role};"
        f"GRANT SELECT, INSERT, DELETE ON log_entry TO {role}",
    )
    return role, url.replace("postgres:@", f"{role}@")


async def test_a_role_needs_no_more_than_the_documented_rights_to_be_a_node(
    url: str, caplog: pytest.LogCaptureFixture
) -> None:
    _, role_url = await as_documented_role(url)
    async with Node.open(role_url, replica_id="berlin") as node:
        await node.journal.replicated_event_stream("s", Written, replica_id="berlin", follows="observed").persist(
            Written("first")
        )
        await node.replicator.update("visits", GCounter, lambda counter: counter.increment())
        await node.replicator.checkpoint()
        store = store_of(node)
        await store.forget_operations(through=store.checkpoint)
        await node.replicator.delete("visits")
        assert of(url, "SELECT lineage <> '' FROM replica") == [(True,)]
        await store.save_states([StoredState("k", "GCounter", b"1")])
        await store.save_states([StoredState.absent("k")])
        assert of(url, "SELECT key FROM crdt_state WHERE key = 'k'") == []
    assert "GRANT" not in caplog.text


@pytest.mark.parametrize("has_node", [True, False])
async def test_a_role_that_may_not_read_facts_gets_bookmarks(url, has_node, caplog):
    role, role_url = await as_documented_role(url)
    of(url, f"REVOKE ALL ON replica_fact FROM {role}; GRANT SELECT ON removed_range, removed_start TO {role}")
    async with Node.open(url, replica_id="berlin") if has_node else Journal.open(url) as writer:
        journal = getattr(writer, "journal", writer)
        await journal.replicated_event_stream("s", Written, replica_id="berlin", follows="observed").persist(
            Written("first")
        )
    async with Journal.open(role_url) as journal:
        seen = await journal.read(Query(types=[Written]))
        await journal.event_stream("t", Written).persist(Written("second"), unless=seen.changed)
    assert not caplog.messages


async def test_a_role_that_may_not_read_facts_decides_nothing_for_a_home(url, monkeypatch):
    monkeypatch.setattr("calliope.domain.homes.CATCH_UP_SECONDS", 0.1)
    role, role_url = await as_documented_role(url)
    of(url, f"REVOKE ALL ON replica_fact FROM {role}")
    async with Node.open(url, replica_id="berlin"), Journal.open(role_url) as journal:
        with pytest.raises(HomeError, match="SELECT from the table replica_fact"):
            await halls(journal, "berlin").execute("hall", Sold(1))


async def test_a_role_that_may_not_delete_states_stores_absent_ones_and_names_the_grant_once(
    url: str, caplog: pytest.LogCaptureFixture
) -> None:
    role, role_url = await as_documented_role(url)
    of(url, f"REVOKE DELETE ON crdt_state FROM {role}")
    async with Journal.open(role_url) as journal:
        store = store_of(journal)
        await store.receive(entries_of("paris~1", 1))
        await store.save_states([StoredState(key, "GCounter", b"1") for key in "abc"])
        assert caplog.messages == []
        await store.save_states([StoredState.absent("a"), StoredState("c", "GCounter", b"2")], checkpoint=1)
        await store.save_states([StoredState.absent("b")])
        assert await store.states(limit=5) == [*map(StoredState.absent, "ab"), StoredState("c", "GCounter", b"2")]
        assert of(url, "SELECT checkpoint FROM replica") == [(1,)]
        (warning,) = caplog.records
        grant = f"GRANT DELETE ON {PostgresAddress.parse(url).schema}.crdt_state TO {role}"
        assert (warning.levelname, warning.getMessage().rpartition("run: ")[2]) == ("WARNING", grant)
        of(url, grant)
        await store.save_states([StoredState.absent("b"), StoredState.absent("c")])
        assert of(url, "SELECT key FROM crdt_state") == [("a",)]


async def test_a_transaction_that_fails_deletes_no_state(url: str) -> None:
    async with Journal.open(url) as journal:
        store = store_of(journal)
        await store.receive(entries_of("paris~1", 1))
        await store.save_states([StoredState("a", "GCounter", b"1")])
        of(url, "ALTER TABLE replica ADD CONSTRAINT no_checkpoint CHECK (checkpoint = 0)")
        with pytest.raises(StorageError, match="no_checkpoint"):
            await store.save_states([StoredState.absent("a"), StoredState("b", "GCounter", b"1")], checkpoint=1)
        assert of(url, "SELECT key FROM crdt_state") == [("a",)]


@pytest.mark.soak
def test_processes_that_write_while_the_server_and_the_node_are_killed_lose_and_double_nothing(tmp_path: Path) -> None:
    with own_server() as server:
        url = f"{url_of_schema(server.url, new_schema())}&timeout={PATIENCE_SECONDS:g}"
        acknowledged, held, replicas = written_while_killed(server, url, tmp_path, events_min=12)
        logs = of(
            url,
            "SELECT replica_log.number - floor, count(log_entry.number) FILTER (WHERE log_entry.number > floor)"
            " FROM replica_log LEFT JOIN log_entry ON id = log GROUP BY id",
        )
        assert all(numbers == entries for numbers, entries in logs)
    clerks_wrote = [name for name in held["events"] if not name.startswith(("berlin", "lisbon"))]
    assert len(acknowledged) > 100
    print(f"{len(acknowledged)} events of three processes, all there once")
    assert sorted(clerks_wrote) == sorted(acknowledged)
    held["events"] = [name for name in held["events"] if name not in acknowledged]
    check_nothing_lost_nothing_twice(held, replicas)


async def test_a_node_with_a_mark_file_keeps_its_log_over_restarts(url: str, tmp_path: Path):
    await check_one_log_with_a_mark_file(url, tmp_path)


async def test_a_node_keeps_its_log_over_restarts_on_one_host(url: str, tmp_path: Path, monkeypatch):
    await check_logs_without_a_mark_file(url, tmp_path, monkeypatch)


async def test_a_removed_replica_refuses_other_processes(url: str) -> None:
    await check_that_a_removed_replica_refuses_other_processes(url)


async def test_a_leaving_log_is_forgotten(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    await check_that_a_leaving_log_is_forgotten(url, monkeypatch)


async def test_waits_cover_other_processes(url: str) -> None:
    await check_that_waits_cover_other_processes(url)
