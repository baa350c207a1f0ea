"""A long run with `retry` holds few iterators, and warns only if it gets no further."""

import csv
import io
import weakref
from itertools import count

import anyio
import pytest

from calliope.flow import Backoff, Source, StreamTimeoutError

pytestmark = pytest.mark.anyio

AT_ONCE = Backoff(0, 0)


class StillClock:
    """Moves only when a test says so, and never waits."""

    seconds = 0.0

    def now(self):
        return self.seconds

    async def sleep(self, seconds):
        pass


@pytest.mark.parametrize("retry_count", [1, 2])
async def test_pages_that_were_read_are_freed(retry_count):
    alive = weakref.WeakSet()

    def rows_of(number):
        alive.add(page := io.StringIO(f"{number},tea\n"))
        return csv.reader(page)

    rows = Source.from_iterable(range(200)).flat_map(rows_of)
    for _ in range(retry_count):
        rows = rows.retry()
    assert await rows.run_fold(0, lambda most, _: max(most, len(alive))) <= 17


async def test_failed_attempts_do_not_add_up_to_many_pages():
    alive, attempts = weakref.WeakSet(), count(1)

    def rows():
        alive.add(page := io.StringIO("tea\n"))
        failure = Source.failed(ConnectionError()) if next(attempts) < 100 else Source.empty()
        return Source.from_iterable(csv.reader(page)).concat(failure)

    retried = Source.defer(rows).retry(100, backoff=AT_ONCE)
    assert await retried.run_fold(0, lambda most, _: max(most, len(alive))) <= 20


@pytest.mark.parametrize("place", [0, 7, 92, 99])
async def test_a_shared_iterator_is_recognised_among_new_ones(place):
    shared, calls = map(str, range(3)), count()

    def send(batch):
        if not next(calls):
            raise ConnectionError
        return batch

    rows = Source.from_iterable(range(100)).flat_map(lambda number: shared if number == place else map(str, [number]))
    with pytest.raises(ConnectionError):
        await rows.batch(1000).map(send).retry(backoff=AT_ONCE).run_drain()


def warnings_in(caplog):
    return [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]


@pytest.mark.parametrize("numbers", [[0], [2, 1, 0]])
async def test_a_pipeline_that_gets_no_further_warns_ever_more_rarely(caplog, numbers):
    with pytest.raises(ZeroDivisionError):
        await Source.from_iterable(numbers).map(lambda number: 1 / number).retry(30, backoff=AT_ONCE).run_drain()
    first, second = warnings_in(caplog)
    assert "8 times in a row" in first
    assert "16 times in a row" in second
    assert "ZeroDivisionError" in first


async def test_a_call_that_keeps_failing_warns(caplog):
    async def send(_):
        raise ConnectionError("503")

    with pytest.raises(ConnectionError):
        await Source.of(1).map_async(send, 1, attempts=9, backoff=AT_ONCE).run_drain()
    assert len(warnings_in(caplog)) == 1


@pytest.mark.parametrize("story", ["resumes", "saves", "idle", "timeout"])
async def test_a_pipeline_that_works_between_its_failures_does_not_warn(caplog, story):
    caplog.set_level("INFO", "calliope.flow")
    clock, positions = StillClock(), count()

    def attempt():
        if (position := next(positions)) == 40:
            return
        if story == "timeout":
            raise StreamTimeoutError(5)
        if story == "idle":
            clock.seconds += 3600
        else:
            yield position if story == "resumes" else None
        raise ConnectionError

    await Source.defer(attempt).retry(100, clock=clock).run_drain()
    assert [record.levelname for record in caplog.records] == ["INFO"] * 40


@pytest.mark.parametrize("result", [lambda: None, object], ids=["None", "an object without equality"])
async def test_a_bad_element_warns_also_if_the_results_tell_no_position(caplog, result):
    async def save(row):
        row["cents"]
        return result()

    rows = Source.of({"cents": 1}, {"cents": 2}, {})
    with pytest.raises(KeyError):
        await rows.map_async(save, 1).retry(12, backoff=AT_ONCE).run_drain()
    assert len(warnings_in(caplog)) == 1


async def test_an_export_that_passes_its_bad_elements_does_not_warn(caplog):
    positions = count()

    def attempt():
        if (position := next(positions)) < 20:
            yield position
            raise KeyError("cents")

    await Source.defer(attempt).retry(100, backoff=AT_ONCE).run_drain()
    assert not warnings_in(caplog)


@pytest.mark.parametrize("story", ["idle", "timeout"])
async def test_a_quiet_feed_that_begins_with_its_history_does_not_warn(caplog, story):
    clock, attempts = StillClock(), count()

    async def feed():
        yield "history"
        if next(attempts) == 20:
            return
        if story == "timeout":
            raise StreamTimeoutError(5)
        await anyio.lowlevel.checkpoint()
        clock.seconds += 3600
        raise ConnectionError

    await Source.defer(feed).retry(100, clock=clock).run_drain()
    assert not warnings_in(caplog)
