"""Three replicas execute commands and exchange their logs in any order. Equal events give equal states."""

from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass

import pytest

from calliope import Journal
from calliope.domain import Change, Decider, Rejection, Repository
from calliope.domain.aggregates.history import History, changes_in
from calliope.stores.replica_store import ReplicaStore
from tests.property.choices import Choices, or_none
from tests.property.machines import Machine, rule, run_machine
from tests.unit.calliope.replicas import store_of

REPLICAS = ("berlin", "paris", "rome")
SEATS = 6
NOON_MICROSECONDS = 1_767_268_800_000_000


@dataclass(frozen=True)
class Taken:
    """A seat was taken."""

    guest: str
    seat: int


@dataclass(frozen=True)
class Take:
    """Take a number of seats, the first free ones. If there are too few, take none."""

    guest: str
    count: int


Seating = tuple[Taken, ...]


def decide(command: Take, seating: Seating) -> list[Taken]:
    free = [seat for seat in range(SEATS) if seat not in {taken.seat for taken in seating}]
    if len(free) < command.count:
        raise Rejection("there are not so many")
    return [Taken(command.guest, seat) for seat in free[: command.count]]


def if_free(seating: Seating, change: Change[Taken]) -> Sequence[Taken]:
    free = {taken.seat for taken in seating}.isdisjoint(event.seat for event in change.events)
    return change.events if free else ()


HALL = Decider[Seating, Take, Taken]((), decide, lambda seating, taken: (*seating, taken))


class Seats(Machine):
    """Guests take seats at several replicas. No seat is taken twice, and all replicas agree who has which seat."""

    def __init__(self) -> None:
        self.stack = AsyncExitStack()
        self.journals: dict[str, Journal] = {}
        self.stores: dict[str, ReplicaStore] = {}
        self.halls: dict[str, Repository[Seating, Take, Taken]] = {}

    async def begin(self, choices: Choices) -> None:
        for hour, replica_id in enumerate(REPLICAS):  # their clocks say nothing about what was before what
            opening = Journal.open("memory://", clock=lambda time=-hour * 3_600_000_000: NOON_MICROSECONDS + time)
            journal = self.journals[replica_id] = await self.stack.enter_async_context(opening)
            self.stores[replica_id] = store_of(journal)
            self.halls[replica_id] = self.hall(journal, replica_id)

    def hall(self, journal: Journal, replica_id: str) -> Repository[Seating, Take, Taken]:
        return Repository(journal, HALL, Taken, replica_id=replica_id, conflict_policy=if_free)

    async def close(self) -> None:
        await self.stack.aclose()

    @rule(replica_id=REPLICAS, count=[1, 2], command_id=or_none("abc"))
    async def take(self, replica_id: str, count: int, command_id: str | None) -> None:
        hall = self.halls[replica_id]
        try:
            done = await hall.execute("hall", Take(replica_id, count), command_id=command_id)
        except Rejection:
            seating = (await hall.load("hall")).state
            assert len(seating) + count > SEATS
            return
        if not done.duplicate:
            assert done.state[-count:] == done.events, "what was decided on everything that is known here counts here"
        self.no_seat_is_taken_twice(done.state)

    @rule(origin=REPLICAS, receiver=REPLICAS, entry_count=range(1, 4))
    async def send(self, origin: str, receiver: str, entry_count: int) -> None:
        source, target = self.stores[origin], self.stores[receiver]
        page = await source.read_log(have=target.vector, after=0, bytes_max=1_000_000)
        await target.receive(page.entries[:entry_count])

    @rule(replica_id=REPLICAS)
    async def start_again(self, replica_id: str) -> None:
        """A restarted program folds all events at once, and gets the state that the one before folded step by step."""
        known = await self.halls[replica_id].load("hall")
        self.halls[replica_id] = self.hall(self.journals[replica_id], replica_id)
        assert await self.halls[replica_id].load("hall") == known

    @rule()
    async def converge(self) -> None:
        for origin in REPLICAS * 2:
            for receiver in REPLICAS:
                await self.send(origin, receiver, 1_000_000)
        states = {(await hall.load("hall")).state for hall in self.halls.values()}
        assert len(states) == 1
        self.no_seat_is_taken_twice(states.pop())

    @rule(replica_id=REPLICAS, changes_max=range(1, 4))
    async def remember_little(self, replica_id: str, changes_max: int) -> None:
        """A history that remembers little has the same state, or reports that it needs all events."""
        await self.folded_one_by_one(self.journals[replica_id], changes_max)

    async def folded_one_by_one(self, journal: Journal, changes_max: int) -> None:
        reader = journal.replicated_event_stream("hall", Taken, replica_id="reader")
        changes = changes_in(await reader.records().run_collect())
        history, whole = History(HALL, if_free, changes_max), History(HALL, if_free)
        for count, change in enumerate(changes, 1):
            if not history.add([change]):
                history.begin(changes[:count])
            whole.begin(reversed(changes[:count]))
            assert history.state == whole.state

    def no_seat_is_taken_twice(self, seating: Seating) -> None:
        seats = [taken.seat for taken in seating]
        assert len(seats) == len(set(seats))


def test_seats() -> None:
    run_machine(Seats, examples=12, steps_max=25)


@pytest.mark.soak
def test_seats_with_many_examples() -> None:
    run_machine(Seats, examples=300, steps_max=50)
