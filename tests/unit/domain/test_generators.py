"""A function with `yield` runs none of its code when it is called, so it must never count as a call that succeeded."""

from datetime import UTC, datetime
from functools import partial

import pytest

from calliope.domain import (
    InMemory,
    Once,
    Projection,
    ProjectionParkedError,
    Scheduler,
    in_thread,
    routed,
)
from calliope.domain.reacting.delivering import Delivery
from tests.helpers.outboxes import Placed
from tests.helpers.waiting import until

pytestmark = pytest.mark.anyio


def plain(*arguments, **named):
    yield


async def asynchronous(*arguments, **named):
    yield


class Callable:
    async def __call__(self, *arguments, **named):
        yield


def behind_plain_decorator(*arguments, **named):
    return asynchronous()


async def behind_async_decorator(*arguments, **named):
    return plain()


VISIBLE = [plain, asynchronous, partial(asynchronous, 1), Callable()]
HIDDEN = [behind_plain_decorator, behind_async_decorator, in_thread(behind_plain_decorator)]


@pytest.mark.parametrize("function", VISIBLE)
async def test_a_function_with_yield_is_refused_when_it_is_registered(memory_journal, function):
    projection = Projection("orders", memory_journal, InMemory(list))
    for register in (
        projection.on(Placed),
        projection.on_forgotten,
        projection.on_replay,
        in_thread,
        Delivery,
        lambda function: routed({Placed: function}),
        lambda function: Scheduler(memory_journal, "office", {"send": function}),
    ):
        with pytest.raises(TypeError, match="remove the `yield`"):
            register(function)


@pytest.mark.parametrize("function", HIDDEN)
async def test_a_handler_that_returns_a_generator_parks_its_event(memory_journal, function):
    await memory_journal.event_stream("order", Placed).persist(Placed(1))
    projection = Projection("orders", memory_journal, InMemory(list), attempts=1)
    projection.on(Placed)(function)
    with pytest.raises(ProjectionParkedError, match="remove the `yield`"):
        await projection.catch_up()


@pytest.mark.parametrize("function", HIDDEN)
async def test_a_delivery_that_returns_a_generator_fails(function):
    outcome = await Delivery(function, attempts=1).outcome_of("order", Placed(1), "request")
    assert "remove the `yield`" in outcome.error


@pytest.mark.parametrize("function", HIDDEN)
async def test_a_job_that_returns_a_generator_fails(memory_journal, function):
    scheduler = Scheduler(memory_journal, "office", {"send": function}, attempts=1)

    async def has_ended():
        job = await scheduler.job("tickets")
        return job.succeeded or job.failed

    async with scheduler.running():
        await scheduler.schedule("tickets", "send", Once(datetime.now(UTC)))
        await until(has_ended)
    job = await scheduler.job("tickets")
    assert (job.succeeded, job.failed) == (0, 1)
