"""Group commit keeps the invariants of its protocol, and fits into the operation of a server.

The ordinary way hides a broken group commit, because each declined offer takes it. So these tests count the offers
that were written. `test_group_commit_drift.py` compares both ways, and `tests/integration/fleets` adds random faults.
"""

from dataclasses import dataclass
from functools import partial
from typing import Annotated

import anyio
import psycopg
import pytest

from calliope import ExpectedVersionError, Journal, JournalBusyError, JournalFormatError, StorageError
from calliope.personal import Personal
from calliope.stores.postgres.client import address
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.listener import PostgresListener
from calliope.stores.postgres.writing.group_commit import protocol
from calliope.stores.postgres.writing.group_commit.definitions import PROCEDURE, ROUTINES, TABLE
from calliope.stores.postgres.writing.group_commit.protocol import LONELY_COMMITS, GroupCommit
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from tests.data.stored.write_samples import POSTGRES_PROGRAMS
from tests.helpers.counting_proxy import counting_proxy
from tests.helpers.pgbouncer import in_each_session, pgbouncer
from tests.helpers.postgres import own_server, url_of_schema
from tests.helpers.waiting import until
from tests.integration.postgres import statements
from tests.integration.postgres.databases import database
from tests.integration.postgres.workers import (
    absent_standby,
    fleet,
    holding_the_row,
    in_one_queue,
    outcome_of,
    role_with_all_rights,
    stores,
    waiters,
    waiting_for_standby,
    warnings_in,
)

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

REMOVE = f"DROP TABLE {TABLE}; DROP ROUTINE {', '.join(ROUTINES)}"
ADDED = (
    "SELECT (SELECT count(*) FROM pg_proc WHERE pronamespace = current_schema()::regnamespace)"
    " + (SELECT count(*) FROM pg_class WHERE relpersistence = 'u' AND relnamespace = current_schema()::regnamespace)"
)


@pytest.fixture
def url(url, monkeypatch):
    monkeypatch.setattr(address, "LOCK_SECONDS", statements.PATIENCE_SECONDS)  # no waiter leaves the queue
    return f"{url}&group_commit=yes"


async def stream_ids(store):
    return [record.stream_id for record in await everything(store) if record.stream_id != "warm"]


def appends(workers):
    return [store.append(append_of(f"s{number}")) for number, store in enumerate(workers)]


@pytest.mark.parametrize("value", ["", "true", "1", "YES"])
async def test_a_wrong_value_is_refused_before_any_connection(value):
    with pytest.raises(ValueError, match=f"group_commit must be 'yes' or 'no', not '{value}'"):
        async with Journal.open(f"postgresql:///shop?host=/nowhere&group_commit={value}"):
            pass


@pytest.mark.parametrize("parameter", ["", "&group_commit=no"])
async def test_without_the_parameter_nothing_is_added_or_asked(url, parameter):
    with counting_proxy(url.replace("&group_commit=yes", parameter)) as proxy:
        async with fleet(proxy.url, proxy.url):
            pass
    assert [trip for trip in proxy.trips if "calliope_" in trip or "starts_with" in trip] == []
    assert statements.value_of(url, ADDED) == 0


@pytest.mark.parametrize("is_pooled", [False, True])
async def test_waiting_workers_share_one_commit(running, url, is_pooled, offers):
    schema = PostgresAddress.parse(url).schema
    with pgbouncer(running.url, size=8) as pooled, PostgresAddress.parse(url).connect() as listening:
        async with fleet(*[f"{url_of_schema(pooled, schema)}&group_commit=yes" if is_pooled else url] * 5) as workers:
            listening.execute(f'LISTEN "{schema}-journal"')
            offers.clear()
            outcomes = await in_one_queue(url, appends(workers))
            assert [record for (record,) in outcomes] == (await everything(workers[0]))[-5:]
        listening.execute("SELECT")
        assert (len(list(listening.notifies(timeout=0))), offers) == (1, [True] * 5)
        assert in_each_session(pooled, 8, statements.LEFT_IN_SESSION) == [[]] * 8
    assert statements.value_of(url, f"SELECT (SELECT count(*) FROM writer) + (SELECT count(*) FROM {TABLE})") == 0


