"""Replicated aggregates give the same view at every site, in whatever order their events arrive."""

from collections.abc import AsyncIterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import anyio
import pytest

from calliope import Journal, RecordedEvent, UntypedEvent
from calliope.domain import (
    AtLeastOnce,
    Change,
    InMemory,
    JournalOffsets,
    ParkedEvents,
    Projection,
    ProjectionOrderError,
    ProjectionParkedError,
    Repository,
)
from calliope.testing import ManualClock
from tests.unit.calliope.replicas import exchange, opened_journals
from tests.unit.domain.accounts import ACCOUNT, Account, AccountEvent, Deposit, Deposited, Open, Withdraw, Withdrawn
from tests.unit.domain.projections.conflicts import Bookings, NotRebuilt

pytestmark = pytest.mark.anyio

Accounts = Repository[Account, Any, AccountEvent]


def covered(account: Account, change: Change[AccountEvent]) -> Sequence[AccountEvent]:
    """Accept a withdrawal if the account has enough money."""
    taken = sum(event.amount for event in change.events if isinstance(event, Withdrawn))
    return change.events if taken <= account.balance else ()


def modest(account: Account, change: Change[AccountEvent]) -> Sequence[AccountEvent]:
    """Accept a change unless the account belongs to a rich person."""
    return change.events if account.balance < 100 else ()


@pytest.fixture
async def sites(tmp_path: Path, anyio_backend: str) -> AsyncIterator[tuple[list[Journal], list[Accounts]]]:
    async with opened_journals("memory", tmp_path, "bl") as journals:
        repositories = [
            Repository(journal, ACCOUNT, AccountEvent, replica_id=replica_id, conflict_policy=covered)
            for journal, replica_id in zip(journals, ("berlin", "lisbon"), strict=True)
        ]
        await repositories[0].execute("account-1", Open("Ada"))
        await repositories[0].execute("account-1", Deposit(5))
        await exchange(*journals)
        yield journals, repositories


def booking(journal: Journal, target: Any, **settings: Any) -> Projection[Bookings]:
    """A projection of all deposits and withdrawals, with their sites."""
    projection = Projection("bookings", journal, target, **settings)
    projection.on(Deposited)(lambda record, bookings: bookings.append((record.replica_id, record.data.amount)))
    projection.on(Withdrawn)(lambda record, bookings: bookings.append((record.replica_id, -record.data.amount)))
    return projection


async def withdraw_at_the_same_time(journals: list[Journal], repositories: list[Accounts]) -> None:
    """Withdraw 4 in Berlin and 3 in Lisbon from an account with 5, so that only one can succeed."""
    for repository, amount in zip(repositories, (4, 3), strict=True):
        await repository.execute("account-1", Withdraw(amount))
    await exchange(*journals)


def total(bookings: Bookings) -> int:
    return sum(amount for _, amount in bookings)


@pytest.mark.slow
async def test_views_are_equal_at_every_site(sites: Any) -> None:
    journals, repositories = sites
    await withdraw_at_the_same_time(journals, repositories)
    targets = [InMemory[Bookings](list) for _ in journals]
    for journal, target in zip(journals, targets, strict=True):
        await booking(journal, target).catch_up()

    assert targets[0].view == targets[1].view
    assert sorted(targets[0].view) == [*[("berlin", -1)] * 4, ("berlin", 5), *[("lisbon", -1)] * 3]


async def test_handlers_are_given_what_the_conflict_policy_accepts(sites: Any) -> None:
    journals, repositories = sites
    targets = [InMemory[Bookings](list) for _ in journals]
    projections = [
        booking(journal, target, accepted_by=repository)
        for journal, target, repository in zip(journals, targets, repositories, strict=True)
    ]
    for projection in projections:
        await projection.catch_up()
    await withdraw_at_the_same_time(journals, repositories)
    for projection in projections:
        await projection.catch_up()
    account = (await repositories[0].load("account-1")).state

    assert targets[0].view == targets[1].view
    assert total(targets[0].view) == account.balance


