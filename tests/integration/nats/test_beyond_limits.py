"""A journal on NATS is read and written with more streams, prefixes and removed blocks than its caches hold."""

from contextlib import aclosing

import pytest

from calliope.errors import EventsRemovedError
from calliope.stores.nats import NatsStore, reader, writer
from calliope.stores.nats.removed import gaps, starts
from calliope.stores.record import Selection
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from tests.helpers.searches import LEFT

pytestmark = pytest.mark.anyio


async def test_many_streams_continue_and_report_their_removed_events(url, monkeypatch):
    monkeypatch.setattr(writer, "STREAMS_REMEMBERED_MAX", 2)
    monkeypatch.setattr(reader, "PLACES_MAX", 2)
    monkeypatch.setattr(starts, "PREFIXES_MAX", 2)
    monkeypatch.setattr(gaps, "CACHED_NOTES_MAX", 1)
    monkeypatch.setattr(gaps, "BLOCK_MESSAGES", 8)
    async with aclosing(await NatsStore.open(url)) as store:
        for stream_id in "abcdef" * 4:
            await store.append(append_of(stream_id))
        for stream_id in "abcdef":
            await store.remove_events(stream_id, through=2)

    async with aclosing(await NatsStore.open(url)) as store:
        left = [(number, stream_id) for number in (3, 4) for stream_id in "abcdef"]
        assert [(record.sequence_number, record.stream_id) for record in await everything(store, LEFT)] == left
        for number, stream_id in left:
            [record] = (await store.read_stream(stream_id, after=number - 1, limit=1)).records
            assert record.sequence_number == number
            with pytest.raises(EventsRemovedError):
                await everything(store, Selection(prefix=stream_id))
