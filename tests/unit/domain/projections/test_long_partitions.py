"""After a long partition, a view handles each event a few times, and not once for each batch."""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from typing import Any

import anyio
import pytest

from calliope import Journal, RecordedEvent, UntypedEvent
from calliope.domain import (
    AtLeastOnce,
    Decider,
    InMemory,
    JournalOffsets,
    Projection,
    ProjectionOrderError,
    ProjectionParkedError,
    Repository,
    first_stands,
)
from calliope.domain.projections import reading_ahead
from calliope.domain.sql_view import SqlView
from tests.unit.calliope.replicas import opened_journals, send
from tests.unit.domain.projections.conflicts import Noted

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

SIDE = 30
"""The number of events that each side writes to a stream."""

AGREED = list(range(2 * SIDE))

TABLE = "CREATE TABLE seen (place INTEGER PRIMARY KEY, stream TEXT, number INTEGER)"


@pytest.fixture
async def sites(anyio_backend, tmp_path) -> AsyncIterator[list[Journal]]:
    async with opened_journals("memory", tmp_path, "ab") as journals:
        yield journals


@pytest.fixture
def journal(sites) -> Journal:
    return sites[0]


async def heal(sites: list[Journal], stream_ids: str = "x", between=None) -> dict[int, int]:
    """Write even numbers here and odd ones there, and let those arrive one by one. Return the last positions."""
    here, there = sites
    for number in AGREED[::2]:
        for stream_id in stream_ids:
            await here.replicated_event_stream(stream_id, Noted, replica_id="a", follows="journal").persist(
                Noted(number)
            )
    positions = {}
    for number in AGREED[1::2]:
        for stream_id in stream_ids:
            stream = there.replicated_event_stream(stream_id, Noted, replica_id="b", follows="journal")
            await stream.persist(Noted(number))
        await send(there, here)
        positions[number] = await here.head()
        if between is not None:
            await between(number)
    return positions


class Numbers:
    """A projection of the numbers in each stream, which counts the calls of its handler."""

    def __init__(self, journal: Journal, target: Any, **settings: Any) -> None:
        self.target = target
        self.calls = Counter[str]()
        self.before_handling = lambda record: None
        self.projection = Projection("numbers", journal, target, **{"attempts": 1} | settings)
        self.projection.on(Noted)(self._noted)
        self.projection.on_replay(self._clear)

    async def of(self, stream_id: str) -> list[int]:
        if not isinstance(self.target, SqlView):
            return self.target.view[stream_id]
        rows = await self.target.fetch("SELECT number FROM seen WHERE stream = :id ORDER BY place", id=stream_id)
        return [row.number for row in rows]

    def _noted(self, record: RecordedEvent[Noted], view: Any) -> Any:
        self.calls[record.stream_id] += 1
        if (waiting := self.before_handling(record)) is not None:
            return waiting
        if isinstance(self.target, SqlView):
            view.write("INSERT INTO seen VALUES (NULL, :id, :number)", id=record.stream_id, number=record.data.number)
        else:
            view.setdefault(record.stream_id, []).append(record.data.number)
        return None

    def _clear(self, stream_id: str, view: Any) -> None:
        if isinstance(self.target, SqlView):
            view.write("DELETE FROM seen WHERE stream = :id", id=stream_id)
        else:
            view.pop(stream_id, None)


@pytest.fixture(params=["memory", "sql", "at-least-once"])
async def target(request, journal, tmp_path) -> AsyncIterator[Any]:
    async with AsyncExitStack() as stack:
        if request.param == "sql":
            yield await stack.enter_async_context(SqlView(tmp_path / "view.db", TABLE))
        else:
            yield InMemory(dict) if request.param == "memory" else at_least_once(journal)


def at_least_once(journal: Journal) -> AtLeastOnce[dict[str, list[int]]]:
    return AtLeastOnce({}, JournalOffsets(journal))


def mails_to(journal: Journal):
    return lambda number: journal.event_stream("mails", Noted).persist(Noted(number))