async def test_a_write_beside_other_workers_takes_one_round_trip(url, monkeypatch):
    monkeypatch.setattr(PostgresListener, "_listen_until_closed", lambda _: None)
    with counting_proxy(url) as proxy:
        async with fleet(proxy.url, url) as (counted, other):
            await other.append(append_of("other"))
            proxy.reset()
            (record,) = await counted.append(append_of("counted"))
            assert [trip.split("(")[0].split(".")[-1] for trip in proxy.trips] == [f'"{PROCEDURE}"']
            marked = [position for position, *_ in counted._history._marks]
            assert marked == list(range(1, record.position + 1))


async def test_a_live_reader_gets_the_events_of_others_from_memory_after_a_shared_commit(url, monkeypatch):
    monkeypatch.setattr(PostgresListener, "_listen_until_closed", lambda _: None)
    async with fleet(url, url) as (reading, other), anyio.create_task_group() as tasks:
        tasks.start_soon(reading.tail.wait, "silent")
        await until(lambda: reading.tail.awaited)
        before = reading.tail.position
        await other.append(append_of("other"))
        await reading.append(append_of("own"))
        assert reading.tail.covers(before)
        tasks.cancel_scope.cancel()


async def test_a_worker_that_is_left_alone_stops_making_offers(url, offers):
    async with fleet(url, url) as (_, last):
        offers.clear()
        for _ in range(3 * LONELY_COMMITS):
            await last.append(append_of("a"))
    assert offers == [True] * LONELY_COMMITS


async def test_only_the_first_of_the_offers_for_one_version_is_written(url, offers):
    async with fleet(url, url, url) as workers:
        offers.clear()
        first, *later = await in_one_queue(url, [each.append(append_of("a", expected_version=0)) for each in workers])
        assert (type(first), [type(error) for error in later]) == (list, [ExpectedVersionError] * 2)
        assert (await stream_ids(workers[0]), sorted(offers)) == (["a"], [False, False, True])


@pytest.mark.parametrize("code", ["insufficient_privilege", "check_violation", "division_by_zero"])
async def test_an_offer_that_the_server_rejects_fails_no_other(url, offers, code, caplog):
    async with fleet(url, url, url) as workers:
        statements.of(
            url,
            f"CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE {code}; END $$;"
            " CREATE TRIGGER refuse BEFORE INSERT ON stream FOR EACH ROW WHEN (NEW.stream_id = 's1')"
            " EXECUTE FUNCTION refuse()",
        )
        offers.clear()
        outcomes = await in_one_queue(url, appends(workers))
        assert [isinstance(outcome, list) for outcome in outcomes] == [True, False, True]
        assert (await stream_ids(workers[0]), sorted(offers)) == (["s0", "s2"], [False, True, True])
    assert warnings_in(caplog) == []


@pytest.mark.parametrize("is_first", [False, True])
async def test_no_session_lends_its_rights_to_another_role(url, is_first):
    async with stores(url):
        role, restricted = role_with_all_rights(url)
    async with fleet(url, restricted) as (owner, revoked):
        statements.of(url, f"REVOKE INSERT ON event FROM {role}")
        calls = [revoked.append(append_of("revoked")), owner.append(append_of("owner"))]
        outcomes = await in_one_queue(url, calls if is_first else calls[::-1])
        assert type(outcomes[0 if is_first else 1]) is JournalFormatError
        assert await stream_ids(owner) == ["owner"]
    forged = f"INSERT INTO {TABLE} VALUES (now(), 'me', 1, 'postgres', 'on', 0, 0, '[]', '{{}}')"
    with pytest.raises(psycopg.errors.CheckViolation):
        statements.of(restricted, forged)


async def test_a_relaxed_session_does_not_commit_for_a_durable_one(url):
    async with fleet(url, url, durable=False) as (relaxed, _), fleet(url, url) as (durable, _):
        await relaxed.append(append_of("warm"))
        with PostgresAddress.parse(url).connect() as listening:
            listening.execute(f'LISTEN "{PostgresAddress.parse(url).channel}"')
            await in_one_queue(url, appends([relaxed, durable]))
            listening.execute("SELECT")
            assert len(list(listening.notifies(timeout=0))) == 2


