"""A deleting rule keeps each parked or held event, and all that a running or parked projection has yet to handle."""

from contextlib import suppress
from dataclasses import dataclass
from types import SimpleNamespace

import anyio
import pytest

from calliope.domain import (
    AtLeastOnce,
    InMemory,
    JournalOffsets,
    ParkedEvents,
    Projection,
    ProjectionParkedError,
    Receptor,
    Retention,
    RetentionRule,
    Send,
)
from calliope.domain.projections import reports
from calliope.domain.reacting.partitions import Partition
from calliope.domain.retention import retention
from calliope.domain.retention.unhandled import Unhandled
from tests.helpers.waiting import until
from tests.unit.retention.journals import DAY

pytestmark = pytest.mark.anyio


@dataclass
class Visited:
    is_bad: bool = False


@dataclass
class Called:
    is_bad: bool = False


@pytest.fixture(autouse=True)
def _quick_reports(monkeypatch):
    monkeypatch.setattr(reports, "INTERVAL_SECONDS", 0.01)
    monkeypatch.setattr(retention, "REPORTED_SECONDS", 0.01)


async def write(journal, **events):
    for stream_id, event in events.items():
        await journal.event_stream(stream_id, type(event)).persist(event)


async def sweep(site, journal, action="delete", **options):
    """Apply a rule a week later, and return the streams that are left."""
    site.day += 7
    await Retention(journal, RetentionRule(action, older_than=DAY, **{"whole_streams": True} | options)).apply()
    streams = await journal.streams().run_collect()
    return "".join(each.stream_id for each in streams if not each.stream_id.startswith("calliope:"))


def projection(journal, handle=None, **options):
    def fail_if_bad(record, _):
        if record.data.is_bad:
            raise ValueError("a bad event")

    made = Projection("visits", journal, AtLeastOnce(None, JournalOffsets(journal)), attempts=1, **options)
    made.on(Visited)(handle or fail_if_bad)
    return made


async def park(journal, **options):
    with pytest.raises(ProjectionParkedError):
        await projection(journal, **options).catch_up()


async def reported(journal, position):
    async def is_known():
        return [each[2] for each in (await Unhandled.of(journal)).backlogs.values()] == [position]

    await until(is_known)


def warnings_in(caplog):
    return [each.getMessage() for each in caplog.records if each.name.endswith("unhandled")]


async def test_a_parked_projection_keeps_its_later_events_and_each_run_warns(site, bare, caplog):
    await write(bare, a=Visited(), b=Visited(is_bad=True), c=Called(), d=Visited())
    await park(bare)
    assert [await sweep(site, bare) for _ in range(2)] == ["bd", "bd"]
    assert len(warnings_in(caplog)) == 2
    assert all("projection:visits" in each and "skip that event" in each for each in warnings_in(caplog))


async def test_a_projection_that_parks_at_the_first_event_keeps_the_later_ones(site, bare):
    await write(bare, a=Visited(is_bad=True), b=Visited())
    await park(bare)
    assert await sweep(site, bare) == "ab"


async def test_a_parked_rebuild_keeps_the_events_that_only_the_old_view_has(site, bare):
    def handle(record, _):
        if record.data.is_bad and is_changed:
            raise ValueError("a bad event")

    visits, is_changed = Projection("visits", bare, InMemory(list), attempts=1), False
    visits.on(Visited)(handle)
    await write(bare, a=Visited(), b=Visited(is_bad=True), c=Visited())
    async with visits.running():
        await reported(bare, 3)
    is_changed = True
    with pytest.raises(ProjectionParkedError):
        await visits.rebuild()
    assert await sweep(site, bare) == "bc"


async def test_a_stream_is_cut_only_before_the_parked_event(site, bare):
    stream = bare.event_stream("a", Visited)
    await stream.persist([Visited(), Visited(), Visited(is_bad=True), Visited(), Visited()])
    await park(bare)
    await sweep(site, bare, whole_streams=False)
    assert [each.sequence_number async for each in stream.records(skip_removed=True)] == [3, 4, 5]


async def test_skipping_the_event_of_a_projection_that_was_given_up_frees_all_events(site, bare, caplog):
    await write(bare, a=Visited(is_bad=True), b=Visited())
    await park(bare)
    await ParkedEvents(bare).skip(*await ParkedEvents(bare).all())
    assert (await sweep(site, bare), warnings_in(caplog)) == ("", [])


