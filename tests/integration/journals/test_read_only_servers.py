"""Journals on servers, opened with `read_only=True`."""

from collections.abc import Iterator

import pytest

from calliope import Journal, JournalFormatError, ReadOnlyJournalError, Sink, UntypedEvent
from tests.helpers import nats
from tests.helpers.postgres import new_schema, url_of_schema

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

EVENT = UntypedEvent("t", 1)


@pytest.fixture(scope="module")
def nats_url() -> Iterator[str]:
    with nats.server() as url:
        yield url


@pytest.fixture(params=["postgres", "nats"])
def url(request: pytest.FixtureRequest) -> str:
    server = request.getfixturevalue(f"{request.param}_url")
    if request.param == "nats":
        return nats.url_of_journal(server, nats.new_journal())
    return url_of_schema(server, new_schema())


async def test_a_journal_is_read_and_followed_and_not_written(url: str):
    async with Journal.open(url) as writer:
        await writer.event_stream("s", UntypedEvent).persist([EVENT] * 2)
        async with Journal.open(url, read_only=True) as reader:
            live = reader.event_stream("s", UntypedEvent).live_query().take(3)
            async with live.running(Sink.collect()) as run:
                with pytest.raises(ReadOnlyJournalError, match="no event was persisted"):
                    await reader.event_stream("s", UntypedEvent).persist(EVENT)
                with pytest.raises(ReadOnlyJournalError, match="no snapshot was saved"):
                    await reader.snapshots.save_snapshot("s", 1, sequence_number=1)
                await writer.event_stream("s", UntypedEvent).persist(EVENT)
                assert await run.result() == [EVENT] * 3


async def test_a_journal_that_is_not_there_is_not_made(url: str):
    for _ in range(2):
        with pytest.raises(JournalFormatError, match="there is no journal"):
            await Journal.open(url, read_only=True).__aenter__()
