"""Writing to many streams at once, each independently of the others."""

from dataclasses import dataclass

import anyio
import pytest

from calliope import Journal
from calliope.errors import StreamKindError
from calliope.runtime.submitting import outcomes_of
from calliope.streams.many_writes import persisted_together

pytestmark = pytest.mark.anyio


@dataclass
class Noted:
    text: str


async def test_each_write_succeeds_or_fails_for_itself() -> None:
    async with Journal.open("memory://") as journal:
        await journal.replicated_event_stream("shared", Noted, replica_id="berlin", follows="observed").persist(
            Noted("from Berlin")
        )
        writes = [
            journal.event_stream(stream_id, Noted).prepared(
                Noted(stream_id), event_id=stream_id, metadata={"by": "test"}
            )
            for stream_id in ("first", "shared", "last")
        ]
        first, shared, last = await persisted_together(writes)
        assert isinstance(shared, StreamKindError)
        assert not isinstance(first, Exception)
        assert first.records[0].metadata == {"by": "test"}
        assert not isinstance(last, Exception)
        assert last.records[0].data == Noted("last")
        again = await persisted_together(writes)
        assert again[0] == first
        assert [event.text async for event in journal.event_stream("first", Noted).query()] == ["first"]


@pytest.mark.slow
async def test_cancellation_reaches_all_that_run() -> None:
    cancelled = []

    async def waits(number: int) -> None:
        try:
            await anyio.sleep_forever()
        finally:
            cancelled.append(number)

    with anyio.CancelScope() as scope:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(outcomes_of, [waits(1), waits(2)])
            await anyio.wait_all_tasks_blocked()
            scope.cancel()
    assert sorted(cancelled) == [1, 2]
