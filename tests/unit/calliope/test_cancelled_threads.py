"""A call from a thread runs to its end if the thread's caller is cancelled. An iterator that waits ends with it."""

import asyncio
import threading

import anyio
import anyio.from_thread
import anyio.to_thread
import pytest

from calliope import Journal
from calliope.synchronous import SyncJournal, background_loop, bridge_to_this_loop
from tests.helpers.waiting import until
from tests.unit.calliope.orders import Paid

pytestmark = pytest.mark.anyio


@pytest.fixture(params=["this loop", "another loop"])
async def bridge(request):
    if request.param == "this loop":
        yield bridge_to_this_loop()
    else:
        with background_loop() as other:
            yield other


async def test_a_call_from_a_thread_whose_caller_is_already_cancelled_returns(bridge):
    async def answer():
        async with anyio.Lock():  # which looks for a cancelled scope, as the journal's calls do
            return 42

    def work():
        anyio.from_thread.run_sync(scope.cancel)
        answers.append(bridge.call(answer))

    answers = []
    with anyio.CancelScope() as scope:
        await anyio.to_thread.run_sync(work)
    assert answers == [42]


async def test_a_call_that_waits_is_not_cancelled_with_the_caller_of_its_thread(bridge):
    has_begun, may_end, answers = threading.Event(), threading.Event(), []

    async def waiting_answer():
        has_begun.set()
        await until(may_end.is_set)
        return 42

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(anyio.to_thread.run_sync, lambda: answers.append(bridge.call(waiting_answer)))
        await until(has_begun.is_set)
        tasks.cancel_scope.cancel()
        may_end.set()
    assert answers == [42]


@pytest.mark.slow
async def test_an_iterator_that_waits_ends_with_the_caller_of_its_thread():
    seen, has_ended = [], threading.Event()

    def follow():
        try:
            seen.extend(payments.live_query())
        finally:
            has_ended.set()

    with SyncJournal.open("memory://") as journal:
        payments = journal.event_stream("a", Paid)
        await anyio.to_thread.run_sync(payments.persist, Paid(1))
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(anyio.to_thread.run_sync, follow)
            await until(lambda: seen)
            tasks.cancel_scope.cancel()
        assert (seen, has_ended.is_set()) == ([Paid(1)], True)


async def test_the_loop_of_a_bridge_knows_its_own_library_whatever_the_caller_runs_on():
    def work():
        with background_loop() as bridge, bridge.entered(Journal.open("memory://")) as journal:
            return bridge.call(journal.event_stream("a", Paid).persist, Paid(1)).sequence_number

    assert work() == await anyio.to_thread.run_sync(work) == 1


@pytest.mark.slow
def test_a_call_ends_if_its_loop_closes_before_it_has_run():
    async def own_bridge():
        return bridge_to_this_loop()

    loop = asyncio.new_event_loop()
    bridge = loop.run_until_complete(own_bridge())
    submit = loop.call_soon_threadsafe

    def submit_and_close(*arguments, **named):
        submit(*arguments, **named)
        loop.close()

    loop.call_soon_threadsafe = submit_and_close
    with (
        pytest.warns(RuntimeWarning, match="never awaited"),
        pytest.raises(RuntimeError, match="event loop has ended"),
    ):
        bridge.call(anyio.sleep, 0)
