"""Synchronous code can use a journal through a bridge, from any thread."""

import threading
from concurrent.futures import ThreadPoolExecutor

import anyio.to_thread
import pytest

from calliope import ExpectedVersionError, Journal
from calliope.flow import Source
from calliope.streams.reading import StoredInlet
from calliope.synchronous import background_loop, bridge_to_this_loop
from tests.unit.calliope.orders import Paid


def test_a_synchronous_program_has_a_loop_in_the_background(tmp_path):
    with background_loop() as bridge, bridge.entered(Journal.open(tmp_path / "a.db")) as journal:
        payments = journal.event_stream("a", Paid)
        with ThreadPoolExecutor(4) as threads:
            replies = list(threads.map(lambda amount: bridge.call(payments.persist, Paid(amount)), range(20)))
        assert sorted(reply.sequence_number for reply in replies) == list(range(1, 21))
        assert sorted(event.amount for event in bridge.iterate(payments.query())) == list(range(20))
        with pytest.raises(ExpectedVersionError):
            bridge.call(payments.persist, Paid(1), expected_version=3)


def test_a_live_source_is_closed_with_its_iterator():
    with background_loop() as bridge, bridge.entered(Journal.open("memory://")) as journal:
        payments = journal.event_stream("a", Paid)
        bridge.call(payments.persist, [Paid(1), Paid(2)])
        live = bridge.iterate(payments.live_query())
        assert next(live) == Paid(1)
        live.close()


def test_an_error_of_the_block_reaches_the_context_manager_and_the_caller():
    seen = []

    class Manager:
        async def __aenter__(self):
            return 5

        async def __aexit__(self, error_class, error, traceback):
            seen.append(error_class)
            return error_class is KeyError

    with background_loop() as bridge:
        with bridge.entered(Manager()) as value:
            assert value == 5
            raise KeyError
        with pytest.raises(ZeroDivisionError), bridge.entered(Manager()):
            raise ZeroDivisionError
    assert seen == [KeyError, ZeroDivisionError]


def test_a_loop_that_has_ended_is_not_called():
    with background_loop() as bridge:
        pass
    with pytest.raises(RuntimeError):
        bridge.call(anyio.sleep, 0)


@pytest.mark.anyio
async def test_a_thread_calls_the_loop_of_an_asynchronous_program(journal: Journal):
    payments, bridge = journal.event_stream("a", Paid), bridge_to_this_loop()
    reply = await anyio.to_thread.run_sync(lambda: bridge.call(payments.persist, Paid(1)))
    assert reply.sequence_number == 1
    with pytest.raises(RuntimeError, match="in its own event loop, use `await`"):
        bridge.call(payments.persist, Paid(2))
    assert await payments.version() == 1


def one_and_then_silence(waits: threading.Event, closed: threading.Event) -> Source[int]:
    async def elements():
        try:
            yield 1
            waits.set()
            await anyio.sleep_forever()
        finally:
            closed.set()

    return Source.from_async(elements())


@pytest.mark.parametrize("in_the_loop", [False, True])
def test_another_thread_ends_an_iteration_that_waits(in_the_loop):
    waits, closed = threading.Event(), threading.Event()

    async def close():
        elements.close()

    with ThreadPoolExecutor(1) as thread, background_loop() as bridge:
        elements = bridge.iterate(one_and_then_silence(waits, closed))
        seen = thread.submit(list, elements)
        assert waits.wait(60)
        bridge.call(close) if in_the_loop else elements.close()
        assert seen.result(60) == [1]
        assert closed.is_set()


def test_leaving_a_for_loop_closes_its_source():
    with background_loop() as bridge:
        for _ in bridge.iterate(one_and_then_silence(threading.Event(), closed := threading.Event())):
            break
        assert closed.is_set()


@pytest.mark.parametrize("taken", [0, 1])
def test_a_closed_iterator_has_no_further_elements(taken):
    with background_loop() as bridge:
        elements = bridge.iterate(Source.from_iterable(range(5)))
        for _ in range(taken):
            next(elements)
        elements.close()
        assert list(elements) == []


@pytest.mark.parametrize(("count", "pull_count"), [(0, 1), (5, 1), (512, 1), (513, 2)])
def test_the_last_pull_of_a_query_also_closes_it(count, pull_count, monkeypatch):
    calls, closed = [], []
    with (
        background_loop() as bridge,
        bridge.entered(Journal.open("memory://")) as journal,
        monkeypatch.context() as patch,
    ):
        payments, events = journal.event_stream("a", Paid), [Paid(amount) for amount in range(count)]
        if events:
            bridge.call(payments.persist, events)
        call, aclose = bridge.call, StoredInlet.aclose
        patch.setattr(bridge, "call", lambda function: calls.append(function.__name__) or call(function))
        patch.setattr(StoredInlet, "aclose", lambda inlet: closed.append(inlet) or aclose(inlet))

        elements = bridge.iterate(payments.query())
        assert list(elements) == events
        elements.close()

    assert (calls, len(closed)) == (["pull"] * pull_count, 1)


def test_an_iterator_does_not_pull_ahead_to_find_the_end():
    taken = []

    async def take_job(number):
        taken.append(number)
        return number, number + 1

    with background_loop() as bridge:
        jobs = bridge.iterate(Source.unfold(0, take_job))
        assert next(jobs) == 0
        jobs.close()
    assert taken == [0]


def test_closing_a_short_query_drops_the_elements_that_it_has_read():
    with background_loop() as bridge, bridge.entered(Journal.open("memory://")) as journal:
        payments = journal.event_stream("a", Paid)
        bridge.call(payments.persist, [Paid(1), Paid(2)])
        elements = bridge.iterate(payments.query())
        assert next(elements) == Paid(1)
        elements.close()
        assert list(elements) == []
