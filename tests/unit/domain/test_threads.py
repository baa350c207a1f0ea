import threading
from datetime import UTC, datetime

import anyio
import pytest

from calliope.domain import AtLeastOnce, JournalOffsets, Once, Projection, Scheduler, in_thread
from tests.helpers.outboxes import Placed
from tests.helpers.waiting import until

pytestmark = pytest.mark.anyio


@pytest.mark.slow
async def test_a_blocking_handler_leaves_the_loop_free_and_its_errors_count(memory_journal):
    calls, may_return = [], threading.Event()
    projection = Projection("mails", memory_journal, AtLeastOnce(calls, JournalOffsets(memory_journal)))

    @projection.on(Placed)
    @in_thread
    def send(record, calls):
        calls.append(record.data.number)
        assert may_return.wait(120)
        if len(calls) == 1:
            raise ValueError("try again")

    await memory_journal.event_stream("order", Placed).persist([Placed(1), Placed(2)])
    async with projection.running():
        await until(lambda: calls)
        may_return.set()
        await projection.wait_for(await memory_journal.head())
    assert calls == [1, 1, 2]


async def test_a_job_can_block(memory_journal):
    threads = []
    scheduler = Scheduler(
        memory_journal, "office", {"report": in_thread(lambda run: threads.append(threading.get_ident()))}
    )
    async with scheduler.running():
        await scheduler.schedule("now", "report", Once(datetime.now(UTC)))
        await until(lambda: threads)
    assert threads != [threading.get_ident()]


async def test_cancellation_waits_for_the_function():
    steps, may_return = [], threading.Event()

    def block():
        steps.append("begun")
        steps.append(may_return.wait(120))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(in_thread(block))
        await until(lambda: steps)
        tasks.cancel_scope.cancel()
        threading.Timer(0.02, may_return.set).start()
    assert steps == ["begun", True]


def test_an_async_function_is_refused():
    with pytest.raises(TypeError, match="not the async function"):
        in_thread(anyio.sleep)
