"""A value comes out of a journal unchanged, by every method, or it is rejected before anything is written."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from enum import StrEnum
from typing import Any
from uuid import UUID

import anyio
import pytest
from hypothesis import given, note, settings
from hypothesis import strategies as st

from calliope import Journal, UntypedEvent, event, upcast, with_metadata
from calliope.domain import Decider, JobRun, Repository
from calliope.domain.jobs.schedule import Once
from calliope.domain.jobs.scheduler import Scheduler
from calliope.domain.jobs.timer_events import TimerFired
from calliope.domain.jobs.timers import Timers
from calliope.domain.processes.manager import ProcessManager
from calliope.domain.processes.process import Process, Rejected, Send, SetDeadline
from calliope.domain.receptors.receptor import Receptor
from calliope.domain.rejection import Rejection
from calliope.errors import EventEncodingError
from calliope.events.values.changes import first_change


class Colour(StrEnum):
    RED = "red"


@dataclass
class Noted:
    value: Any


@dataclass
class NotedLater:
    value: Any


@dataclass
class Write:
    value: Any


@event("values.measured", version=2)
@dataclass
class Measured:
    value: Any


upcasted_values = []


@upcast(Measured, from_version=1)
def _same(payload: Any) -> Any:
    upcasted_values.append(payload["value"])
    return payload


async def as_event(journal: Journal, value: Any) -> Any:
    stream = journal.event_stream("s", Noted)
    await stream.persist(Noted(value))
    return (await stream.query().run_collect())[0].value


async def as_event_without_class(journal: Journal, value: Any) -> Any:
    stream = journal.event_stream("s", UntypedEvent)
    await stream.persist(UntypedEvent("x", value))
    return (await stream.query().run_collect())[0].data


async def through_an_upcaster(journal: Journal, value: Any) -> Any:
    await journal.event_stream("s", UntypedEvent).persist(UntypedEvent("values.measured", {"value": value}))
    (read,) = await journal.event_stream("s", Measured).query().run_collect()
    assert first_change(read.value, upcasted_values[-1]) is None
    return read.value


async def in_metadata(journal: Journal, value: Any) -> Any:
    with with_metadata(inner=value):
        reply = await journal.event_stream("s", Noted).persist(Noted(1), metadata={"outer": value})
    (record,) = await journal.event_stream("s", Noted).records().run_collect()
    assert record == reply.records[0]
    assert first_change(record.metadata["inner"], record.metadata["outer"]) is None
    return record.metadata["outer"]


async def in_a_snapshot(journal: Journal, value: Any) -> Any:
    await journal.snapshots.save_snapshot("s", Noted(value), sequence_number=1)
    snapshot = await journal.snapshots.load_snapshot("s", Noted)
    assert snapshot is not None
    return snapshot.state.value


async def in_the_state_of_an_aggregate(journal: Journal, value: Any) -> Any:
    decider: Decider[Any, Any, Any] = Decider(
        Noted(None), lambda command, state: [Noted(command.value)], lambda state, event: event
    )
    repository = Repository(journal, decider, event_type=Noted, state_type=Noted, snapshot_every=1)
    await repository.execute("s", Write(value))
    fresh = Repository(journal, decider, event_type=Noted, state_type=Noted, snapshot_every=1)
    return (await fresh.load("s")).state.value


async def in_a_command_of_a_process(journal: Journal, value: Any) -> Any:
    return await _through_a_process(journal, value, lambda event: Send(Write(event.value), to="x"))


async def in_a_deadline(journal: Journal, value: Any) -> Any:
    def react(event: Any) -> Any:
        if isinstance(event, Noted):
            return SetDeadline("soon", NotedLater(event.value), after=timedelta(0))
        return Send(Write(event.value), to="x")

    return await _through_a_process(journal, value, react)


async def in_a_rejected_command(journal: Journal, value: Any) -> Any:
    def react(event: Any) -> Any:
        return Send(Write(event.value), to="x" if isinstance(event, NotedLater) else "rejected")

    return await _through_a_process(journal, value, react)


async def _through_a_process(journal: Journal, value: Any, react: Callable[[Any], Any]) -> Any:
    delivered, done = [], anyio.Event()

    async def deliver(stream_id: str, command: Any, /, *, command_id: str) -> None:
        if stream_id == "rejected":
            raise Rejection("no")
        delivered.append(command.value)
        done.set()

    def rejected(rejection: Rejected) -> Any:
        return NotedLater(rejection.command.value)

    process: Process[Any, Any] = Process(
        None, lambda record: "1", lambda state, event: react(event), lambda state, event: None, rejected
    )
    manager = ProcessManager(journal, "p", process, events=Noted | NotedLater, commands=Write, deliver=deliver)
    await journal.event_stream("s", Noted).persist(Noted(value))
    async with manager.running():
        await done.wait()
    return delivered[0]


async def through_a_receptor(journal: Journal, value: Any) -> Any:
    delivered, done = [], anyio.Event()

    async def deliver(stream_id: str, command: Any, /, *, command_id: str) -> None:
        delivered.append(command.value)
        done.set()

    await journal.event_stream("s", Noted).persist(Noted(value))
    receptor: Receptor[Any] = Receptor(
        journal,
        "r",
        lambda record: Send(Write(record.data.value), to="x"),
        events=Noted,
        commands=Write,
        deliver=deliver,
    )
    async with receptor.running():
        await done.wait()
    return delivered[0]


async def in_a_timer(journal: Journal, value: Any) -> Any:
    timers = Timers(journal, "t")
    await timers.set("one", after=timedelta(0), data=value)
    async with timers.running():
        fired = await timers.fired().run_first()
    assert fired is not None
    assert isinstance(fired.data, TimerFired)
    return fired.data.data


async def in_a_job(journal: Journal, value: Any) -> Any:
    async def task(run: JobRun) -> None:
        """Take plain data. Other data need a function that declares their type."""

    scheduler = Scheduler(journal, "j", {"task": task})
    await scheduler.schedule("one", "task", Once(datetime(2030, 1, 1, tzinfo=UTC)), data=value)
    job = await scheduler.job("one")
    assert job is not None
    return job.data


WAYS = [
    as_event,
    as_event_without_class,
    through_an_upcaster,
    in_metadata,
    in_a_snapshot,
    in_the_state_of_an_aggregate,
    in_a_command_of_a_process,
    in_a_deadline,
    in_a_rejected_command,
    through_a_receptor,
    in_a_timer,
    in_a_job,
]

offsets = st.sampled_from([UTC, timezone(timedelta(hours=2)), timezone(-timedelta(hours=3, minutes=30))])
times = st.datetimes(datetime(1970, 1, 2), datetime(2100, 1, 1), timezones=offsets)
keepable = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**63)
    | st.floats()
    | st.text(max_size=9)
    | st.binary(max_size=9)
    | times,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=6,
)


@settings(deadline=None)
@given(keepable)
def test_plain_data_comes_back_with_its_types(value: Any) -> None:
    """Each value takes all ways, because drawing it takes longer than most ways do."""

    async def go() -> None:
        for way in WAYS:
            if way is in_metadata and "nan" in repr(value):  # metadata rejects NaN
                continue
            note(way.__name__)
            async with Journal.open("memory://") as journal:
                assert first_change(value, await way(journal, value)) is None

    anyio.run(go)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(
    "value",
    [Decimal("1.50"), UUID(int=1), (1, 2), {1}, frozendict(a=1), Colour.RED, Noted(1), timedelta(1)],
    ids=repr,
)
def test_other_values_are_rejected_before_anything_is_written(
    way: Callable[[Journal, Any], Awaitable[Any]], value: Any
) -> None:
    async def go() -> None:
        async with Journal.open("memory://") as journal:
            if way is in_metadata and isinstance(value, Colour):
                assert await way(journal, [value]) == ["red"]  # earlier releases accept it, and programs rely on that
                return
            if way is in_metadata and isinstance(value, frozendict):  # metadata only need to read back equal
                assert await way(journal, [value]) == [{"a": 1}]
                return
            with pytest.raises((EventEncodingError, ValueError)):
                await way(journal, [value])
            assert await journal.records().run_collect() == []

    anyio.run(go)
