"""A process waits at its parked event. A retry without an effect is reported in any case."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from calliope import UntypedEvent
from calliope.domain import ParkedEvents
from tests.unit.domain.processes.payments import (
    MINUTE,
    Cancel,
    Confirmed,
    Paid,
    PaymentMissed,
    Refused,
    Ship,
    correlate,
    payment,
    react,
    rest,
)
from tests.unit.domain.processes.payments import world as world

pytestmark = pytest.mark.anyio


def failing_at(broken):
    def reacting(state, event):
        if event in broken:
            raise KeyError("currency")
        return react(state, event)

    return replace(payment, react=reacting)


def strict(world, broken=(), **options):
    return world.manager(failing_at(broken), **options)


async def decide(world, decision=ParkedEvents.retry):
    (parked,) = await ParkedEvents(world.journal).all()
    await decision(ParkedEvents(world.journal), parked)
    await rest()


async def pass_deadline(world):
    await world.clock.advance(16 * MINUTE)
    await rest()


async def pay_in_time(world):
    await world.happens(Confirmed("17"))
    await world.happens(Paid("17"))
    await pass_deadline(world)


async def received(world):
    return (await world.manager().status("17")).state


@pytest.mark.parametrize(("decision", "command"), [(ParkedEvents.retry, Ship), (ParkedEvents.skip, Cancel)])
@pytest.mark.parametrize("was_killed", [False, True])
async def test_a_deadline_waits_for_the_decision_and_other_processes_go_on(
    world, decision, command, was_killed, caplog
):
    async with strict(world, [Paid("17")]).running():
        await pay_in_time(world)
        await world.happens(Paid("18"))
    if was_killed:
        await world.journal.snapshots.delete_snapshots("calliope:process:payment/checkpoint")
    caplog.clear()
    async with strict(world).running():
        await rest()
        assert world.desk.commands == [Ship("18")]
        await decide(world, decision)
    assert world.desk.commands == [Ship("18"), command("17")]
    assert await ParkedEvents(world.journal).all() == []
    assert not caplog.text


@pytest.mark.slow
async def test_two_managers_keep_the_order_also_if_a_held_event_fails(world):
    broken = [Confirmed("17"), Paid("17")]
    async with strict(world, broken).running(), strict(world, broken, instance="two").running():
        for event in (*broken, Refused("17", [])):
            await world.happens(event)
        await decide(world)
        assert await received(world) == ()
        for expected in (("Confirmed",), ("Confirmed", "Paid", "Refused")):
            del broken[0]
            await decide(world)
            assert await received(world) == expected


async def test_events_of_one_chunk_are_held_and_released_also_without_the_option(world):
    for event in (Confirmed("17"), Paid("17")):
        await world.happens(event)
    async with strict(world, [Confirmed("17")]).running():
        await rest()
    await decide(world)
    async with world.manager().running():
        await rest()
    assert await received(world) == ("Confirmed", "Paid")


async def test_without_strict_order_the_deadline_overtakes_and_the_retry_says_so(world, caplog):
    async with world.manager(failing_at(broken := [Paid("17")]), strict_order=False).running():
        await pay_in_time(world)
        broken.clear()
        caplog.clear()
        await decide(world)
    assert world.desk.commands == [Cancel("17")]
    (message,) = caplog.messages
    assert "no effect, because process '17' has ended" in message


async def test_the_retry_of_an_event_that_newer_code_has_received_is_quiet(world, caplog):
    async with world.manager(failing_at([Refused("17", [])])).running(), world.manager(instance="two").running():
        await world.happens(Refused("17", []))
        caplog.clear()
        await decide(world)
    assert await received(world) == ("Refused",)
    assert not caplog.text


async def test_the_deadline_of_a_retried_event_outlasts_a_restart(world):
    async with world.manager(failing_at([Confirmed("17")])).running():
        await world.happens(Confirmed("17"))
    async with world.manager().running():
        await decide(world)
    async with world.manager().running():
        await pass_deadline(world)
    assert world.desk.commands == [Cancel("17")]


async def test_the_retry_of_a_command_leaves_a_deadline_parked(world):
    world.desk.failures.append(KeyError("address"))
    async with (manager := strict(world, [PaymentMissed("17")], attempts=1)).running():
        await world.happens(Paid("17"))
        await world.happens(Confirmed("17"))
        await pass_deadline(world)
        await manager.retry("17")
        await rest()
    assert world.desk.commands == [Ship("17")]
    assert [each.error for each in await ParkedEvents(world.journal).all()] == ["KeyError: 'currency'"]


async def test_the_stored_sample_is_read(world):
    sample = json.loads((Path(__file__).parents[3] / "data/stored/held-events-1.json").read_text())
    for event in (Confirmed("17"), Paid("17")):
        await world.happens(event)
    events = [UntypedEvent(sample["type"], each) for each in sample["events"]]
    await world.journal.event_stream(sample["stream"], UntypedEvent).persist(events)
    async with strict(world).running():
        await rest()
        assert await received(world) == ()
        await decide(world)
    assert await received(world) == ("Confirmed", "Paid")


def not_correlating(world, broken, failing=()):
    def fussy(record):
        if record.data in broken:
            raise KeyError("order_id")
        return correlate(record)

    return world.manager(replace(failing_at(failing), correlate=fussy))


@pytest.mark.slow
@pytest.mark.parametrize(("decision", "command"), [(ParkedEvents.retry, Ship), (ParkedEvents.skip, Cancel)])
async def test_an_event_without_a_process_holds_all_deadlines_and_each_run_says_so(world, caplog, decision, command):
    async with not_correlating(world, [Paid("17")]).running():
        await world.happens(Confirmed("18"))
        await pay_in_time(world)
        await world.happens(Paid("19"))
    (parked,) = await ParkedEvents(world.journal).all()
    said = f"all deadlines wait for the event that is parked at position {parked.position},"
    assert caplog.text.count(said) == 1
    async with world.manager().running():
        await rest()
        assert (world.desk.commands, caplog.text.count(said)) == ([Ship("19")], 2)
        await decide(world, decision)
    assert sorted(world.desk.commands, key=lambda each: each.order_id) == [command("17"), Cancel("18"), Ship("19")]


async def test_an_unreadable_event_holds_deadlines(world):
    async with world.manager().running():
        await world.happens(Confirmed("17"))
        await world.journal.event_stream("newer", UntypedEvent).persist(UntypedEvent("Paid", {"order": "17"}, 2))
        await pass_deadline(world)
        assert world.desk.commands == []
        await decide(world, ParkedEvents.skip)
    assert world.desk.commands == [Cancel("17")]


async def test_a_retried_event_without_a_process_does_not_overtake_a_parked_one_of_its_process(world):
    async with not_correlating(world, [Paid("17")], [Confirmed("17")]).running():
        await world.happens(Confirmed("17"))
        await world.happens(Paid("17"))
    parked = ParkedEvents(world.journal)
    first, second = await parked.all()
    async with world.manager().running():
        await parked.retry(second)
        await rest()
        assert await received(world) == ()
        assert f"at position {first.position} still waits" in (await parked.all())[1].error
        await parked.retry(first)
        await parked.retry(second)
        await rest()
    assert await received(world) == ("Confirmed", "Paid")
