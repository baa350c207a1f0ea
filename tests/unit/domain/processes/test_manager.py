"""Process managers: events lead to commands and deadlines, each once, even if a program stops in between."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import anyio
import pytest

from calliope import Journal, RecordedEvent, UntypedEvent, event
from calliope.domain import ParkedEvents, Rejection
from calliope.domain.processes.events import CommandDelivered, DeadlineReached, ProcessEvent
from calliope.domain.processes.instances import ProcessInstances
from calliope.domain.processes.manager import ProcessManager
from calliope.domain.processes.process import Process, Send, SetDeadline
from calliope.domain.reacting.following import Checkpoint
from calliope.stores.memory import MemoryStore
from calliope.stores.protocol import Page
from tests.unit.domain.processes.payments import (
    MINUTE,
    Cancel,
    Confirmed,
    Desk,
    Notify,
    OrderEvent,
    Paid,
    PaymentMissed,
    Refused,
    Ship,
    World,
    correlate,
    evolve,
    payment,
    react,
    refused,
    rest,
)
from tests.unit.domain.processes.payments import world as world

pytestmark = pytest.mark.anyio


async def test_a_process_without_a_state_needs_no_evolve(world: World) -> None:
    manager = world.manager(Process(None, correlate, react))
    async with manager.running():
        await world.happens(Confirmed("17"))
        await world.happens(Paid("17"))
    assert world.desk.commands == [Ship("17")]
    assert (await manager.status("17")).state is None


@pytest.mark.parametrize("initial", ["new", 0, (), False])
def test_a_process_with_a_state_needs_evolve(initial: Any) -> None:
    with pytest.raises(TypeError, match="needs evolve; for one without a state, pass None"):
        Process(initial, correlate, react)


async def test_an_event_leads_to_a_command(world: World) -> None:
    async with world.manager().running():
        await world.happens(Paid("17"))
    assert world.desk.commands == [Ship("17")]
    assert len(await world.recorded(CommandDelivered)) == 1


async def test_a_deadline_is_reached_when_its_time_has_come_and_not_before(world: World) -> None:
    async with world.manager().running():
        await world.happens(Confirmed("17"))
        await world.clock.advance(15 * MINUTE - 1)
        assert world.desk.commands == []
        await world.clock.advance(1)
        assert world.desk.commands == [Cancel("17")]
        await world.clock.advance(60 * MINUTE)
    assert world.desk.commands == [Cancel("17")]
    assert len(await world.recorded(DeadlineReached)) == 1


async def test_a_cancelled_deadline_is_not_reached(world: World) -> None:
    async with world.manager().running():
        await world.happens(Confirmed("17"))
        await world.happens(Paid("17"))
        await world.clock.advance(60 * MINUTE)
    assert world.desk.commands == [Ship("17")]
    assert await world.recorded(DeadlineReached) == []


@pytest.mark.slow
async def test_a_deadline_that_is_set_again_is_only_reached_at_the_new_time(world: World) -> None:
    async with world.manager().running():
        await world.happens(Confirmed("17"))
        await world.clock.advance(10 * MINUTE)
        await world.happens(Confirmed("17"))
        await world.clock.advance(10 * MINUTE)
        assert world.desk.commands == []
        await world.clock.advance(5 * MINUTE)
    assert world.desk.commands == [Cancel("17")]


@pytest.mark.slow
async def test_a_wall_clock_that_is_set_back_makes_a_deadline_later_never_earlier(world: World) -> None:
    async with world.manager().running():
        await world.happens(Confirmed("17"))
        world.set_back[0] = 10 * MINUTE * 1_000_000
        await world.clock.advance(15 * MINUTE)
        assert world.desk.commands == []
        await world.clock.advance(10 * MINUTE)
    assert world.desk.commands == [Cancel("17")]


@pytest.mark.slow
async def test_a_payment_is_received_before_a_later_deadline_even_if_no_manager_ran_then(world: World) -> None:
    async with world.manager().running():
        await world.happens(Confirmed("17"))
    await world.happens(Paid("17"))
    await world.clock.advance(60 * MINUTE)
    async with world.manager().running():
        await rest()
        await world.clock.advance(1)
    assert world.desk.commands == [Ship("17")]


async def test_a_deadline_that_passed_while_no_manager_ran_is_reached_at_the_next_start(world: World) -> None:
    async with world.manager().running():
        await world.happens(Confirmed("17"))
    await world.clock.advance(60 * MINUTE)
    async with world.manager().running():
        await rest()
    assert world.desk.commands == [Cancel("17")]


@pytest.mark.slow
async def test_a_completed_process_reacts_to_nothing_more(world: World) -> None:
    manager = world.manager()
    async with manager.running():
        await world.happens(Confirmed("17"))
        await world.clock.advance(15 * MINUTE)
        await world.happens(Paid("17"))
    assert world.desk.commands == [Cancel("17")]
    status = await manager.status("17")
    assert status.completed
    assert status.state == ("Confirmed", "PaymentMissed")


async def test_an_event_without_a_process_is_ignored(world: World) -> None:
    async with world.manager().running():
        await world.journal.event_stream("order", OrderEvent).persist(Paid(""))
        await world.happens(Paid("2"))
    assert world.desk.commands == [Ship("2")]


@pytest.mark.slow
async def test_a_restart_repeats_nothing(world: World) -> None:
    for _ in range(3):
        async with world.manager(instance=None).running():
            await world.happens(Paid("17"))
            await world.clock.advance(60)
    assert world.desk.calls == 3
    assert world.desk.commands == [Ship("17")] * 3


@pytest.mark.slow
async def test_without_its_checkpoint_everything_is_read_again_and_nothing_repeated(world: World) -> None:
    async with world.manager().running():
        await world.happens(Paid("17"))
        await world.happens(Confirmed("18"))
    assert await world.journal.snapshots.delete_snapshots("calliope:process:payment/checkpoint") == 1
    async with world.manager().running():
        await rest()
        await world.clock.advance(15 * MINUTE)
    assert world.desk.commands == [Ship("17"), Cancel("18")]
    assert world.desk.calls == 2


@pytest.mark.slow
async def test_two_managers_of_one_kind_react_once(world: World) -> None:
    async with world.manager(instance="a").running(), world.manager(instance="b").running():
        for number in range(10):
            await world.happens(Paid(str(number)))
            await world.happens(Confirmed(f"later {number}"))
        await world.clock.advance(15 * MINUTE)
    shipped = {Ship(str(number)) for number in range(10)}
    assert set(world.desk.commands) == shipped | {Cancel(f"later {number}") for number in range(10)}
    assert world.desk.calls == 20
    assert len(await world.recorded(DeadlineReached)) == 10


@pytest.mark.slow
async def test_an_event_that_a_process_cannot_take_is_parked_and_all_others_are_received(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    broken = [True]

    def fussy(state: Any, event: OrderEvent) -> Any:
        if broken[0] and event.order_id == "17" and not isinstance(event, Confirmed):
            raise LookupError("no such thing")
        return react(state, event)

    manager = world.manager(Process((), correlate, fussy, evolve), strict_order=False)
    async with manager.running():
        for happening in (Paid("17"), Paid("18"), Confirmed("17")):
            await world.happens(happening)
        assert world.desk.commands == [Ship("18")]
        assert (await manager.status("17")).state == ("Confirmed",)
        [parked] = await ParkedEvents(world.journal).all()
        assert (parked.follower, parked.error) == ("process:payment", "LookupError: no such thing")
        assert any(record.exc_info and record.exc_info[0] is LookupError for record in caplog.records)
        broken[0] = False
        await ParkedEvents(world.journal).retry(parked)
        await rest()
    assert world.desk.commands == [Ship("18"), Ship("17")]
    assert (await manager.status("17")).state == ("Confirmed", "Paid")
    assert await ParkedEvents(world.journal).all() == []


async def test_an_event_that_correlate_cannot_take_or_that_cannot_be_read_is_parked(world: World) -> None:
    @event("Paid")
    @dataclass
    class Foreign:
        other: str

    def fussy(record: RecordedEvent[OrderEvent]) -> Any:
        return 17 if record.data.order_id == "17" else correlate(record)

    await world.journal.event_stream("elsewhere", Foreign).persist(Foreign("x"))
    async with world.manager(Process((), fussy, react, evolve)).running():
        await world.happens(Paid("17"))
        await world.happens(Paid("18"))
    assert world.desk.commands == [Ship("18")]
    assert [parked.position for parked in await ParkedEvents(world.journal).all()] == [1, 2]


@pytest.mark.slow
async def test_a_deadline_that_fails_when_it_is_reached_is_parked_and_can_be_retried(world: World) -> None:
    broken = [True]

    def fussy(state: Any, event: OrderEvent) -> Any:
        if broken[0] and isinstance(event, PaymentMissed):
            raise LookupError("no such thing")
        return react(state, event)

    process: Process[Any, Any] = Process((), correlate, fussy, evolve)
    async with world.manager(process).running():
        await world.happens(Confirmed("17"))
        await world.clock.advance(15 * MINUTE)
    broken[0] = False
    [parked] = await ParkedEvents(world.journal).all()
    await ParkedEvents(world.journal).retry(parked)
    async with world.manager(process).running():
        await rest()
        await world.clock.advance(1)
    assert world.desk.commands == [Cancel("17")]


async def test_a_new_manager_can_start_with_new_events_only(world: World) -> None:
    await world.happens(Paid("17"))
    async with world.manager(after="now").running():
        await world.happens(Paid("18"))
    async with world.manager(after=0).running():
        await world.happens(Paid("19"))
    assert world.desk.commands == [Ship("18"), Ship("19")]


async def test_react_may_return_effects_only(world: World) -> None:
    says: Process[Any, Any] = Process((), correlate, lambda _, event: "ship it", evolve)  # type: ignore[arg-type,return-value]
    with pytest.raises(TypeError, match="must return Send"):
        says.after((), Paid("17"))


@pytest.mark.parametrize("times", [{}, {"at": datetime.now(UTC), "after": timedelta(1)}])
def test_a_deadline_is_at_a_time_or_after_a_duration(times: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="exactly one of at and after"):
        SetDeadline("payment", Paid("17"), **times)


def test_a_deadline_needs_a_time_zone() -> None:
    with pytest.raises(ValueError, match="time zone"):
        SetDeadline("payment", Paid("17"), at=datetime(2030, 1, 1))


async def test_managers_with_similar_names_do_not_interfere(world: World) -> None:
    world.desk.failures = [OSError("unplugged")]
    european = ProcessManager(
        world.journal,
        "payment-eu",
        payment,
        events=OrderEvent,
        commands=Ship | Cancel | Notify,
        deliver=world.desk,
        attempts=1,
    )
    async with world.manager(Process((), lambda record: None, react, evolve)).running(), european.running():
        await world.happens(Paid("17"))
    assert await european.parked() == {"17": "OSError: unplugged"}
    assert await world.manager().parked() == {}


@pytest.mark.slow
async def test_a_deadline_fires_once_even_if_several_managers_notice_it_at_once(world: World) -> None:
    async with world.manager().running():
        await world.happens(Confirmed("17"))
    await world.clock.advance(60 * MINUTE)
    async with world.manager(instance="a").running(), world.manager(instance="b").running():
        await rest()
    assert world.desk.commands == [Cancel("17")]
    assert len(await world.recorded(DeadlineReached)) == 1


@pytest.mark.slow
async def test_many_deadlines_that_are_due_together_are_reached_without_reading_their_processes(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A process that received its event is in memory. Reading 10,000 of them again would take too long."""
    read: list[str] = []
    read_stream = MemoryStore.read_stream

    async def noted(store: MemoryStore, stream_id: str, **options: Any) -> Page:
        read.append(stream_id)
        return await read_stream(store, stream_id, **options)

    async with world.manager().running():
        for number in range(30):
            await world.happens(Confirmed(str(number)))
        await rest()
        monkeypatch.setattr(MemoryStore, "read_stream", noted)
        await world.clock.advance(15 * MINUTE)
        await rest()
        assert len(world.desk.commands) == 30
    assert not [stream_id for stream_id in read if stream_id.startswith("calliope:process:")]


