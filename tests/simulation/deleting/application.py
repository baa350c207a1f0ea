"""An application beside the notes of a story: a saga at each first machine, a hall with a home, and personal data.

The story's deletions by prefix also take the hall and the people.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from typing import Annotated

from calliope.domain import EVERY_SITE, Decider, Process, ProcessManager, Repository, Send
from calliope.errors import CalliopeError, EventsRemovedError
from calliope.personal import Personal
from calliope.retention.ledger import ledger_of
from tests.simulation.deleting.machines import Machine, Noted

HALL_ID, PEOPLE_ID, HOME = "x/hall", "y/people", "n0"


@dataclass(frozen=True)
class Sold:
    ticket: int


@dataclass(frozen=True)
class Registered:
    person: str
    email: Annotated[str, Personal("person")]


HALL = Decider((), lambda command, _: command, lambda sold, event: (*sold, event.ticket))


class Application:
    def __init__(self, story) -> None:
        self._story = story
        self._delivered: dict[str, set[str]] = {}  # by machine; outside its journal
        self._stopped: set[str] = set()

    async def begin(self, machines: list[Machine]) -> None:
        for machine in machines:
            await machine.node.sync()
        await asyncio.sleep(self._story.calm_seconds)
        for machine in machines:
            self._delivered[machine.name] = set()
            # What is deleted before a saga's first run is no loss, so that run must have begun.
            while not await machine.node.journal.store.list_snapshots("calliope:deleted-causes:process:letters"):
                await self._react(machine, 1)

    async def act(self, machine: Machine) -> None:
        story, number = self._story, next(self._story.numbers)
        action = story.random.choice(["react", "react", "sell", "register"])
        if action == "react" and machine.name in self._delivered:
            await self._react(machine, 0.3)
        elif action == "register":
            people = machine.node.journal.replicated_event_stream(PEOPLE_ID, Registered, follows="journal")
            await people.persist(Registered(f"person {number}", f"{number}@example.org"))
            story.happened["people"] += 1
        elif action == "sell" and (home := story.machines[0]).node is not None:
            home.disarm()
            with suppress(CalliopeError, TimeoutError):  # the home may be behind, or its hall cut
                async with asyncio.timeout(1):
                    await _hall_at(home).execute(HALL_ID, Sold(number))
                story.happened["sales at the home"] += 1

    async def judge(self, machines: list[Machine], written: set[str]) -> None:
        """`written`: the texts that the cluster has certainly held."""
        people = []
        for machine in machines:
            await self._judge_saga(machine, written)
            await _judge_hall(machine)
            stream = machine.node.journal.replicated_event_stream(PEOPLE_ID, Registered)
            people.append({each.email for each in await stream.query(skip_removed=True).run_collect()})
        assert all(each == people[0] for each in people), "the replicas have different people"

    async def _judge_saga(self, machine: Machine, written: set[str]) -> None:
        name = machine.name
        if name not in self._delivered:
            return
        for seconds in 1, 4, 16:  # a busy machine can need more than a short run
            if name not in self._stopped and not self._delivered[name] >= written:
                await self._react(machine, seconds)
        self._story.happened["sagas that stopped" if name in self._stopped else "complete sagas"] += 1
        if name not in self._stopped and (lost := written - self._delivered[name]):
            present = {each.data.text async for each in machine.node.journal.records(types=[Noted], skip_removed=True)}
            ledger = await ledger_of(machine.node.journal.store)
            raise AssertionError(
                f"the saga of {name} lacks {lost}, of which {lost & present} are left: {ledger and ledger.vanished}"
            )

    async def _react(self, machine: Machine, seconds: float) -> None:
        async def deliver(to: str, command: Noted, *, command_id: str) -> None:
            self._delivered[machine.name].add(command.text)

        process = Process(None, lambda record: record.stream_id, lambda _, event: Send(event, to="reader"))
        options = {"events": Noted, "commands": Noted, "deliver": deliver, "home": EVERY_SITE}
        try:
            async with ProcessManager(machine.node.journal, "letters", process, **options).running():
                await asyncio.sleep(seconds)
        except EventsRemovedError:
            self._stopped.add(machine.name)


def _hall_at(machine: Machine) -> Repository:
    """Return the repository of this run, with its cache."""
    if HALL_ID not in machine.handles:
        machine.handles[HALL_ID] = Repository(machine.node.journal, HALL, Sold, home=HOME)
    return machine.handles[HALL_ID]


async def _judge_hall(machine: Machine) -> None:
    """An aggregate has the state of the whole stream, or refuses as a query does."""
    stream = machine.node.journal.replicated_event_stream(HALL_ID, Sold)
    outcomes = [None, None]
    with suppress(EventsRemovedError):
        outcomes[0] = sorted([event.ticket async for event in stream.query()])
    with suppress(EventsRemovedError):
        outcomes[1] = sorted((await _hall_at(machine).load(HALL_ID)).state)
    assert outcomes[0] == outcomes[1], f"the hall of {machine.name} has {outcomes[1]}, not {outcomes[0]}"
