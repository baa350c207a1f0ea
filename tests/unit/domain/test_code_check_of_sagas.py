"""`check_code` decodes the deadlines and commands that sagas and receptors will read again, and no others."""

from dataclasses import dataclass, make_dataclass
from datetime import timedelta

import pytest

from calliope.domain import (
    CancelDeadline,
    Complete,
    ParkedEvents,
    Process,
    ProcessManager,
    Receptor,
    Send,
    SetDeadline,
)
from calliope.inspection import check_code
from tests.helpers.waiting import until

pytestmark = pytest.mark.anyio


@dataclass
class Asked:
    pass


@dataclass
class Overdue:
    order: str


@dataclass
class Ship:
    order: str


NEXT = [make_dataclass(name, [("order", str), ("reason", str)]) for name in ("Overdue", "Ship")]

PENDING = SetDeadline("payment", Overdue("17"), after=timedelta(days=1))
AT_ONCE = SetDeadline("payment", Overdue("17"), after=timedelta(microseconds=1))


async def deliver(to, command, *, command_id):
    if to == "broken":
        raise KeyError(to)


async def problems(journal):
    whole, partial = await check_code(journal, Asked | Overdue | Ship), await check_code(journal, Asked)
    assert whole
    assert whole.unchecked_types == []
    assert partial  # the program may have the other classes, and only not name them
    assert (await check_code(journal, Asked, ignore_unknown=["Overdue", "Ship"])).unchecked_types == []
    found = (await check_code(journal, Asked, *NEXT)).problems
    for name, problem in zip(partial.unchecked_types, found, strict=True):  # it names each type that matters
        assert name in problem
        assert f"@event({name!r})" in repr(partial)
    return found


@pytest.mark.parametrize(
    ("reactions", "last", "unreadable"),
    [
        ([[PENDING]], "deadline-set", "Overdue"),
        ([[PENDING], [CancelDeadline("payment")]], "deadline-cancelled", None),
        ([[PENDING], [Complete()]], "completed", None),
        ([[AT_ONCE], [Send(Ship("17"), to="stock")]], "command-delivered", "Overdue"),
        ([[AT_ONCE], [Complete()]], "completed", None),
        ([[Send(Ship("17"), to="stock")]], "command-delivered", None),
        ([[Send(Ship("17"), to="broken"), Complete()]], "command-parked", "Ship"),
    ],
)
async def test_the_values_of_a_saga(memory_journal, reactions, last, unreadable):
    journal = memory_journal
    saga = Process(0, lambda record: "17", lambda count, event: reactions[count - 1], lambda count, event: count + 1)
    manager = ProcessManager(journal, "pay", saga, events=Asked | Overdue, commands=Ship, deliver=deliver, attempts=1)
    await journal.event_stream("shop", Asked).persist([Asked()] * (1 if [AT_ONCE] in reactions else len(reactions)))
    async with manager.running():
        await until(journal.records(types=f"calliope.process.{last}").run_collect)
    found = await problems(journal)
    assert len(found) == bool(unreadable)
    assert all(unreadable in each and "`reason`" in each and "(1 event)" in each for each in found)


@pytest.mark.parametrize("decision", ["retry", "skip"])
async def test_the_parked_command_of_a_receptor(memory_journal, decision):
    journal, parked = memory_journal, ParkedEvents(memory_journal)

    def receptor(deliver):
        send = Send(Ship("17"), to="broken")
        return Receptor(journal, "ship", lambda _: send, events=Asked, commands=Ship, deliver=deliver, attempts=1)

    await journal.event_stream("shop", Asked).persist(Asked())
    async with receptor(deliver).running():
        await until(parked.all)
    (problem,) = await problems(journal)
    assert "Ship" in problem
    if decision == "skip":
        await parked.skip((await parked.all())[0])
    else:
        repaired = receptor(lambda to, command, command_id: None)
        assert await repaired.retry((await repaired.parked())[0])
    assert await problems(journal) == []