async def test_an_offer_whose_answer_is_lost_is_acknowledged_although_its_stream_is_deleted(url, monkeypatch):
    settle, token = GroupCommit.settle, anyio.lowlevel.current_token()
    with counting_proxy(url) as proxy:
        async with fleet(proxy.url, url) as (cut, other):

            def after_a_deletion(*arguments):
                anyio.from_thread.run(other.append, append_of("newest"), token=token)  # the last event is never deleted
                anyio.from_thread.run(other.delete_stream, "lost", token=token)
                return settle(*arguments)

            monkeypatch.setattr(GroupCommit, "settle", after_a_deletion)
            proxy.lose_answer_to(PROCEDURE)
            records = await cut.append(append_of("lost", b"\x01", b"\x02"))
            assert [(record.position, record.sequence_number) for record in records] == [(7, 1), (8, 2)]
            assert (await other.stream("lost"), cut.reconnections) == (None, 1)


@pytest.mark.parametrize("is_closed", [False, True])
async def test_an_offer_that_arrives_after_its_repetition_is_void(url, monkeypatch, is_closed):
    commit, late = GroupCommit.commit, []

    def held_back(group, connection, *arguments):
        late.append((group, arguments))
        raise psycopg.OperationalError("the connection is lost")

    def deliver():
        with PostgresAddress.parse(url).connect() as connection:
            connection.table = statements.value_of(url, "SELECT tableoid FROM journal")
            assert commit(late[0][0], connection, *late[0][1]).records == []

    async with fleet(url, url) as (cut, other):
        monkeypatch.setattr(GroupCommit, "commit", held_back)
        await cut.append(append_of("once"))
        if is_closed:
            await cut.aclose()
        deliver()
        assert await stream_ids(other) == ["once"]


async def test_a_statement_that_settles_after_the_close_revives_no_later_offer(url, monkeypatch):
    commit, late = GroupCommit.commit, []

    def held_back(group, connection, *arguments):
        late.append((group, connection.table, arguments))
        raise psycopg.OperationalError("the connection is lost")

    async with fleet(url, url) as (cut, other):
        monkeypatch.setattr(GroupCommit, "commit", held_back)
        for name in ("first", "second"):
            await other._write(lambda session: session.execute("UPDATE journal SET streams = streams + 1"))
            cut._writer._group.note_others()
            await cut.append(append_of(name))
        await cut.aclose()
        (group, table, (first, locking, *_)), (_, _, second) = late
        with PostgresAddress.parse(url).connect() as connection:
            connection.table = table
            assert group.settle(connection, first, locking).records == []
            assert commit(group, connection, *second).records == []
        assert await stream_ids(other) == ["first", "second"]


async def test_an_offer_that_was_refused_as_busy_is_never_written(url, monkeypatch):
    async with fleet(url, url) as (first, second), anyio.create_task_group() as tasks:
        with holding_the_row(url) as foreign:
            tasks.start_soon(first.append, append_of("first"))  # its session will take all later offers
            await waiters(url, 1)
            monkeypatch.setattr(address, "LOCK_SECONDS", 0.2)
            with pytest.raises(JournalBusyError, match=f"nothing was written.* session {foreign.info.backend_pid} "):
                await second.append(append_of("refused"))
        await waiters(url, 0)
        await second.append(append_of("last"))
        assert await stream_ids(second) == ["first", "last"]


@pytest.mark.parametrize("action", ["cancel", "terminate"])
async def test_a_write_whose_session_is_interrupted_in_the_queue_is_stored_once(url, action):
    async with fleet(url, url, url) as workers:
        session = workers[1]._writer._connection.info.backend_pid
        interrupt = f"SELECT pg_{action}_backend({session})"
        outcomes = await in_one_queue(url, appends(workers), lambda: statements.of(url, interrupt))
        stored = (await everything(workers[0]))[-3:]
        assert [record for (record,) in outcomes] == sorted(stored, key=lambda record: record.stream_id)
        assert sorted(await stream_ids(workers[0])) == ["s0", "s1", "s2"]


