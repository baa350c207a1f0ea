"""retry: a failed stream is opened again after growing pauses."""

import pytest

from calliope.flow import Backoff, Flow, ManualClock, Sink, Source
from calliope.flow.clock import settle
from tests.unit.flow.probes import Probe, RushingClock

pytestmark = pytest.mark.anyio


class Flaky:
    """Fails a number of times, each time after one element, and then ends after two elements."""

    def __init__(self, failures: int, error: Exception) -> None:
        self.probes = [*(Probe([1], error=error) for _ in range(failures)), Probe([1, 2])]
        self.opened = 0

    @property
    def source(self) -> Source[int]:
        return Source.from_inlet(self._open)

    def _open(self):
        assert all(probe.is_closed for probe in self.probes)
        self.opened += 1
        return self.probes[self.opened - 1].source.open()


async def test_a_stream_that_fails_is_opened_again_from_its_beginning() -> None:
    flaky = Flaky(2, ValueError("x"))
    assert await flaky.source.retry(3, clock=RushingClock()).run_collect() == [1, 1, 1, 2]
    assert flaky.opened == 3


async def test_the_error_of_the_last_attempt_surfaces() -> None:
    error = ValueError("x")
    flaky = Flaky(5, error)
    with pytest.raises(ValueError, match="x") as caught:
        await flaky.source.retry(3, clock=RushingClock()).run_drain()
    assert caught.value is error
    assert flaky.opened == 3


async def test_other_errors_are_not_retried() -> None:
    flaky = Flaky(1, ValueError("x"))
    with pytest.raises(ValueError, match="x"):
        await flaky.source.retry(3, errors=OSError, clock=RushingClock()).run_drain()
    assert flaky.opened == 1


async def test_the_pauses_grow_up_to_a_cap_and_have_jitter() -> None:
    clock, opened = ManualClock(), []

    class Watched(Flaky):
        def _open(self):
            opened.append(clock.now())
            return super()._open()

    source = Watched(4, ValueError("x")).source.retry(
        9, backoff=Backoff(1, 5, factor=3, jitter=0.5), clock=clock, random=lambda: 0.5
    )
    async with source.running(Sink.drain()) as run:
        await clock.advance(100)
        await run.result()
    assert opened == [0, 0.75, 0.75 + 2.25, 3 + 3.75, 6.75 + 3.75]


async def test_a_cancelled_pause_opens_nothing() -> None:
    flaky, clock = Flaky(1, ValueError("x")), ManualClock()
    async with flaky.source.retry(clock=clock).running(Sink.drain()):
        await clock.advance(0)
    assert flaky.opened == 1


async def test_stages_of_a_flow_retry_the_source_they_are_attached_to() -> None:
    flaky = Flaky(1, ValueError("x"))
    failing = flaky.source.map(lambda x: x * 10)
    assert await failing.retry(clock=RushingClock()).run_collect() == [10, 10, 20]


def test_pauses_stay_within_their_bounds() -> None:
    full, none = Backoff(0.5, 8, jitter=1), Backoff(0.5, 8, jitter=0)
    assert [none.pause_seconds(failures, 0.9) for failures in (1, 2, 3, 4, 5, 6)] == [0.5, 1, 2, 4, 8, 8]
    assert none.pause_seconds(1_000_000, 0.9) == 8
    assert full.pause_seconds(3, 1) == 0
    assert full.pause_seconds(3, 0) == 2


@pytest.mark.parametrize(
    "arguments", [{"first_seconds": -1}, {"first_seconds": 31}, {"factor": 0.9}, {"jitter": 2}, {"jitter": -1}]
)
def test_a_backoff_that_makes_no_sense_is_refused(arguments: dict[str, float]) -> None:
    with pytest.raises(ValueError, match=next(iter(arguments))):
        Backoff(**arguments)


def failing_at(*numbers: int):
    """Return a function that fails once for each of these numbers."""
    left = list(numbers)

    def check(number: int) -> int:
        if number in left:
            left.remove(number)
            raise ConnectionError(number)
        return number

    return check


class Reconnecting:
    """An iterator over 0 to 4 that continues after its errors."""

    def __init__(self) -> None:
        self.number, self.check = 0, failing_at(2, 2, 4)

    def __iter__(self):
        return self

    def __next__(self) -> int:
        if self.number == 5:
            raise StopIteration
        self.number = self.check(self.number) + 1
        return self.number - 1

    def __aiter__(self):
        return self

    async def __anext__(self) -> int:
        for number in self:
            return number
        raise StopAsyncIteration


