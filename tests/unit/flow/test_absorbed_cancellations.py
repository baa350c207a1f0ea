"""A stream ends although a user's function absorbs its cancellation, or raises an error in its place."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any

import anyio
import pytest

from calliope.flow import Backoff, Sink, Source
from calliope.flow.inlet import Inlet

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

AT_ONCE = Backoff(0, 0)
Function = Callable[[Any], Awaitable[Any]]


class Client:
    """Its first call waits until it is cancelled, and then raises the given error or returns."""

    def __init__(self, error: Exception | None = None) -> None:
        self.error, self.calls, self.is_called = error, 0, anyio.Event()

    async def __call__(self, element: Any) -> Any:
        self.calls += 1
        if self.calls == 1:
            self.is_called.set()
            try:
                await anyio.Event().wait()
            except anyio.get_cancelled_exc_class():
                if self.error is not None:
                    raise self.error from None
        return element


def numbers() -> Source[int]:
    return Source.of(1, 2, 3)


def own_sink(call: Function) -> Sink[int, None]:
    async def consume(inlet: Inlet[int]) -> None:
        while chunk := await inlet.pull(1):
            await call(chunk)

    return Sink(consume)


def folding(call: Function) -> Sink[int, int]:
    async def step(state: int, element: int) -> Any:
        return await call(element)

    return Sink.fold(0, step)


@pytest.mark.parametrize("sink", [Sink.for_each, folding, own_sink])
async def test_a_sink_that_absorbs_the_cancellation_gets_no_further_element(sink: Any) -> None:
    client = Client()
    async with numbers().running(sink(client)):
        await client.is_called.wait()
    assert client.calls == 1


def generated(call: Function, elements: Sequence[int] = (1, 2)) -> Source[int]:
    async def generate() -> AsyncIterator[int]:
        await call(0)
        for element in elements:
            yield element

    return Source.from_async(generate())


def own_inlet(call: Function) -> Source[int]:
    class Pages:
        async def pull(self, limit: int) -> Any:
            return await call([1])

        async def aclose(self) -> None:
            pass

    return Source.from_inlet(Pages).take(3)


SOURCES: dict[str, Callable[[Function], Source[Any]]] = {
    "on_each": lambda call: numbers().on_each(call),
    "filter": lambda call: numbers().filter(call),
    "unfold": lambda call: Source.unfold(0, lambda n: call((n, n + 1))).take(3),
    "defer": lambda call: Source.defer(lambda: call([1, 2])),
    "generator": generated,
    "generator that ends": lambda call: generated(call, ()).concat(numbers()),
    "own inlet": own_inlet,
}


@pytest.mark.parametrize("is_in_pump", [False, True])
@pytest.mark.parametrize("source", SOURCES)
async def test_no_element_passes_a_stage_that_absorbs_the_cancellation(source: str, is_in_pump: bool) -> None:
    client, passed = Client(), list[object]()
    stream = SOURCES[source](client).on_each(passed.append)
    async with (stream.buffer(4) if is_in_pump else stream).running(Sink.drain()):
        await client.is_called.wait()
    assert (client.calls, passed) == (1, [])


PROTECTED: dict[str, Callable[[Function], Source[Any]]] = {
    "retry": lambda call: numbers().on_each(call).retry(backoff=AT_ONCE),
    "recover": lambda call: numbers().on_each(call).recover(lambda _: numbers().on_each(call)),
    "attempts": lambda call: numbers().map_async(call, 1, attempts=3, backoff=AT_ONCE),
}


@pytest.mark.parametrize("form", PROTECTED)
@pytest.mark.parametrize("error", [ConnectionError, TimeoutError])
async def test_a_failed_clean_up_is_not_retried_when_the_block_is_left(form: str, error: type[Exception]) -> None:
    client = Client(error())
    with suppress(error):
        async with PROTECTED[form](client).running(Sink.drain()):
            await client.is_called.wait()
    assert client.calls == 1


@pytest.mark.parametrize("form", ["retry", "recover"])
async def test_a_failed_clean_up_ends_a_run_in_a_cancelled_task(form: str) -> None:
    client = Client(ConnectionError())
    task = asyncio.create_task(PROTECTED[form](client).run_drain())
    await client.is_called.wait()
    task.cancel()
    with pytest.raises(ConnectionError):
        await task
    assert client.calls == 1


@pytest.mark.event_loops("asyncio", "trio")
@pytest.mark.parametrize("form", PROTECTED)
async def test_a_cancel_scope_gets_its_cancellation_back_after_a_failed_clean_up(form: str) -> None:
    client = Client(ConnectionError())
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(PROTECTED[form](client).run_drain)
        await client.is_called.wait()
        tasks.cancel_scope.cancel()
    assert client.calls == 1


async def old_timeout() -> None:
    """Time out as libraries did before Python 3.11: without `uncancel`."""
    task = asyncio.current_task()
    assert task is not None
    asyncio.get_running_loop().call_soon(task.cancel)
    try:
        await asyncio.Event().wait()
    except asyncio.CancelledError:
        raise TimeoutError from None


async def failing_group() -> None:
    """A task group cancels the task that owns it when a child fails."""

    async def fail() -> None:
        raise ConnectionError

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(fail())


@pytest.mark.parametrize("form", PROTECTED)
@pytest.mark.parametrize("fail", [old_timeout, failing_group])
async def test_a_function_that_cancels_its_own_task_is_retried(form: str, fail: Any) -> None:
    failures = [fail]

    async def send(number: int) -> int:
        if failures:
            await failures.pop()()
        return number

    assert await asyncio.create_task(PROTECTED[form](send).run_collect()) == [1, 2, 3]


async def test_a_stream_in_the_clean_up_of_a_cancelled_function_runs_and_retries() -> None:
    working, failures, undone = anyio.Event(), [ConnectionError()], list[int]()

    async def undo(number: int) -> None:
        await asyncio.sleep(0)
        if failures:
            raise failures.pop()

    async def store(number: int) -> None:
        try:
            working.set()
            await anyio.Event().wait()
        finally:
            undone.extend(await PROTECTED["retry"](undo).run_collect())

    async with numbers().running(Sink.for_each(store)):
        await working.wait()
    assert undone == [1, 2, 3]