async def test_events_without_a_handler_decide_too_which_others_are_accepted(sites: Any) -> None:
    journals, _ = sites
    repositories = [
        Repository(journal, ACCOUNT, AccountEvent, replica_id=replica_id, conflict_policy=modest)
        for journal, replica_id in zip(journals, ("bonn", "lagos"), strict=True)
    ]
    await repositories[0].execute("account-1", Deposit(95))
    await repositories[1].execute("account-1", Withdraw(1))
    await exchange(*journals)
    for journal, repository in zip(journals, repositories, strict=True):
        target = InMemory[Bookings](list)
        withdrawals = Projection("withdrawals", journal, target, accepted_by=[repository])
        withdrawals.on(Withdrawn)(lambda record, view: view.append((record.replica_id, -record.data.amount)))
        await withdrawals.catch_up()

        assert target.view == []


@pytest.mark.slow
async def test_a_live_view_is_put_in_order_when_concurrent_events_arrive(sites: Any) -> None:
    journals, repositories = sites
    targets, clock = [InMemory[Bookings](list) for _ in journals], ManualClock()
    one, other = (
        booking(journal, target, accepted_by=repository, clock=clock)
        for journal, target, repository in zip(journals, targets, repositories, strict=True)
    )
    async with one.running(), other.running():
        await anyio.wait_all_tasks_blocked()
        for _ in range(2):
            await withdraw_at_the_same_time(journals, repositories)
            await repositories[0].execute("account-1", Deposit(9))
            await exchange(*journals)
            await clock.advance(100)
        await anyio.wait_all_tasks_blocked()
        account = (await repositories[0].load("account-1")).state

        assert targets[0].view == targets[1].view
        assert total(targets[0].view) == account.balance


@pytest.mark.slow
async def test_skipping_an_event_does_not_skip_others(sites: Any) -> None:
    journals, repositories = sites
    await withdraw_at_the_same_time(journals, repositories)
    for journal in journals:
        withdrawn = await journal.records(types=Withdrawn).run_collect()
        refused = withdrawn[5]
        target = InMemory[list[str]](list)
        projection = Projection("bookings", journal, target, attempts=1)
        projection.on(Withdrawn)(partial(note_all_but, refused.id))
        with pytest.raises(ProjectionParkedError) as raised:
            await projection.catch_up()
        await projection.skip(refused.position)
        await projection.catch_up()

        assert raised.value.position == refused.position
        assert sorted(target.view) == sorted(record.id for record in withdrawn if record is not refused)


@pytest.mark.parametrize("is_judged", [True, False])
async def test_an_event_that_cannot_be_read_is_skipped_in_the_agreed_order_too(sites: Any, is_judged: bool) -> None:
    journals, repositories = sites
    foreign = journals[0].replicated_event_stream("account-1", UntypedEvent, replica_id="rome", follows="observed")
    unread = await foreign.persist([UntypedEvent("Deposited", {"sum": n}) for n in (7, 8)])
    await repositories[1].execute("account-1", Withdraw(3))
    await exchange(*journals)
    target = InMemory[Bookings](list)
    projection = booking(journals[0], target, accepted_by=repositories[0] if is_judged else ())
    for record in unread.records:
        with pytest.raises(ProjectionParkedError):
            await projection.catch_up()
        await projection.skip(record.position)
    await projection.catch_up()

    assert target.view == [("berlin", 5), *[("lisbon", -1)] * 3]


def note_all_but(refused: str, record: RecordedEvent[Withdrawn], view: list[str]) -> None:
    if record.id == refused:
        raise RuntimeError("the ledger refuses it")
    view.append(record.id)