async def test_a_process_is_loaded_on_demand(world: World) -> None:
    async with world.manager().running():
        await world.happens(Paid("17"))
    instances = ProcessInstances(world.manager()._parts.instance)
    states: list[Any] = []

    async def ask() -> None:
        states.append((await instances.get("17")).state)

    async with anyio.create_task_group() as tasks:
        for _ in range(3):
            tasks.start_soon(ask)
    assert states == [("Paid",)] * 3


async def test_processes_that_were_not_used_for_long_leave_memory_and_are_loaded_again(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("calliope.domain.processes.instances.PROCESSES_CACHED_MAX", 50)
    instances = ProcessInstances(world.manager()._parts.instance)
    first = [await instances.get(str(number)) for number in range(60)]
    instances.trim({"3"})
    kept = [await instances.get(str(number)) is first[number] for number in range(10, 20)]
    dropped = [await instances.get(str(number)) is not first[number] for number in range(10)]
    assert all(kept)
    assert dropped == [number != 3 for number in range(10)]


@pytest.mark.slow
async def test_a_checkpoint_names_only_processes_with_something_to_do(world: World) -> None:
    async with world.manager().running():
        for number in range(5):
            await world.happens(Paid(str(number)))
        await world.happens(Confirmed("waiting"))
    snapshot = await world.journal.snapshots.load_snapshot("calliope:process:payment/checkpoint", Checkpoint)
    assert snapshot is not None
    assert snapshot.state.open_ids == ["waiting"]


@pytest.mark.slow
async def test_processes_in_a_file_continue_after_it_is_opened_again(tmp_path: Path) -> None:
    desk = Desk()

    def manager(journal: Journal) -> ProcessManager[Any, Any]:
        return ProcessManager(
            journal,
            "payment",
            payment,
            events=OrderEvent,
            commands=Ship | Cancel | Notify,
            deliver=desk,
            instance="one",
        )

    async def wait_for(journal: Journal, after: int = 0) -> RecordedEvent[Any]:
        return await journal.live_records(after, types=CommandDelivered, event_type=ProcessEvent).run_first()

    async with Journal.open(tmp_path / "shop.db") as journal, manager(journal).running():
        await journal.event_stream("order-17", OrderEvent).persist([Confirmed("17"), Paid("17")])
        position = (await wait_for(journal)).position
    async with Journal.open(tmp_path / "shop.db") as journal, manager(journal).running():
        await journal.event_stream("order-18", OrderEvent).persist(Paid("18"))
        await wait_for(journal, position)
    assert desk.commands == [Ship("17"), Ship("18")]
    assert desk.calls == 2


async def test_a_manager_may_choose_the_streams_of_its_events(world: World) -> None:
    """Events of another class of the same name are then not decoded, and deadlines and rejections still come."""

    @dataclass
    class Booked:
        order_id: str

    other = dataclass(type("Booked", (), {"__annotations__": {"order_id": str}, "__module__": "hotel"}))

    def react(state: Any, event: Any) -> Any:
        match event:
            case Booked(order_id):
                return [SetDeadline("d", PaymentMissed(order_id), after=timedelta(minutes=1)), Send(Ship("a"), to="x")]
            case PaymentMissed(order_id) | Refused(order_id):
                return Send(Notify(order_id, type(event).__name__), to="y")

    await world.journal.event_stream("hotel-1", UntypedEvent).persist(UntypedEvent("Booked", {"order_id": "1"}))
    await world.journal.event_stream("order-2", UntypedEvent).persist(UntypedEvent("Booked", {"order_id": "2"}))
    world.desk.rejects[Ship] = Rejection("sold out")
    process: Process[Any, Any] = Process((), correlate, react, evolve, refused)
    manager: ProcessManager[Any, Any] = ProcessManager(
        world.journal,
        "booking",
        process,
        events=Booked | PaymentMissed | Refused,
        commands=Ship | Notify,
        deliver=world.desk,
        prefix="order-",
        wall_clock=world.wall_clock,
        clock=world.clock,
    )
    await world.journal.event_stream("hotel-2", other).persist(other("3"))
    async with manager.running():
        await rest()
        await world.clock.advance(MINUTE)
        await rest()
    assert await ParkedEvents(world.journal).all() == []
    assert world.desk.commands == [Notify("a", "Refused"), Notify("2", "PaymentMissed")]
