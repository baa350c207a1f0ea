"""The three looks into a user's function. These tests fail if Python changes what they rely on."""

import ast
import asyncio
import logging
import os
import random
import secrets
import time
import uuid
from contextlib import closing, suppress
from datetime import UTC, date, datetime, timedelta
from itertools import product
from textwrap import indent

import anyio
import pytest

from calliope.domain import Identifier, WorkflowRun, in_thread, uuid7
from calliope.domain.workflows.safeguards.clean_up import final_lines, is_cleaning_up
from calliope.domain.workflows.safeguards.unstable_calls import check_calls
from tests.unit.domain.workflows.shops import do, effects, reaches, shop_on, single

_logger = logging.getLogger(__name__)

BLOCKS = [
    "try:\n{A}\nfinally:\n{B}",
    "try:\n{B}\nfinally:\n{A}",
    "try:\n{A}\nexcept KeyError:\n{B}",
    "try:\n{B}\nexcept:\n{A}",
    "try:\n{A}\nexcept* KeyError as error:\n{B}",
    "try:\n{A}\nexcept (KeyError, OSError) as error:\n{B}\nelse:\n{A}\nfinally:\n{B}",
    "try:\n    while True:\n        await x()\nfinally:\n{B}",
    "try:\n    return await x()\nfinally:\n{B}",
    "with x():\n{B}",
    "for _ in x():\n{B}",
]


@pytest.mark.slow
def test_the_awaits_in_finally_blocks_are_found_without_the_source():
    one = "    await x()"
    for outer, inner in product(BLOCKS, BLOCKS):
        if "return" in inner and ("except*" in outer or "finally" in outer):
            continue  # Python refuses it, or warns
        body = outer.format(A=one, B=indent(inner.format(A=one, B=one), "    "))
        source = f"async def f(x):\n{one}\n{indent(body, '    ')}\n{one}"
        exec(source, names := {})
        blocks = [each for node in ast.walk(ast.parse(source)) for each in getattr(node, "finalbody", ())]
        lines = {node.lineno for each in blocks for node in ast.walk(each) if isinstance(node, ast.Await)}
        is_unreachable = "while True" in inner or "return" in inner  # the compiler drops what follows
        found = final_lines(names["f"].__code__)

        assert found <= lines if is_unreachable and "else" in outer else found == lines, source


class Pause:
    def __await__(self):
        yield


class Lock:
    async def __aenter__(self):
        await Pause()

    async def __aexit__(self, *_):
        await Pause()


def test_a_coroutine_cleans_up_in_aexit_and_in_a_helper_that_a_finally_block_awaits():
    async def helper():
        await Pause()

    async def function():
        async with Lock():
            await helper()
        try:
            await helper()
        finally:
            await helper()

    coroutine, seen = function(), []
    with suppress(StopIteration):
        while True:
            coroutine.send(None)
            seen.append(is_cleaning_up(coroutine))

    assert seen == [False, False, True, False, True]


class OrderId(Identifier):
    prefix = "order"


def stamp():
    return datetime.now(UTC)


@pytest.mark.parametrize(
    "function",
    [
        lambda: datetime.now(UTC),
        lambda: date.today(),
        lambda: time.time(),
        lambda: uuid.uuid4().hex,
        lambda: random.choice([1, 2]),
        lambda: random.random(),
        lambda: secrets.token_hex(),
        lambda: OrderId.new(),
        lambda: os.urandom(1),
        lambda: uuid7(),
        lambda: [stamp() for _ in range(2)],
    ],
)
def test_the_clock_and_chance_are_refused_with_their_line(function):
    with pytest.raises(TypeError, match=r"calls \S+ in line \d+.*call it in a step"):
        check_calls(function)


@pytest.mark.parametrize(
    "function", [lambda: asyncio.sleep(1), lambda: asyncio.TaskGroup(), lambda: anyio.fail_after(1)]
)
def test_calls_of_the_event_loop_are_refused(function):
    with pytest.raises(TypeError, match="gather and race"):
        check_calls(function)


def test_a_correct_function_is_not_refused():
    async def correct(run: WorkflowRun) -> None:
        _logger.info("at %s", datetime.fromisoformat("2030-01-01") + timedelta(days=1))
        await run.step(in_thread(stamp))
        await run.step(do, str(uuid.uuid5(uuid.NAMESPACE_URL, run.id)) + str(random.Random(run.id).random()))
        raise asyncio.InvalidStateError(OrderId.from_name(run.id))

    assert correct.__qualname__ in check_calls(correct)


class Library:
    """Hides its use of the event loop behind methods."""

    async def sleep(self, run):
        await anyio.sleep(0.01)

    async def checkpoint(self, run):
        await anyio.lowlevel.checkpoint()

    async def timeout(self, run):
        with anyio.fail_after(60):
            await run.step(do, "late")

    async def group(self, run):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(anyio.sleep, 0)
            await run.sleep(timedelta(seconds=1))

    async def asyncio_group(self, run):
        async with asyncio.TaskGroup() as tasks:
            with closing(run.sleep(timedelta(seconds=1))) as sleep:
                tasks.create_task(sleep)

    async def asyncio_timeout(self, run):
        async with asyncio.timeout(60):
            await run.step(do, "late")

    async def thread(self, run):
        await anyio.to_thread.run_sync(int)

    async def log(self, run):
        _logger.warning("a log record asks for the current task")


@pytest.mark.anyio
@pytest.mark.parametrize(
    "method", ["sleep", "checkpoint", "timeout", "group", "thread", "asyncio_group", "asyncio_timeout"]
)
async def test_a_hidden_use_of_the_event_loop_parks_the_workflow_and_harms_no_other(memory_journal, method):
    async def hiding(run: WorkflowRun, method: str) -> None:
        with suppress(Exception):
            await getattr(Library(), method)(run)

    shop = shop_on(memory_journal, hiding)
    async with shop.running():
        await shop.start("1", hiding, method)

        assert "gather and race" in (await reaches(shop, "1", "parked")).error
        assert (await shop.execute("2", hiding, "log"), await shop.execute("3", single, "pay")) == (None, "pay done")
    assert effects == ["pay"]