async def test_streams_that_take_turns_with_other_events_are_replayed_a_few_times(sites, journal, target, caplog):
    await heal(sites, "xyz", mails_to(journal))
    numbers = Numbers(journal, target, batch=2)
    await numbers.projection.catch_up()

    assert [await numbers.of(stream_id) for stream_id in "xyz"] == 3 * [AGREED]
    assert max(numbers.calls[stream_id] for stream_id in "xyz") <= 3 * len(AGREED)
    assert (await numbers.of("mails"), numbers.calls["mails"], caplog.messages) == (AGREED[1::2], SIDE, [])


async def test_so_is_a_stream_that_this_site_writes_while_the_others_arrive(sites, journal, target):
    stream = journal.replicated_event_stream("x", Noted, replica_id="a", follows="journal")
    await heal(sites, between=lambda number: stream.persist(Noted(100 + number)))
    numbers = Numbers(journal, target, batch=1)
    async with numbers.projection.running():
        await numbers.projection.wait_for(await journal.head(), timeout=60)

    assert await numbers.of("x") == AGREED + [100 + number for number in AGREED[1::2]]
    assert numbers.calls["x"] <= 3 * 3 * SIDE


async def test_so_are_the_streams_of_each_partition(sites, journal):
    await heal(sites, "wxyz")
    numbers = Numbers(journal, at_least_once(journal), partitions=3)
    await numbers.projection.catch_up()

    assert [await numbers.of(stream_id) for stream_id in "wxyz"] == 4 * [AGREED]
    assert max(numbers.calls.values()) <= 3 * len(AGREED)


async def test_a_policy_judges_the_events_of_a_shared_replay(sites, journal, target):
    await heal(sites)
    decider = Decider(None, lambda command, state: command, lambda state, event: state)
    judge = Repository(journal, decider, Noted, replica_id="a", conflict_policy=first_stands)
    numbers = Numbers(journal, target, batch=1, accepted_by=judge)
    await numbers.projection.catch_up()

    assert await numbers.of("x") == AGREED[::2]
    assert numbers.calls["x"] <= 3 * SIDE