@pytest.mark.parametrize("action", ["cancel", "terminate"])
async def test_each_worker_waits_for_the_standby_although_the_committing_session_no_longer_does(action):
    with own_server() as server:
        url, outcomes = f"{server.url}&group_commit=yes&timeout=300", []
        waiting = partial(waiting_for_standby, url)
        async with fleet(url, url, url, url) as (probe, *workers):
            async with anyio.create_task_group() as tasks:
                with absent_standby(url):
                    with holding_the_row(url) as foreign:
                        foreign.execute("SET LOCAL synchronous_commit = off")
                        for count, call in enumerate(appends(workers), 1):
                            tasks.start_soon(outcome_of, call, outcomes)
                            await waiters(url, count)
                    await until(waiting)
                    assert await stream_ids(probe) == []
                    statements.of(url, f"SELECT pg_{action}_backend({waiting()[0]})")
                    # PostgreSQL itself acknowledges a commit whose wait is cancelled.
                    await until(lambda: len(waiting()) + len(outcomes) == 3 and len(outcomes) >= (action == "cancel"))
                    assert len(outcomes) == (action == "cancel")
            assert await stream_ids(probe) == ["s0", "s1", "s2"]


async def test_an_offer_that_cannot_be_settled_has_an_unknown_outcome(url, monkeypatch):
    async with stores(url):
        role, restricted = role_with_all_rights(url)
    with counting_proxy(f"{restricted}&timeout=0.1") as proxy:
        async with fleet(proxy.url, url) as (cut, other):
            statements.of(url, f"ALTER ROLE {role} NOLOGIN")
            proxy.lose_answer_to(PROCEDURE)
            with pytest.raises(StorageError, match="it is unknown whether") as raised:
                await cut.append(append_of("a"))
            assert ("nothing was written" in str(raised.value), await stream_ids(other)) == (False, ["a"])


async def test_a_role_without_rights_warns_once_at_its_first_write_and_the_remedy_helps(
    url, monkeypatch, caplog, offers
):
    monkeypatch.setattr(protocol, "CHECK_SECONDS", 0)
    async with stores(url):
        role, restricted = role_with_all_rights(url)
    statements.of(url, f"REVOKE ALL ON {TABLE} FROM {role}; REVOKE ALL ON ROUTINE {PROCEDURE} FROM PUBLIC")
    async with stores(restricted, url.replace("&group_commit=yes", "")) as workers:
        assert (await everything(workers[0]), warnings_in(caplog)) == ([], [])
        for store in workers * 3:
            await store.append(append_of("a"))
        (warning,) = warnings_in(caplog)
        assert offers == []
        statements.of(url, warning.split("run: ")[1].split(". It tries")[0])
        await workers[0].append(append_of("a"))
        assert (offers, warnings_in(caplog)) == ([True], [warning])


async def test_only_an_owner_that_may_write_adds_the_definitions_and_existing_roles_get_their_rights(
    url, caplog, offers
):
    async with stores(url.replace("&group_commit=yes", "")):
        role, restricted = role_with_all_rights(url)
        reporter, reporting = role_with_all_rights(url)
    schema = PostgresAddress.parse(url).schema
    statements.of(url, f"GRANT CREATE ON SCHEMA {schema} TO {role}")
    statements.of(url, f"REVOKE INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} FROM {reporter}")
    async with Journal.open(url, read_only=True), stores(restricted) as (store,):
        await store.append(append_of("a"))
    (warning,) = warnings_in(caplog)
    assert ("open the journal once with this parameter as the owner" in warning, statements.value_of(url, ADDED)) == (
        True,
        0,
    )
    async with stores(url, reporting), fleet(restricted, restricted):
        assert (set(offers), warnings_in(caplog)) == ({True}, [warning])
    assert statements.value_of(reporting, f"SELECT count(*) FROM {TABLE}") == 0
    assert not statements.value_of(reporting, f"SELECT has_table_privilege('{TABLE}', 'INSERT')")


