"""The application on the hub: it reports on the records of each space."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from examples.inspections.inspection import inspections_in
from replication.records import Records
from replication.spaces import Hub, Space

REPORT = """
SELECT status, count(*), sum(minutes), sum(json_array_length(photos))
FROM inspections GROUP BY status ORDER BY status
"""


@asynccontextmanager
async def running(space: Space) -> AsyncIterator[Records]:
    """Keep the index of a space up to date while the space is open."""
    async with Records.open(space.node, space.folder / "index.db") as records:
        await inspections_in(records)
        yield records


async def report(hub: Hub, customer: str) -> list[str]:
    async with hub.space(customer) as space:
        rows = await space.state.sql(REPORT)
    return [f"{count} {status}, minutes: {minutes}, photos: {photos}" for status, count, minutes, photos in rows]