async def test_in_the_end_each_event_was_handled_after_the_earlier_ones_of_other_streams(sites, journal, target):
    await heal(sites, between=mails_to(journal))
    numbers, mails_before = Numbers(journal, target, batch=1), {}
    numbers.before_handling = lambda record: mails_before.update(
        {(record.stream_id, record.data.number): numbers.calls["mails"]}
    )
    await numbers.projection.catch_up()

    assert all(mails_before["x", number] >= number // 2 for number in AGREED[1::2])


@pytest.mark.parametrize("calls", [SIDE + 10, 3 * SIDE + 5, 4 * SIDE + 10])
async def test_a_kill_repeats_one_replay_and_one_event_of_other_streams(sites, journal, calls):
    positions = await heal(sites, between=mails_to(journal))
    killed = Numbers(journal, at_least_once(journal))

    def die_in_time(record: RecordedEvent[Noted]) -> Any:
        if killed.calls.total() == calls:
            worker.cancel()
            return anyio.sleep_forever()
        return None

    killed.before_handling = die_in_time
    with anyio.CancelScope() as worker:
        await killed.projection.catch_up()
    assert worker.cancelled_caught
    assert await killed.target.offset("numbers") < positions[AGREED[-1]]
    next_one = Numbers(journal, killed.target)
    await next_one.projection.catch_up()

    calls_of_both = killed.calls + next_one.calls
    assert await next_one.of("x") == AGREED
    assert calls_of_both["x"] <= SIDE + 3 * len(AGREED)
    assert calls_of_both["mails"] <= SIDE + 1


async def test_a_shared_replay_ends_where_catching_up_ends(sites, journal, target):
    """An erasure limits it in the same way, and must not be passed."""
    await heal(sites)
    late = journal.replicated_event_stream("x", Noted, replica_id="c", follows="observed")
    numbers = Numbers(journal, target, batch=1)
    numbers.before_handling = lambda record: late.persist(Noted(99)) if numbers.calls.total() == 1 else None
    await numbers.projection.catch_up()

    assert (await numbers.of("x"), await late.sequence_number()) == (AGREED, len(AGREED) + 1)


async def test_a_failing_event_parks_at_its_own_position_after_a_few_replays(sites, journal):
    positions = await heal(sites)
    numbers = Numbers(journal, at_least_once(journal))
    numbers.before_handling = lambda record: None if record.data.number != 31 else 1 / 0
    with pytest.raises(ProjectionParkedError, match=f"position {positions[31]}"):
        await numbers.projection.catch_up()
    await numbers.projection.skip(positions[31])
    await numbers.projection.catch_up()

    assert await numbers.of("x") == [number for number in AGREED if number != 31]
    assert numbers.calls["x"] <= 6 * len(AGREED)


async def test_an_early_replay_does_not_wait_in_an_outage_that_an_earlier_event_would_end(sites, journal):
    await heal(sites, between=mails_to(journal))
    refusals = Counter[int]()

    def needs_earlier_mails(record: RecordedEvent[Noted]) -> None:
        number = record.data.number
        if record.stream_id == "x" and number % 2 and numbers.calls["mails"] < number // 2:
            refusals[number] += 1
            assert refusals[number] == 1, "the event was tried again before it was due"
            raise LookupError

    numbers = Numbers(journal, at_least_once(journal), is_outage=lambda error: isinstance(error, LookupError))
    numbers.before_handling = needs_earlier_mails
    await numbers.projection.catch_up()

    assert await numbers.of("x") == AGREED
    assert set(refusals.values()) == {1}


@pytest.mark.parametrize("failing", [0, 31])
async def test_a_large_batch_finds_its_failing_event_after_a_few_replays(sites, journal, tmp_path, failing):
    positions = await heal(sites)
    async with SqlView(tmp_path / "view.db", TABLE) as view:
        numbers = Numbers(journal, view, batch=1)
        is_failing = lambda record: record.data.number == failing and numbers.calls["x"] > 1  # noqa: E731
        numbers.before_handling = lambda record: 1 / 0 if is_failing(record) else None
        with pytest.raises((ProjectionParkedError, ProjectionOrderError)):
            await numbers.projection.catch_up()

        assert await view.offset("numbers") >= positions[29]
        assert numbers.calls["x"] <= (3 * len(AGREED) if failing else SIDE * 2 + 5)


async def test_an_unreadable_event_parks_after_all_events_before_it(sites, journal, target):
    unreadable = journal.replicated_event_stream("x", UntypedEvent, replica_id="c", follows="observed")

    async def damage(number: int) -> None:
        if number == 31:
            await unreadable.persist(UntypedEvent("replays-test-noted", {}))

    position = (await heal(sites, between=damage))[31] + 1
    numbers = Numbers(journal, target, batch=1)
    with pytest.raises(ProjectionParkedError, match=f"position {position}"):
        await numbers.projection.catch_up()
    assert await numbers.of("x") == [number for number in AGREED if number <= 31 or number % 2 == 0]
    await numbers.projection.skip(position)
    await numbers.projection.catch_up()

    assert await numbers.of("x") == AGREED


async def test_reading_ahead_ends_at_its_limits(sites, journal, monkeypatch):
    await heal(sites, "xyz")
    concurrent = journal.records(3 * SIDE, types=Noted, event_type=Noted)
    first, following = await concurrent.take(1).run_collect(), concurrent.drop(1)
    monkeypatch.setattr(reading_ahead, "PAGE_RECORDS_MIN", 1)

    async def count() -> int:
        return len(await reading_ahead.read_ahead(first, following, lambda record: record.is_concurrent))

    assert await count() == 3 * SIDE
    monkeypatch.setattr(reading_ahead, "AHEAD_RECORDS_MAX", 10)
    assert await count() == SIDE + SIDE // 2  # as many as the longest stream has by then
    monkeypatch.setattr(reading_ahead, "AHEAD_STREAMS_MAX", 2)
    assert await count() == 2