async def test_a_server_that_refuses_each_offer_is_reported_once(url, caplog):
    async with stores(url):
        statements.of(url, f"ALTER TABLE {TABLE} DROP COLUMN blobs")
    async with fleet(url, url.replace("&group_commit=yes", "")) as workers:
        for store in workers * 5:
            await store.append(append_of("a"))
        assert await stream_ids(workers[0]) == ["a"] * 10
    (warning,) = warnings_in(caplog)
    assert "the server refuses it (INSERT has more expressions" in warning


@pytest.mark.parametrize("has_definitions", [False, True])
async def test_running_workers_share_commits_again_after_a_restore(running, offers, has_definitions, caplog):
    with database(running.url) as plain:
        url, server = f"{plain}&group_commit=yes", plain.removesuffix("&schema=orders")
        async with fleet(url, url) as workers:
            statements.of(url, f"INSERT INTO {TABLE} VALUES (now(), 'left', 1, user, 'on', 0, 0, '[]', '{{}}')")
            dump = (await anyio.run_process([POSTGRES_PROGRAMS / "pg_dump", "-n", "orders", server])).stdout
            older = "" if has_definitions else f"SET search_path TO orders; {REMOVE}"
            script = b"DROP SCHEMA orders CASCADE;\n" + dump + older.encode()
            restore = [POSTGRES_PROGRAMS / "psql", "-1", "-v", "ON_ERROR_STOP=1", server]
            await anyio.run_process(restore, input=script)
            for store in workers * 4:
                await store.append(append_of("a"))
            assert (await stream_ids(workers[0]), offers[-2:], warnings_in(caplog)) == (["a"] * 8, [True] * 2, [])


async def test_the_owner_restores_schema_and_data_of_a_dump_with_offers_that_a_superuser_has_enabled(running, url):
    async with stores(url):
        owner, _ = role_with_all_rights(url)
    with database(running.url) as plain:
        statements.of(plain, f"CREATE SCHEMA orders AUTHORIZATION {owner}")
        statements.of(
            plain, f"GRANT CREATE ON DATABASE {statements.value_of(plain, 'SELECT current_database()')} TO {owner}"
        )
        async with stores(f"{plain}&user={owner}", f"{plain}&group_commit=yes"):
            statements.of(plain, f"INSERT INTO {TABLE} VALUES (now(), 'left', 1, user, 'on', 0, 0, '[]', '{{}}')")
        server = plain.replace("&schema=orders", f"&user={owner}")
        dump = (await anyio.run_process([POSTGRES_PROGRAMS / "pg_dump", "-Fc", "-n", "orders", server])).stdout
        statements.of(plain, "DROP SCHEMA orders CASCADE")
        for part in ("--schema-only", "--data-only"):
            await anyio.run_process([POSTGRES_PROGRAMS / "pg_restore", "-1", part, "-d", server], input=dump)
        assert statements.value_of(plain, f"SELECT role FROM {TABLE}") == "postgres"


async def test_an_offer_is_not_written_to_a_journal_that_has_become_shorter(url, offers):
    async with fleet(url, url) as (_, last):
        statements.of(url, "DELETE FROM event WHERE position = 6; UPDATE journal SET head = 5")
        with pytest.raises(Exception, match="position 6 was acknowledged, but the journal ends at 5"):
            await last.append(append_of("a"))
        assert offers[-1] is False


@dataclass
class Registered:
    person: str
    name: Annotated[str | None, Personal("person")]


async def test_personal_fields_are_encrypted_in_an_offer(url, tmp_path):
    keys = tmp_path / "keys.db"
    async with Journal.open(url, keys=keys) as first, Journal.open(url, keys=keys) as second:
        for journal in (first, second) * 2:
            await journal.event_stream("people", Registered).persist(Registered("p0", "Grace"))
        offered = []
        call = first.event_stream("people", Registered).persist(Registered("person-1", "Ada Lovelace"))
        await in_one_queue(url, [call], lambda: offered.extend(statements.value_of(url, f"SELECT blobs FROM {TABLE}")))
    content = b"".join(filter(None, offered))
    assert (b"person-1" in content, b"Lovelace" in content) == (True, False)
