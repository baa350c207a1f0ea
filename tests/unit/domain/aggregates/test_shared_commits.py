"""Commands that wait for one aggregate share a commit, and behave as if they had run one after the other."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Annotated
from uuid import UUID, uuid5

import anyio
import pytest
from anyio.lowlevel import checkpoint

from calliope import Journal, with_metadata
from calliope.domain import Decider, Repository
from calliope.domain.aggregates.instruction import Instruction
from calliope.domain.aggregates.plain import PlainAggregate
from calliope.errors import EventEncodingError, StorageError
from calliope.personal import Personal
from tests.unit.domain.accounts import AccountEvent, Deposit, Deposited, Overdraft, Withdraw, accounts, events_of

pytestmark = pytest.mark.anyio


@dataclass(frozen=True)
class Joined:
    person: str
    email: Annotated[str, Personal("person")]


class Callers:
    """Starts callers in order while the first one has the aggregate, and controls the shared commits."""

    def __init__(self, journal, monkeypatch) -> None:
        self.outcomes, self.scopes, self.sizes = {}, {}, []
        self.before_commit: Callable[[], Awaitable[object]] = checkpoint
        self._queued = anyio.Event()
        append, append_jointly = journal.store.append, journal.store.append_jointly

        async def held(request):
            await self._queued.wait()
            return await append(request)

        async def counted(request):
            self.sizes.append(len(request.parts))
            before, self.before_commit = self.before_commit, checkpoint
            await before()
            return await append_jointly(request)

        monkeypatch.setattr(journal.store, "append", held)
        monkeypatch.setattr(journal.store, "append_jointly", counted)

    async def run(self, *calls) -> list:
        async def call(number: int) -> None:
            with anyio.CancelScope() as self.scopes[number], with_metadata(caller=number):
                try:
                    self.outcomes[number] = await calls[number]()
                except Exception as error:
                    self.outcomes[number] = error

        async with anyio.create_task_group() as tasks:
            for number in range(len(calls)):
                tasks.start_soon(call, number)
                await anyio.wait_all_tasks_blocked()
            self._queued.set()
        return [self.outcomes.get(number) for number in range(len(calls))]


@pytest.fixture
def callers(journal, monkeypatch) -> Callers:
    return Callers(journal, monkeypatch)


def calls_of(repository, *commands, ids=None):
    ids = ids or [None] * len(commands)
    return [partial(repository.execute, "a", each, command_id=name) for each, name in zip(commands, ids, strict=True)]


@pytest.mark.slow
async def test_each_caller_gets_its_own_result_and_metadata(journal, callers):
    commands = Deposit(1), Deposit(2), Withdraw(4), Deposit(0), Withdraw(2), Deposit(5)
    outcomes = await callers.run(*calls_of(accounts(journal), *commands))
    assert isinstance(outcomes.pop(2), Overdraft)
    assert [(each.state.balance, each.version, each.position) for each in outcomes] == [
        (1, 1, 1),
        (3, 2, 2),
        (3, 2, 2),
        (1, 4, 4),
        (6, 5, 5),
    ]
    assert callers.sizes == [3]
    records = await journal.event_stream("a", AccountEvent).records().run_collect()
    assert [record.metadata["caller"] for record in records] == [0, 1, 4, 4, 5]


async def test_a_failed_commit_fails_every_command_and_rejection_on_top_of_it(journal, callers):
    async def fail():
        assert list(callers.outcomes) == [0]
        raise StorageError("the disk is gone")

    callers.before_commit, repository = fail, accounts(journal)
    outcomes = await callers.run(*calls_of(repository, Deposit(1), Deposit(2), Withdraw(9), Withdraw(3)))
    assert [type(each) for each in outcomes[1:]] == [StorageError] * 3
    assert (await repository.execute("a", Deposit(1))).state.balance == 2


async def test_after_a_conflict_all_commands_are_decided_again(journal, callers):
    callers.before_commit = partial(accounts(journal).execute, "a", Withdraw(1))
    outcomes = await callers.run(*calls_of(accounts(journal), Deposit(1), Withdraw(1), Deposit(2), Withdraw(2)))
    assert isinstance(outcomes[1], Overdraft)
    assert [each.state.balance for each in outcomes[2:]] == [2, 0]


@pytest.mark.slow
@pytest.mark.parametrize("cancelled", [[1], [2], [1, 2], [1, 2, 3]])
async def test_cancelling_callers_during_the_commit_harms_no_other(journal, callers, cancelled):
    async def cancel():
        for number in cancelled:
            callers.scopes[number].cancel()
        await anyio.wait_all_tasks_blocked()

    callers.before_commit, repository = cancel, accounts(journal)
    outcomes = await callers.run(*calls_of(repository, *map(Deposit, (1, 2, 4, 8))))
    expected = [None if number in cancelled else balance for number, balance in enumerate((1, 3, 7, 15))]
    assert [each and each.state.balance for each in outcomes] == expected
    with anyio.fail_after(60):
        await journal.event_stream("a", AccountEvent).live_query().drop(3).run_first()
    assert (await repository.execute("a", Withdraw(15))).state.balance == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    "ids",
    [["x", "y", "z", "w"], ["x", "y", "x", "z"], ["x", "y", "z", "y"], ["x", None, "x", None], ["x", "x", "x", "y"]],
)
async def test_a_repeated_command_id_counts_once(journal, callers, ids):
    outcomes = await callers.run(*calls_of(accounts(journal), *[Deposit(1)] * 4, ids=ids))
    duplicates = [name is not None and name in ids[:number] for number, name in enumerate(ids)]
    assert [each.duplicate for each in outcomes] == duplicates
    assert len(await events_of(journal, "a")) == duplicates.count(False)


@pytest.mark.slow
async def test_commands_that_were_all_executed_before_are_duplicates(journal, callers):
    repository = accounts(journal)
    for _ in range(2):
        outcomes = await callers.run(*calls_of(repository, *[Deposit(1)] * 3, ids="xyz"))
    async with anyio.create_task_group() as tasks:
        for call in calls_of(repository, *[Deposit(1)] * 3, ids="xyz"):
            tasks.start_soon(call)
    assert callers.sizes.count(2) > 1
    assert all(each.duplicate for each in outcomes)
    assert (await repository.load("a")).state.balance == 3


@pytest.mark.parametrize("repeated", [[9], [1], [2, 5, 8], [1, 2, 3, 4, 5, 6, 7]])
async def test_repeated_commands_void_one_commit_and_the_others_share_the_next(journal, monkeypatch, repeated):
    repository, ids = accounts(journal), [f"id-{number}" for number in range(12)]
    for number in repeated:
        await repository.execute("a", Deposit(1), command_id=ids[number])
    callers = Callers(journal, monkeypatch)
    outcomes = await callers.run(*calls_of(repository, *[Deposit(1)] * 12, ids=ids))
    assert [number for number, each in enumerate(outcomes) if each.duplicate] == repeated
    assert [each.state.balance for each in outcomes if not each.duplicate] == list(range(len(repeated) + 1, 13))
    alone = 0 if 1 in repeated else 1  # the leader of the voided commit
    assert callers.sizes == [11, 11 - len(repeated) - alone]


async def test_commands_that_were_all_executed_before_try_one_shared_commit(journal, monkeypatch):
    calls = calls_of(accounts(journal), *[Deposit(1)] * 8, ids=list("abcdefgh"))
    for call in calls:
        await call()
    callers = Callers(journal, monkeypatch)
    assert all(each.duplicate for each in await callers.run(*calls))
    assert callers.sizes == [7]


async def test_an_event_that_cannot_be_stored_fails_only_its_command(journal, callers):
    outcomes = await callers.run(*calls_of(accounts(journal), *map(Deposit, (1, 2, 3, object(), 4))))
    assert isinstance(outcomes.pop(3), EventEncodingError)
    assert [each.state.balance for each in outcomes] == [1, 3, 6, 10]


async def test_a_state_that_changes_in_place_never_has_pending_events(journal, callers):
    def evolve(amounts, event):
        amounts.append(event.amount)
        return amounts

    repository = Repository(journal, Decider([], lambda amount, _: Deposited(amount), evolve), Deposited)
    await callers.run(*calls_of(repository, 1, 2, 3))
    assert (callers.sizes, (await repository.load("a")).state) == ([], [1, 2, 3])


@pytest.mark.slow
async def test_a_command_after_forget_joins_no_batch_on_the_earlier_state(folder_in_memory, monkeypatch):
    decider = Decider((), lambda name, _: Joined(name, f"{name}@example.org"), lambda seen, event: (*seen, event.email))
    async with Journal.open("memory://", keys=folder_in_memory / "keys.db") as journal:
        members, late = Repository(journal, decider, Joined), []

        async def join_late():
            late.append(await members.execute("a", "late"))

        async def forget_meanwhile(_):
            monkeypatch.undo()
            await journal.forget("ada")
            tasks.start_soon(join_late)
            await anyio.wait_all_tasks_blocked()

        callers = Callers(journal, monkeypatch)
        monkeypatch.setattr(PlainAggregate, "heed_removals", forget_meanwhile)
        async with anyio.create_task_group() as tasks:
            await callers.run(*calls_of(members, "ada", "bob", "cy"))
    assert late[0].state == ("", "bob@example.org", "cy@example.org", "late@example.org")


def test_the_event_id_of_a_command_is_a_uuid_of_version_5():
    for name in map(str, range(50)):
        expected = uuid5(UUID("6f8f3a1c-52bb-5a0e-9d0c-3f1a7c2b9e54"), f"é\0{name}")
        assert Instruction.of("é", str, name, None, None, None).event_id == str(expected)
