"""A process with a long history is loaded from a snapshot; everything else is read from the stream."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from typing import Any

import anyio
import pytest

from calliope import Journal, UnreadableSnapshotWarning, event
from calliope.domain import Process, UnsavedSnapshotWarning
from calliope.domain.reacting.carried import Carried
from calliope.testing import ManualClock
from tests.unit.domain.processes.payments import (
    MINUTE,
    Cancel,
    Confirmed,
    Desk,
    OrderEvent,
    Paid,
    Ship,
    World,
    correlate,
    react,
    refused,
    rest,
)

pytestmark = pytest.mark.anyio

STREAM = "calliope:process:payment:17"
PLAIN: dict[str, Any] = {"state_type": tuple[str, ...], "snapshot_every": 4}


@dataclass(frozen=True)
class Counted:
    """How often the order was confirmed, as its own class."""

    times: int = 0


@pytest.fixture
async def world() -> AsyncIterator[World]:
    clock = ManualClock(1_000_000)
    async with Journal.open("memory://", clock=lambda: round(clock.now() * 1_000_000)) as journal:
        yield World(journal, clock, [0])


async def numbers(world: World) -> list[int]:
    return [summary.sequence_number for summary in await world.journal.snapshots.list_snapshots(STREAM)]


@pytest.mark.slow
async def test_a_process_is_folded_from_its_newest_snapshot_on(world: World) -> None:
    folded: list[OrderEvent] = []

    def noting(state: Counted, event: OrderEvent) -> Counted:
        folded.append(event)
        return replace(state, times=state.times + 1)

    counting: Process[Counted, OrderEvent] = Process(Counted(), correlate, react, noting)
    options: dict[str, Any] = {"process": counting, "state_type": Counted, "snapshot_every": 10}
    async with world.manager(**options).running():
        for _ in range(30):
            await world.happens(Confirmed("17"))
    assert await numbers(world) == [60, 50], "each reception is two events, and two snapshots are kept"
    folded.clear()
    assert (await world.manager(**options).status("17")).state == Counted(30)
    assert folded == []
    async with world.manager(**options).running():
        await world.happens(Confirmed("17"))
    assert (await world.manager(**options).status("17")).state == Counted(31)
    assert folded == [Confirmed("17")] * 3, "once to react, once to take it up, once for the status"


@pytest.mark.slow
async def test_open_commands_and_deadlines_are_found_after_loading_a_snapshot(world: World) -> None:
    async def hangs(stream_id: str, command: Any, /, *, command_id: str) -> None:
        await anyio.sleep_forever()

    options = {**PLAIN, "snapshot_every": 1}
    async with world.manager(deliver=hangs, stop_seconds=0.01, **options).running():
        for each in (Paid("17"), Confirmed("17"), Paid("17"), Confirmed("17")):
            await world.happens(each)
    with_snapshots, without = world.manager(**options), world.manager()
    assert await with_snapshots.status("17") == await without.status("17")
    assert (await with_snapshots.status("17")).undelivered == 2
    async with with_snapshots.running():
        await rest()
        assert world.desk.commands == [Ship("17")] * 2
        await world.clock.advance(15 * MINUTE)
    assert world.desk.commands == [Ship("17"), Ship("17"), Cancel("17")]
    again = world.desk.taken
    world.desk = Desk()
    async with world.manager(**options).running():
        await world.clock.advance(60 * MINUTE)
    assert world.desk.calls == 0
    assert len(again) == 3
    assert (await with_snapshots.status("17")).completed


@pytest.mark.slow
async def test_a_parked_command_stays_parked_behind_a_snapshot(world: World) -> None:
    world.desk.failures = [RuntimeError("down")] * 2
    options = {**PLAIN, "attempts": 2}
    async with world.manager(**options).running():
        await world.happens(Paid("17"))
        await world.clock.advance(5)
        await world.happens(Confirmed("17"))
    assert await numbers(world) == [6]
    manager = world.manager(**options)
    assert (await manager.status("17")).parked == "RuntimeError: down"
    async with manager.running():
        assert await manager.retry("17")
        await rest()
    assert world.desk.commands == [Ship("17")]


@pytest.mark.parametrize("form", [Counted, dict[str, int]], ids=["a class", "plain data"])
async def test_a_snapshot_of_another_form_is_ignored(world: World, form: Any) -> None:
    async with world.manager(**PLAIN).running():
        for _ in range(3):
            await world.happens(Confirmed("17"))
    other = world.manager(state_type=form)
    with pytest.warns(UnreadableSnapshotWarning, match=f"snapshot {STREAM!r} at 4 cannot be read"):
        status = await other.status("17")
    assert status == await world.manager().status("17")


counting: Process[Counted, OrderEvent] = Process(Counted(), correlate, react, lambda state, _: Counted(state.times + 1))
COUNTING: dict[str, Any] = {"process": counting, "state_type": Counted, "snapshot_every": 4}


async def test_a_snapshot_is_ignored_when_the_fields_of_the_state_have_changed(world: World) -> None:
    async with world.manager(**COUNTING).running():
        for _ in range(2):
            await world.happens(Confirmed("17"))

    @event("Counted")
    @dataclass(frozen=True)
    class Detailed:
        times: int = 0
        last: str = ""

    detailed: Process[Detailed, OrderEvent] = Process(
        Detailed(), correlate, react, lambda state, seen: Detailed(state.times + 1, type(seen).__name__)
    )
    assert (await world.manager(detailed, state_type=Detailed).status("17")).state == Detailed(2, "Confirmed")


async def test_a_snapshot_is_ignored_when_the_version_of_evolve_is_another(world: World) -> None:
    async with world.manager(**COUNTING).running():
        for _ in range(2):
            await world.happens(Confirmed("17"))

    tenfold: Process[Counted, OrderEvent] = Process(
        Counted(), correlate, react, lambda state, _: Counted(state.times + 10), evolve_version=2
    )
    manager = world.manager(tenfold, state_type=Counted, snapshot_every=4)
    assert (await manager.status("17")).state == Counted(20)
    async with manager.running():
        for _ in range(2):
            await world.happens(Confirmed("17"))
    assert (await world.manager(tenfold, state_type=Counted).status("17")).state == Counted(40)
    with pytest.raises(ValueError, match="evolve_version"):
        replace(tenfold, evolve_version=0)


async def test_a_snapshot_of_a_former_version_is_still_used(world: World) -> None:
    async with world.manager(**COUNTING).running():
        for _ in range(2):
            await world.happens(Confirmed("17"))
    saved = world.manager(**COUNTING)._parts.instance("17")
    await saved.load()
    former = replace(saved._snapshot(), state=Carried("Counted", 1, {"times": 7}))
    await world.journal.snapshots.save_snapshot(STREAM, former, sequence_number=4)
    assert (await world.manager(**COUNTING).status("17")).state == Counted(7)


async def test_a_snapshot_of_a_class_is_not_read_as_a_tuple(world: World) -> None:
    async with world.manager(**COUNTING).running():
        for _ in range(2):
            await world.happens(Confirmed("17"))
    with pytest.warns(UnreadableSnapshotWarning, match="cannot be read: Expected `array`, got `object`"):
        assert (await world.manager(state_type=tuple[str, ...]).status("17")).state == ("Confirmed",) * 2


async def test_a_snapshot_of_events_missing_from_the_stream_is_ignored(world: World) -> None:
    async with world.manager(**PLAIN).running():
        for _ in range(2):
            await world.happens(Confirmed("17"))
    saved = world.manager(**PLAIN)._parts.instance("17")
    await saved.load()
    await world.journal.snapshots.save_snapshot(STREAM, saved._snapshot(), sequence_number=99)
    assert await world.manager(**PLAIN).status("17") == await world.manager().status("17")


async def test_a_state_that_cannot_be_saved_is_a_warning_and_the_process_continues(world: World) -> None:
    wrong: Process[Any, OrderEvent] = Process(
        object(), correlate, react, lambda state, event: state, on_rejected=refused
    )
    with pytest.warns(UnsavedSnapshotWarning, match=f"the snapshot of {STREAM!r} at 3 could not be saved"):
        async with world.manager(wrong, state_type=Counted, snapshot_every=2).running():
            await world.happens(Paid("17"))
    assert world.desk.commands == [Ship("17")]


async def test_snapshots_need_a_type(world: World) -> None:
    with pytest.raises(ValueError, match="state_type"):
        world.manager(snapshot_every=5)
    with pytest.raises(ValueError, match="snapshot_every"):
        world.manager(state_type=Counted, snapshot_every=-1)