async def test_a_stopped_projection_keeps_nothing(site, bare, caplog):
    await write(bare, a=Visited())
    async with projection(bare).running():
        await reported(bare, 1)
    await write(bare, b=Visited())
    assert (await sweep(site, bare), warnings_in(caplog)) == ("", [])


async def test_a_parked_projection_keeps_only_the_streams_of_its_prefix(site, bare):
    await write(bare, a1=Visited(is_bad=True), b=Visited(), a2=Visited())
    await park(bare, prefix="a")
    assert await sweep(site, bare) == "a1a2"


async def test_a_parked_partition_keeps_only_its_own_streams(site, bare):
    await write(bare, a=Visited(is_bad=True), **dict.fromkeys("bcdefgh", Visited()))
    with suppress(ProjectionParkedError):
        await projection(bare, partitions=2).catch_up()
    (partition,) = [each for index in range(2) if (each := Partition("visits", index, 2)).has("a")]
    own = "".join(filter(partition.has, "abcdefgh"))
    assert 1 < len(own) < 8
    assert await sweep(site, bare) == own


async def test_a_stopped_projection_with_a_parked_partition_keeps_the_new_events_of_all(site, bare, caplog):
    await write(bare, a=Visited(is_bad=True))
    with suppress(ProjectionParkedError):
        await projection(bare, partitions=2).catch_up()
    await write(bare, **dict.fromkeys("bcdefgh", Visited()))
    assert await sweep(site, bare) == "abcdefgh"
    assert ["skip that event" in each for each in warnings_in(caplog)] == [True]
    await ParkedEvents(bare).skip(*await ParkedEvents(bare).all())
    assert await sweep(site, bare) == ""


async def test_archiving_does_not_wait(site, whole):
    await write(whole, a=Visited(is_bad=True), b=Visited())
    await park(whole)
    assert await sweep(site, whole, "archive") == ""


async def test_a_receptor_keeps_its_parked_and_held_events(site, bare, caplog):
    def react(record):
        if record.data.is_bad:
            raise ValueError("a bad event")
        return Send(Called(), to="office")

    async def deliver(stream_id, command, /, *, command_id):
        delivered.append(command)

    delivered = []
    await bare.event_stream("a", Visited).persist([Visited(), Visited(is_bad=True), Visited(), Visited()])
    await write(bare, b=Visited())
    async with Receptor(bare, "calls", react, events=Visited, commands=Called, deliver=deliver, attempts=1).running():
        await until(lambda: len(delivered) >= 2)
    await sweep(site, bare, whole_streams=False)
    left = bare.event_stream("a", Visited).records(skip_removed=True)
    assert [each.sequence_number async for each in left] == [2, 3, 4]
    assert await sweep(site, bare) == "a"
    assert all("receptor:calls" in each for each in warnings_in(caplog))


async def test_a_running_projection_keeps_what_it_has_not_reached(site, bare, caplog):
    async def handle(record, _):
        if record.stream_id == "b":
            await may_go_on.wait()

    may_go_on = anyio.Event()
    await write(bare, a=Visited())
    async with projection(bare, handle).running():
        await reported(bare, 1)
        site.day -= 7  # the worker's note must still be fresh at the sweep
        await write(bare, b=Visited(), c=Visited())
        assert await sweep(site, bare) == "abc"
        assert ["is behind" in each for each in warnings_in(caplog)] == [True]
        may_go_on.set()
        await reported(bare, await bare.head())
        assert await sweep(site, bare) == ""


async def test_a_late_report_causes_no_warning(site, bare, caplog, monkeypatch):
    async def handle(record, _):
        if record.stream_id == "b":
            await may_go_on.wait()

    async def until_reported(seconds):
        may_go_on.set()
        await reported(bare, await bare.head())

    may_go_on = anyio.Event()
    monkeypatch.setattr(retention, "anyio", SimpleNamespace(sleep=until_reported))
    await write(bare, a=Visited())
    async with projection(bare, handle).running():
        await reported(bare, 1)
        site.day -= 7
        await write(bare, b=Visited())
        assert (await sweep(site, bare), warnings_in(caplog)) == ("a", [])
