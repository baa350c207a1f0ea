"""Requests that are written to PostgreSQL in the same batch do not make each other fail."""

import anyio
import pytest

from calliope import Journal, JournalFormatError, StorageError, UntypedEvent
from calliope.stores.lanes.commit_lane import Pending
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.writing import batches
from calliope.stores.postgres.writing.batches import SaveSnapshot, transactions_of
from calliope.stores.record import Attributes
from calliope.testing.requests import append_of
from tests.helpers.postgres import new_schema, url_of_schema

pytestmark = pytest.mark.anyio


@pytest.fixture
def url(postgres_url: str) -> str:
    return url_of_schema(postgres_url, new_schema())


def of(url: str, statement: str) -> list[tuple[object, ...]]:
    """Run a statement without the journal."""
    with PostgresAddress.parse(url).connect() as connection:
        cursor = connection.execute(statement.encode())
        return cursor.fetchall() if cursor.description else []


def sizes(*requests: object) -> list[int]:
    """Return the number of requests in each transaction."""
    return [len(part) for part in transactions_of([Pending(request, None) for request in requests])]  # type: ignore


def test_a_batch_is_divided_by_what_is_written(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batches, "TRANSACTION_BYTES_MAX", 1_000)
    small, large = append_of("a", b"x" * 100), append_of("a", b"x" * 600)
    assert sizes(small, small, small) == [3]
    assert sizes(small, large, large, small, small) == [2, 3]
    assert sizes(append_of("a", b"x" * 5_000)) == [1]
    assert sizes(append_of("a", b"x" * 5_000), small, append_of("a", b"x" * 5_000)) == [1, 1, 1]
    assert sizes(SaveSnapshot((), 800), small, SaveSnapshot((), 800)) == [2, 1]


def test_metadata_counts_too_and_little_of_it_divides_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batches, "TRANSACTION_BYTES_MAX", 1_000)

    def with_metadata(length: int) -> object:
        (event,) = append_of("a", b"x").events
        attributes = Attributes(metadata={"note": "x" * length})
        return append_of("a", b"x").__class__("a", "plain", [event.__class__(event.type, b"x", attributes)], 0)

    assert sizes(with_metadata(600), with_metadata(600)) == [1, 1]
    assert sizes(*[with_metadata(1)] * 20) == [20]


async def test_large_and_small_requests_at_the_same_time_are_all_written(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batches, "TRANSACTION_BYTES_MAX", 100_000)
    async with Journal.open(url) as journal:
        positions: list[int] = []

        async def persist(number: int) -> None:
            text = "x" * (90_000 if number % 4 else 1)
            reply = await journal.event_stream(f"s-{number}", UntypedEvent).persist(UntypedEvent("Happened", text))
            positions.append(reply.position)

        heard: list[int] = []
        live = journal.live_records(event_type=UntypedEvent).take(20).map(lambda record: record.position)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(live.run_for_each, heard.append)
            for number in range(20):
                tasks.start_soon(persist, number)
        assert sorted(positions) == heard == list(range(1, 21))
    assert of(url, "SELECT count(DISTINCT xmin::text) > 10 FROM event") == [(True,)]


async def test_a_rejected_snapshot_does_not_affect_events_in_the_same_batch(url: str) -> None:
    async with Journal.open(url):
        pass
    schema = PostgresAddress.parse(url).schema
    of(url, f"CREATE ROLE {schema}; GRANT USAGE ON SCHEMA {schema} TO {schema}")
    of(url, f"GRANT ALL ON ALL TABLES IN SCHEMA {schema} TO {schema}; REVOKE INSERT ON snapshot FROM {schema}")
    async with Journal.open(f"{url}&options=-c%20role%3D{schema}") as journal:
        stream = journal.event_stream("a", UntypedEvent)

        async def save() -> None:
            with pytest.raises(JournalFormatError, match="permission denied for table snapshot"):
                await journal.snapshots.save_snapshot("a", 1, sequence_number=1)

        for _ in range(7):
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(save)
                tasks.start_soon(stream.persist, UntypedEvent("Happened", 1))
        assert len(await stream.query().run_collect()) == 7


async def test_an_event_that_the_database_rejects_does_not_affect_others_in_the_same_batch(url: str) -> None:
    async with Journal.open(url) as journal:
        of(url, "ALTER TABLE event ADD CHECK (octet_length(payload) < 1000)")
        refused: list[int] = []

        async def persist(number: int) -> None:
            event = UntypedEvent("Happened", "x" * (2_000 if number in (3, 11) else 1))
            try:
                await journal.event_stream("a", UntypedEvent).persist(event)
            except StorageError:
                refused.append(number)

        for _ in range(3):
            async with anyio.create_task_group() as tasks:
                for number in range(16):
                    tasks.start_soon(persist, number)
        assert sorted(refused) == [3, 3, 3, 11, 11, 11]
        records = await journal.event_stream("a", UntypedEvent).records().run_collect()
        assert [record.sequence_number for record in records] == list(range(1, 43))
