"""An operator reaches every parked row, also if there are more than one list shows."""

import pytest

from calliope.domain import OutboxError
from calliope.domain.outbox import table
from tests.helpers.outboxes import Placed, Shop, numbers

pytestmark = pytest.mark.anyio


async def test_further_parked_rows_are_listed_when_the_first_ones_are_settled(folder_in_memory, journal, monkeypatch):
    monkeypatch.setattr(table, "PARKED_MAX", 2)
    shop = Shop(folder_in_memory / "shop.db", strict_order=False)
    relay = shop.relay(journal)
    for stream_id in "abc":
        await journal.event_stream(stream_id, Placed).persist(Placed(0))
        await journal.delete_stream(stream_id, close=True)
    for stream_id in "abcd":
        shop.add(stream_id, 1)

    for listed in ("ab", "c"):
        with pytest.raises(OutboxError, match="the stream is closed"):
            await relay.catch_up()
        assert await numbers(journal, "d") == [1]
        rows = await relay.parked()
        assert [row.stream_id for row in rows] == list(listed)
        for row in rows:
            await relay.discard(row)
    await relay.catch_up()