async def test_a_projection_that_begins_later_misses_no_event_since(sites: Any) -> None:
    journals, repositories = sites
    await repositories[0].execute("account-1", Deposit(1))
    for _ in range(3):
        await repositories[1].execute("account-1", Deposit(2))
    beginning = [(await journal.records().run_collect())[-1].position for journal in journals]
    await exchange(*journals)
    for journal, after in zip(journals, beginning, strict=True):
        target = InMemory[Bookings](list)
        await booking(journal, target, after=after).catch_up()
        since = await journal.records(after, types=Deposited).run_collect()

        assert sorted(target.view) == sorted((record.replica_id, record.data.amount) for record in since)


async def test_a_view_remembers_that_its_order_is_wrong(sites: Any) -> None:
    journals, repositories = sites
    await withdraw_at_the_same_time(journals, repositories)
    targets = [InMemory[Bookings](list) for _ in journals]
    for journal, target in zip(journals, targets, strict=True):
        await booking(journal, NotRebuilt(target), depends_on_order=False).catch_up()
    as_they_came = [list(target.view) for target in targets]
    for journal, target in zip(journals, targets, strict=True):
        await booking(journal, target).catch_up()

    assert as_they_came[0] != as_they_came[1]
    assert targets[0].view == targets[1].view


@pytest.mark.parametrize("runs", [True, False])
async def test_a_view_that_cannot_be_rebuilt_serves_on(
    sites: Any, runs: bool, caplog: pytest.LogCaptureFixture
) -> None:
    journals, repositories = sites
    seen: set[str] = set()

    def note_once(record: RecordedEvent[Withdrawn], view: list[str]) -> None:
        if record.id in seen:
            raise RuntimeError("it was handled before")
        seen.add(record.id)
        view.append(record.id)

    target = InMemory[list[str]](list)
    projection = Projection("withdrawn", journals[0], target, attempts=1)
    projection.on(Withdrawn)(note_once)
    await withdraw_at_the_same_time(journals, repositories)
    if runs:
        async with projection.running():
            await anyio.wait_all_tasks_blocked()
            await repositories[0].execute("account-1", Withdraw(1))
            with pytest.raises(ProjectionOrderError, match="it was handled before"):
                await projection.wait_for((await journals[0].records().run_collect())[-1].position)
    else:
        with pytest.raises(ProjectionOrderError, match="it was handled before"):
            await projection.catch_up()

    assert "it was handled before" in caplog.text
    assert len(target.view) == (8 if runs else 7)
    assert not await ParkedEvents(journals[0]).all()


async def test_a_view_that_is_always_the_same_object_counts_every_event_once(sites: Any) -> None:
    journals, repositories = sites
    bookings: Bookings = []
    await withdraw_at_the_same_time(journals, repositories)
    with pytest.raises(ProjectionOrderError, match="`make` returned the view that is in use"):
        await booking(journals[0], InMemory(lambda: bookings)).catch_up()

    assert len(bookings) == 8


async def test_a_view_without_concurrent_events_is_not_rebuilt(sites: Any) -> None:
    journals, repositories = sites
    handled: list[str] = []
    projection = Projection("bookings", journals[1], InMemory[None](lambda: None))
    projection.on(Deposited)(lambda record, view: handled.append(record.id))
    for repository in repositories:
        await repository.execute("account-1", Deposit(1))
        await exchange(*journals)
        await projection.catch_up()

    assert len(handled) == len(set(handled)) == 3


async def test_a_target_that_cannot_be_rebuilt_gets_every_event_once_in_order_of_arrival(sites: Any) -> None:
    journals, repositories = sites
    await withdraw_at_the_same_time(journals, repositories)
    for journal in journals:
        sent: Bookings = []
        await booking(journal, AtLeastOnce(sent, JournalOffsets(journal)), depends_on_order=False).catch_up()
        assert sorted(sent) == [*[("berlin", -1)] * 4, ("berlin", 5), *[("lisbon", -1)] * 3]


async def test_tags_would_hide_events_that_decide(sites: Any) -> None:
    journals, repositories = sites
    with pytest.raises(ValueError, match="cannot be combined with tags"):
        booking(journals[0], InMemory(list), tags="vip", accepted_by=repositories[0])
