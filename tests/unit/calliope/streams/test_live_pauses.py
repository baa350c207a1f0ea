"""A live query pauses for other tasks only if it has a backlog. Otherwise its wait is the pause."""

import anyio
import pytest

from calliope import Journal
from calliope.flow.operators import origins
from tests.helpers.waiting import until
from tests.unit.calliope.orders import ItemAdded

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("has_backlog", [False, True])
async def test_only_a_reader_with_a_backlog_pauses(journal: Journal, monkeypatch, has_backlog):
    async def give_way():
        pauses.append(None)

    async def read(item):
        received.append(item)
        if len(received) == 1:
            pauses.clear()
            if has_backlog:
                await stream.persist(ItemAdded("second"))
        else:
            tasks.cancel_scope.cancel()

    stream, pauses, received = journal.event_stream("order", ItemAdded), [], []
    monkeypatch.setattr(origins, "give_way", give_way)
    await stream.persist(ItemAdded("first"))
    with anyio.fail_after(60):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(stream.live_query().run_for_each, read)
            if not has_backlog:
                await until(lambda: journal.store.tail.awaited)
                await stream.persist(ItemAdded("second"))
    assert len(received) == 2
    assert bool(pauses) == has_backlog
