"""Aggregates and views have the state of all their events, or raise an error."""

from dataclasses import replace

import pytest

from calliope import EventsRemovedError, Journal
from calliope.domain import InMemory, Projection, Repository
from tests.unit.domain.accounts import ACCOUNT, Account, AccountEvent, Deposit, accounts
from tests.unit.personal.addresses import book
from tests.unit.personal.people import ADA, GRACE, Moved, Registered, files_with
from tests.unit.retention.journals import amounts_in, numbers, write

pytestmark = pytest.mark.anyio


async def deposit(journal, *amounts, to="a"):
    for amount in amounts:
        await accounts(journal, state_type=Account, snapshot_every=3).execute(to, Deposit(amount))


async def test_an_aggregate_continues_from_its_snapshot_also_if_it_is_behind_in_memory(whole, bare):
    behind = accounts(bare, state_type=Account)
    await behind.execute("a", Deposit(1))
    await deposit(bare, *[1] * 7)
    await whole.archive(prefix="a")
    assert await numbers(bare, "a") == [6, 7, 8]
    assert (await behind.execute("a", Deposit(1))).state.balance == 9


async def test_deleting_keeps_two_snapshots_usable(bare):
    await deposit(bare, *[1] * 7)
    await bare.delete_events(prefix="a")
    assert await numbers(bare, "a") == [3, 4, 5, 6, 7]


async def test_an_outdated_snapshot_needs_the_archive(whole, bare):
    await deposit(bare, 1, 2, 3, 4)
    await whole.archive(prefix="a")
    changed = replace(ACCOUNT, evolve_version=2)
    for repository in [Repository(bare, changed, AccountEvent, state_type=Account), accounts(bare)] * 2:
        with pytest.raises(EventsRemovedError):
            await repository.execute("a", Deposit(1))
    assert (await Repository(whole, changed, AccountEvent, state_type=Account).load("a")).state.balance == 10


@pytest.mark.slow
async def test_forgetting_a_person_loses_no_other_part_of_an_aggregate(tmp_path):
    async with Journal.open(tmp_path / "j.db", archive=tmp_path / "old.db", keys=tmp_path / "keys.db") as journal:
        for command in (Registered("ada", ADA), Registered("grace", GRACE), Moved("ada", "GB"), Moved("ada", "FR")):
            await book(journal).execute("book", command)
        assert (await journal.delete_events(prefix="book")).events == 0
        assert (await journal.archive(prefix="book")).events == 3
        await journal.snapshots.delete_snapshots("book")
        await book(journal).execute("book", Moved("grace", "US"))  # its snapshot needs the keys of archived events
        await journal.forget("ada")
        assert (await book(journal).load("book")).state == {"ada": "", "grace": GRACE}
    assert "old.db" in files_with("customer_id", tmp_path)
    assert files_with(ADA, tmp_path) == []


@pytest.mark.parametrize("again", [0, 1, 2, 3])
@pytest.mark.parametrize("elsewhere", [False, True])
async def test_an_aggregate_in_memory_ends_with_its_stream(bare, whole, monkeypatch, again, elsewhere):
    monkeypatch.setattr("calliope.retention.removal_count.LOOK_SECONDS", 0 if elsewhere else 1e9)
    writer, reader = accounts(bare), accounts(bare)
    for _ in range(2):
        await writer.execute("a", Deposit(100))
    await reader.load("a")
    await (whole if elsewhere else bare).delete_stream("a")
    await deposit(whole, *[1] * again)
    assert (await reader.load("a")).state.balance == again
    assert (await writer.execute("a", Deposit(1))).state.balance == again + 1


async def test_a_view_continues_after_its_last_event_was_removed(bare):
    target = InMemory(list)
    await deposit(bare, 1, 2)
    await amounts_in(bare, target).catch_up()
    await write(bare, "aa")
    await bare.delete_events(prefix="a")
    await deposit(bare, 3, to="b")
    await amounts_in(bare, target).catch_up()
    await bare.delete_stream("b")
    await amounts_in(bare, target).catch_up()
    assert target.view == [1, 2, 3]


async def test_a_rebuild_needs_the_archive_or_the_permission_to_skip(whole, bare):
    target = InMemory(list)
    for amount, to in enumerate("abab", 1):
        await deposit(bare, amount, to=to)
    await amounts_in(bare, target).catch_up()
    await whole.archive(prefix="b")
    await whole.archive(prefix="a")
    assert (await amounts_in(bare, InMemory(list)).status()).lag
    for work in (amounts_in(bare, target).rebuild, amounts_in(bare, InMemory(list)).run):
        with pytest.raises(EventsRemovedError):
            await work()
    assert target.view == [1, 2, 3, 4]
    await amounts_in(bare, target, skip_removed=True).rebuild()
    assert target.view == [3, 4]
    await amounts_in(whole, target).rebuild()
    assert target.view == [1, 2, 3, 4]


@pytest.mark.slow
async def test_a_view_that_cannot_be_rebuilt_after_forgetting_says_so(tmp_path, caplog):
    async with Journal.open("memory://", keys=tmp_path / "keys.db") as journal:
        projection = Projection("addresses", journal, InMemory(list))
        projection.on(Registered)(lambda record, view: view.append(record.data.email))
        await journal.event_stream("people", Registered).persist([Registered("ada", ADA), Registered("grace", GRACE)])
        await projection.catch_up()
        await journal.delete_events(prefix="people")
        await journal.forget("ada")
        await projection.catch_up()
        assert "data of forgotten people" in caplog.text
        assert "EventsRemovedError" in caplog.text
