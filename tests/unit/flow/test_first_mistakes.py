"""Common first mistakes get an error that says what to do, and the correct programs that resemble them still work."""

from inspect import isawaitable
from typing import Any

import anyio
import pytest

from calliope import Journal, UntypedEvent
from calliope.flow import Flow, Sink, Source, pipeline

pytestmark = pytest.mark.anyio


async def test_awaiting_a_source_says_how_to_run_it() -> None:
    async with Journal.open("memory://") as journal:
        stream = journal.event_stream("orders", UntypedEvent)
        sources: list[Any] = [stream.query(), stream.live_query(), stream.records(), journal.records()]
        for source in [*sources, stream.query().map(str), Source.of(1), Source.empty().via(Flow().take(1))]:
            with pytest.raises(TypeError, match=r"use async for, or await \.run_collect\(\)"):
                await source
            assert not isawaitable(source)
            assert not hasattr(source, "__await__")


async def test_the_creator_of_a_run_waits_for_a_late_worker_with_a_hint(monkeypatch, caplog) -> None:
    monkeypatch.setattr(pipeline, "ENTERING_SECONDS", 0)
    caplog.set_level("INFO", "calliope.flow")
    run = Source.of(1).running(Sink.collect())

    async def enter_late() -> None:
        while "async with" not in caplog.text:
            await anyio.lowlevel.checkpoint()
        async with run:
            await run.result()

    with anyio.fail_after(30):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(enter_late)
            assert await run.result() == [1]
    assert [record.levelname for record in caplog.records] == ["INFO"]


async def test_another_task_may_wait_long_before_the_run_is_entered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pipeline, "ENTERING_SECONDS", 0)
    run = Source.of(1).running(Sink.collect())
    results = []

    async def wait() -> None:
        results.append(await run.result())

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(wait)
        await anyio.wait_all_tasks_blocked()
        async with run:
            await run.result()
    assert results == [[1]]


async def test_another_task_may_enter_the_run_while_its_creator_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pipeline, "ENTERING_SECONDS", 30)
    run = Source.of(1).running(Sink.collect())

    async def enter() -> None:
        await anyio.wait_all_tasks_blocked()
        async with run:
            await run.result()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(enter)
        assert await run.result() == [1]
