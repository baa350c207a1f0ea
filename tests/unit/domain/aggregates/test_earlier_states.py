"""A repository loads an aggregate as it was at a position or a time, or refuses."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Annotated

import pytest

from calliope import AggregateClosedError, Journal
from calliope.domain import Decider, Loaded, Repository
from calliope.errors import EventsRemovedError
from calliope.personal import Personal
from calliope.stores.opening import opener
from tests.unit.calliope.replicas import exchange
from tests.unit.domain.accounts import Account, Deposit, Deposited, accounts

pytestmark = pytest.mark.anyio


def second(number: int) -> datetime:
    return datetime.fromtimestamp(number, UTC)


async def deposits(repository, count=7) -> list[int]:
    """Deposit 1 again and again, between the events of another account; return the positions."""
    positions = []
    for _ in range(count):
        await repository.execute("other", Deposit(100))
        positions.append((await repository.execute("a", Deposit(1))).position)
    return positions


@pytest.mark.parametrize("snapshot_every", [0, 1, 3])
async def test_each_position_gives_the_state_of_that_moment(journal, snapshot_every):
    repository = accounts(journal, state_type=Account, snapshot_every=snapshot_every)
    positions = await deposits(repository)
    for position in range(positions[-1] + 1):
        count = sum(each <= position for each in positions)
        assert await repository.load("a", position=position) == Loaded(Account("", count), count)
    await repository.load("a", position=positions[0])
    assert (await repository.execute("a", Deposit(1))).state == Account("", 8)


async def test_a_time_ends_before_the_first_later_event_even_if_the_clock_went_back():
    now = 0
    async with Journal(opener("memory://", "relaxed"), clock=lambda: now * 1_000_000) as journal:
        repository = accounts(journal, state_type=Account, snapshot_every=1)
        for now in (10, 20, 15, 30):
            await repository.execute("a", Deposit(now))
        balances = [(await repository.load("a", at=second(at))).state.balance for at in (9, 10, 16, 20, 99)]
    assert balances == [0, 10, 10, 45, 75]


@pytest.mark.slow
async def test_archived_events_count(tmp_path):
    async with Journal.open(tmp_path / "journal.db", archive=tmp_path / "archive.db") as journal:
        repository = accounts(journal)
        positions = await deposits(repository)
        assert (await journal.archive(stream_id="a")).events
        assert [(await repository.load("a", position=each)).version for each in (1, *positions)] == list(range(8))
        await journal.archive(stream_id="a", whole_streams=True)
        with pytest.raises(AggregateClosedError):
            await repository.load("a", position=positions[2])
    async with Journal.open(tmp_path / "journal.db") as journal:
        await journal.reopen_stream("a")
        with pytest.raises(EventsRemovedError):
            await accounts(journal).load("a", position=positions[2])


async def test_a_state_before_the_snapshots_of_deleted_events_is_refused(journal):
    repository = accounts(journal, state_type=Account, snapshot_every=2)
    positions = await deposits(repository)
    await journal.delete_events(stream_id="a", needs_snapshot=True)
    for position in positions[:3]:
        with pytest.raises(EventsRemovedError):
            await repository.load("a", position=position)
    assert [(await repository.load("a", position=each)).state.balance for each in positions[3:]] == [4, 5, 6, 7]
    assert (await repository.load("a", at=datetime.now(UTC) + timedelta(1))).state.balance == 7


@pytest.mark.parametrize("begins_again", [False, True])
async def test_a_deleted_stream_is_not_taken_for_one_that_had_not_begun(journal, begins_again):
    repository = accounts(journal)
    positions = await deposits(repository, 2)
    await journal.delete_stream("a")
    afterwards = await journal.head()
    if begins_again:
        await journal.event_stream("a", Deposited).persist(Deposited(9))
    with pytest.raises(EventsRemovedError, match="is not known"):
        await repository.load("a", position=positions[-1])
    assert await repository.load("a", position=afterwards) == Loaded(Account(), 0)


@dataclass(frozen=True)
class Moved:
    person: str
    town: Annotated[str, Personal("person")]


async def test_forgotten_fields_stay_forgotten(tmp_path):
    decider = Decider("?", lambda moved, town: moved, lambda town, moved: moved.town)
    async with Journal.open("memory://", keys=tmp_path / "keys.db") as journal:
        towns = Repository(journal, decider, Moved, state_type=str, snapshot_every=1)
        position = (await towns.execute("a", Moved("ada", "Rome"))).position
        await towns.execute("a", Moved("ada", "Oslo"))
        assert (await towns.load("a", position=position)).state == "Rome"
        await journal.forget("ada")
        assert (await towns.load("a", position=position)).state == ""


async def test_a_replicated_aggregate_has_what_its_replica_had():
    async with Journal.open("memory://") as one, Journal.open("memory://") as two:
        here, there = accounts(one, replica_id="one"), accounts(two, replica_id="two")
        await there.execute("a", Deposit(10))
        alone = (await here.execute("a", Deposit(1))).position
        await exchange(one, two)
        states = [(await here.load("a", position=each)).state.balance for each in (0, alone, await one.head())]
        assert states == [0, 1, 11]
        with pytest.raises(ValueError, match="cannot be loaded at a time"):
            await here.load("a", at=second(1))


@pytest.mark.parametrize(
    ("moment", "message"),
    [
        ({"position": 1}, "no position 1 yet"),
        ({"position": -1}, "position"),
        ({"at": datetime(2020, 1, 1)}, "time zone"),
        ({"at": 5}, "must be a datetime"),
        ({"at": second(1), "position": 0}, "only one of"),
    ],
)
async def test_an_invalid_moment_is_refused(memory_journal, moment, message):
    with pytest.raises((TypeError, ValueError), match=message):
        await accounts(memory_journal).load("a", **moment)
