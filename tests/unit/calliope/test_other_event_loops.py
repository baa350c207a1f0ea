"""A journal belongs to the event loop that opened it. Calls from another loop are rejected and write nothing."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import anyio
import anyio.to_thread
import pytest

from calliope import Journal, JournalClosedError
from tests.unit.calliope.orders import Paid

pytestmark = pytest.mark.anyio


def in_a_loop_of_its_own(function: Callable[[], Coroutine[Any, Any, Any]]) -> Callable[[], Any]:
    return lambda: asyncio.run(function())


async def test_a_call_from_another_loop_is_rejected_with_nothing_written(journal: Journal):
    stream = journal.event_stream("a", Paid)
    await stream.persist(Paid(1))
    for call in (
        lambda: stream.persist(Paid(2)),
        lambda: stream.query().run_collect(),
        lambda: journal.snapshots.save_snapshot("a", Paid(1), sequence_number=1),
        lambda: journal.replicated_event_stream("b", Paid, replica_id="b", follows="observed").persist(Paid(3)),
    ):
        with pytest.raises(JournalClosedError, match="opened in another event loop, so nothing was read or written"):
            await anyio.to_thread.run_sync(in_a_loop_of_its_own(call))
    assert await stream.query().run_collect() == [Paid(1)]
    assert [summary.stream_id for summary in await journal.streams().run_collect()] == ["a"]


def test_a_journal_in_memory_moves_to_the_next_loop_when_its_own_has_ended():
    journal = Journal.open("memory://")
    asyncio.run(journal.__aenter__())
    stream = journal.event_stream("a", Paid)
    for number in (1, 2):
        assert asyncio.run(stream.persist(Paid(number))).sequence_number == number
    asyncio.run(journal.__aexit__(None, None, None))
