"""A node deletes the staged parts of a peer's snapshot without fetching them all: they can exceed its memory."""

import pytest

from calliope import Journal
from calliope.stores.nats.log import NatsLog
from replication.core.messages import Piece
from replication.engine.staging import STAGED_ID, StagingArea

pytestmark = [pytest.mark.slow, pytest.mark.anyio]

PIECE_BYTES = 10_000


async def test_clearing_fetches_at_most_one_part(url, monkeypatch):
    sizes, last = [], NatsLog.last

    async def watched(*arguments):
        message = await last(*arguments)
        sizes.append(0 if message is None else len(message.data))
        return message

    async with Journal.open(url) as journal:
        area = StagingArea(journal.store)
        for number in range(8):
            await area.stage_piece(number, Piece(7, number * PIECE_BYTES, bytes(PIECE_BYTES)))
        monkeypatch.setattr(NatsLog, "last", watched)
        await area.clear()
        assert sum(sizes) < 2 * PIECE_BYTES
        assert await journal.store.list_snapshots(STAGED_ID) == []