@pytest.mark.parametrize("origin", [Source.from_iterable, Source.from_async])
async def test_an_iterator_goes_on_after_its_own_errors(origin) -> None:
    assert await origin(Reconnecting()).batch(9).retry(4, clock=RushingClock()).run_collect() == [[0, 1], [2, 3], [4]]


def failing_generator():
    yield 0
    raise ConnectionError


GONE = {
    "a generator that has failed": lambda: Source.from_iterable(failing_generator()),
    "an iterator around it": lambda: Source.from_iterable(enumerate(failing_generator())),
    "an unread generator": lambda: Source.from_iterable(n for n in "ab").broadcast(
        Flow().scan("", max).map(failing_at(""))
    ),
    "a source around it": lambda: Source.from_async(Source.from_iterable(failing_generator())),
    "a later error comes first": lambda: Source.from_iterable(Reconnecting()).buffer(9).map(failing_at(0)),
    "groups hold elements": lambda: (
        Source.from_iterable(Reconnecting()).group_by(bool).map_async(lambda group: group.elements.run_collect(), 2)
    ),
    "recover hides nothing": lambda: Source.from_iterable(iter([0, 1])).recover(lambda _: []).map(failing_at(0)),
}


@pytest.mark.parametrize("name", GONE)
async def test_an_input_that_is_gone_raises_the_original_error_with_advice(name) -> None:
    with pytest.raises(ConnectionError) as caught:
        await GONE[name]().retry(9, clock=RushingClock()).retry(clock=RushingClock()).run_drain()
    (note,) = caught.value.__notes__
    assert "Source.defer" in note


async def test_a_second_run_still_continues_an_iterator() -> None:
    lines = Source.from_iterable(iter("abc")).retry()
    assert (await lines.run_first(), await lines.run_collect()) == ("a", ["b", "c"])


async def test_a_deferred_source_continues_from_the_saved_position() -> None:
    saved = []
    numbers = Source.defer(lambda: iter(range(len(saved), 9))).map(failing_at(3, 7))
    await numbers.retry(clock=RushingClock()).run_for_each(saved.append)
    assert saved == list(range(9))


async def test_a_break_after_a_retry_closes_upstream() -> None:
    probe = Probe([0, 1], stalls=True)
    async for _ in probe.source.map(failing_at(0)).retry(clock=RushingClock()):
        break
    await settle()
    assert (probe.opened, probe.closed) == (2, 2)


@pytest.mark.parametrize("stage", [Flow.map_async, Flow.map_async_unordered])
async def test_one_call_is_repeated_after_growing_pauses_while_the_others_go_on(stage) -> None:
    clock, check, calls = ManualClock(), failing_at(0, 0), []

    async def send(number: int) -> int:
        calls.append((clock.now(), number))
        return check(number)

    sink = stage(Flow(), send, 2, attempts=3, backoff=Backoff(1, jitter=0), clock=clock).to(Sink.collect())
    async with Source.of(0, 1).running(sink) as run:
        await clock.advance(3)
        assert sorted(await run.result()) == [0, 1]
    assert sorted(calls) == [(0, 0), (0, 1), (1, 0), (3, 0)]


@pytest.mark.parametrize(("errors", "expected"), [(OSError, 3), (KeyError, 1)])
async def test_a_call_is_repeated_only_so_often_and_for_the_named_errors(errors, expected) -> None:
    calls = []

    async def send(number: int) -> None:
        calls.append(number)
        raise ConnectionError

    with pytest.raises(ConnectionError):
        await Source.of(0).map_async(send, 1, attempts=3, errors=errors, clock=RushingClock()).run_drain()
    assert len(calls) == expected


async def test_a_call_that_has_read_a_group_raises_its_original_error() -> None:
    check, groups = failing_at(1), Source.of(1, 2).group_by(bool)
    totals = groups.map_async(lambda group: group.elements.run_for_each(check), 2, attempts=3, clock=RushingClock())
    with pytest.raises(ConnectionError) as caught:
        await totals.run_drain()
    assert "the group True supports only one run" in caught.value.__notes__[0]
