"""The PostgreSQL store with servers, databases and roles that have other defaults than a new one."""

from contextlib import AsyncExitStack

import anyio
import psycopg
import pytest

from calliope import Journal, JournalFormatError, StorageError, UntypedEvent
from tests.integration.postgres.databases import database, happened, values

pytestmark = pytest.mark.anyio


async def test_a_database_in_sql_ascii_keeps_any_text(postgres_url: str) -> None:
    with database(postgres_url, encoding="SQL_ASCII") as url:
        for number in (1, 2):
            async with Journal.open(url) as journal:
                assert journal.id.isalnum()
                for stream_id in ("plain", "Zoë", "東京"):
                    reply = await journal.event_stream(stream_id, UntypedEvent).persist(
                        happened(stream_id), tags={"é"}, event_id=f"ü-{number}"
                    )
                    assert reply.sequence_number == number
                    assert await values(journal, stream_id) == [stream_id] * number
                found = [stream.stream_id for stream in await journal.streams().run_collect()]
                assert found == ["Zoë", "plain", "東京"]
                assert len(await journal.records(tags="é", event_type=UntypedEvent).run_collect()) == 3 * number


async def test_no_journal_is_made_in_a_database_that_cannot_keep_any_text(postgres_url: str) -> None:
    refused = pytest.raises(JournalFormatError, match=r"encoding LATIN1.*UTF8")
    with database(postgres_url, encoding="LATIN1") as url, refused:
        async with Journal.open(url):
            raise AssertionError("it has opened")


async def test_a_journal_that_is_in_latin_1_already_refuses_only_what_has_no_place_there(
    postgres_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with database(postgres_url, encoding="LATIN1") as url:
        monkeypatch.setattr("calliope.stores.postgres.schema.ENCODINGS", ("LATIN1",))  # as before they were checked
        async with Journal.open(url) as journal:
            await journal.event_stream("Zoë", UntypedEvent).persist(happened(1))
        monkeypatch.undo()
        async with Journal.open(url) as journal:
            outcomes: dict[str, object] = {}

            async def persist(stream_id: str) -> None:
                try:
                    outcomes[stream_id] = await journal.event_stream(stream_id, UntypedEvent).persist(happened(2))
                except StorageError as error:
                    outcomes[stream_id] = str(error)

            async with anyio.create_task_group() as tasks:
                for stream_id in ("plain", "Zoë", "東京"):
                    tasks.start_soon(persist, stream_id)
            assert "nothing was written" in str(outcomes["東京"])
            assert "LATIN1" in str(outcomes["東京"])
            assert await values(journal, "plain") == [2]
            assert await values(journal, "Zoë") == [1, 2]


@pytest.mark.parametrize("level", ["repeatable read", "serializable"])
async def test_the_default_isolation_level_does_not_matter(postgres_url: str, level: str) -> None:
    with database(postgres_url, f"default_transaction_isolation = '{level}'") as url:
        async with Journal.open(url) as one, Journal.open(url) as other:

            async def write(journal: Journal, stream_id: str) -> None:
                for number in range(15):
                    await journal.event_stream(stream_id, UntypedEvent).persist(happened(number))

            async with anyio.create_task_group() as tasks:
                for number, journal in enumerate((one, other) * 2):
                    tasks.start_soon(write, journal, f"s-{number}")
            for number in range(4):
                assert await values(one, f"s-{number}") == list(range(15))


@pytest.mark.parametrize(
    ("default", "durability", "used"),
    [
        ("off", "full", "on"),
        ("local", "full", "on"),
        ("remote_apply", "full", "remote_apply"),
        ("on", "relaxed", "off"),
    ],
)
async def test_the_durability_decides_how_a_commit_is_waited_for(
    postgres_url: str, default: str, durability: str, used: str
) -> None:
    with database(postgres_url, f"synchronous_commit = '{default}'") as url:
        async with Journal.open(url, durability=durability) as journal:
            found = await journal.store._write(
                lambda connection: connection.execute("SHOW synchronous_commit").fetchone()
            )
            assert found == (used,)


async def test_timeouts_of_a_role_end_no_connection_that_waits(postgres_url: str) -> None:
    def session(connection: psycopg.Connection) -> object:
        return connection.execute("SELECT pg_backend_pid(), current_setting('idle_session_timeout')").fetchone()

    for milliseconds in (50 * 2**attempt for attempt in range(9)):
        timeout = f"idle_session_timeout = {milliseconds}"
        with database(postgres_url, timeout, "default_transaction_read_only = off") as url:
            async with AsyncExitStack() as stack:
                try:
                    journal = await stack.enter_async_context(Journal.open(url))
                except StorageError:  # on a busy machine, the session can end before its first statement
                    continue
                first = await journal.store._write(session)
                await anyio.sleep(4 * milliseconds / 1000)
                assert await journal.store._write(session) == (first[0], "0")
                return
    pytest.fail("the journal never opened")
