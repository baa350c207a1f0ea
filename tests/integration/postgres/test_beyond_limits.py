"""A journal on PostgreSQL is read and written with more removed ranges and streams than it keeps at hand."""

from contextlib import aclosing

import pytest

from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres.removing import removed
from calliope.stores.postgres.writing import streams
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from calliope.testing.search_contract import backwards
from tests.helpers.postgres import new_schema, url_of_schema
from tests.helpers.searches import LEFT
from tests.integration.postgres.statements import value_of

pytestmark = pytest.mark.anyio


async def test_many_streams_continue_and_are_read_between_many_removed_ranges(postgres_url, monkeypatch):
    monkeypatch.setattr(removed, "_RANGES", removed._RANGES.replace(f"LIMIT {removed.RANGES_MAX}", "LIMIT 2"))
    monkeypatch.setattr(streams, "STREAMS_REMEMBERED_MAX", 2)
    url = url_of_schema(postgres_url, new_schema())
    async with aclosing(await PostgresStore.open(url)) as store:
        for stream_id in "abcdef" * 2:
            await store.append(append_of(stream_id))
        for stream_id in "ace":
            await store.delete_stream(stream_id)
    assert value_of(url, "SELECT count(*) FROM removed_range") == 6

    async with aclosing(await PostgresStore.open(url)) as store:
        left = [(record.stream_id, record.sequence_number) for record in await everything(store, LEFT)]
        assert left == [(stream_id, number) for number in (1, 2) for stream_id in "bdf"]
        assert len(await backwards(store, LEFT)) == 6
