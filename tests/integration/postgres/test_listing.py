"""A listing by prefix reads only the rows with that prefix, also once PostgreSQL has one plan for all prefixes."""

import anyio
import pytest

from calliope import Journal
from tests.growth.parts import Added
from tests.helpers.postgres import new_schema, url_of_schema

pytestmark = pytest.mark.anyio

ROWS_READ = (
    "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class"
    " WHERE oid = 'stream'::regclass OR oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = 'stream'::regclass)"
)


async def test_listing_a_prefix_reads_no_streams_before_or_after_it(postgres_url):
    def rows_read(reader):
        with reader.connection.transaction():
            for _ in range(12):  # psycopg prepares a statement after five runs
                assert [each.stream_id for each in reader.streams("m/", "", 100)] == ["m/1"]
            (before,) = reader.connection.execute(ROWS_READ).fetchone()
            reader.streams("m/", "", 100)
            (after,) = reader.connection.execute(ROWS_READ).fetchone()
        return after - before

    async with Journal.open(url_of_schema(postgres_url, new_schema())) as journal:
        async with anyio.create_task_group() as tasks:
            for stream_id in ["m/1", *(f"{first}/{number}" for first in "az" for number in range(200))]:
                tasks.start_soon(journal.event_stream(stream_id, Added).persist, Added(1))
        assert 0 < await journal.store._read(rows_read) < 20
