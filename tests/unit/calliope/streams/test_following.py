"""A writer chooses whether its events follow all that the journal holds, or only what it has observed."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import anyio
import pytest

from calliope import ConcurrentVersions, Journal
from calliope.domain import Decider, Repository, all_stand, first_stands
from crdts import VersionVector
from tests.unit.calliope.replicas import TIME_MICROSECONDS, exchange, opened_journals

pytestmark = pytest.mark.anyio


@dataclass
class StatusSet:
    status: str


STATUS = Decider("new", lambda command, _: command, lambda _, event: event.status)


@pytest.fixture(params=["memory", "sqlite"])
async def two(request: pytest.FixtureRequest, tmp_path: Path, anyio_backend: str) -> AsyncIterator[list[Journal]]:
    async with opened_journals(request.param, tmp_path, "ab") as journals:
        yield journals


def handle(journal: Journal, name: str, follows=None):
    return journal.replicated_event_stream("inspection", StatusSet, replica_id=name, follows=follows)


async def edit(journal: Journal, name: str, *statuses: str) -> None:
    await handle(journal, name, "observed").persist([StatusSet(status) for status in statuses])


async def status_in(journal: Journal, policy=all_stand) -> str:
    repository = Repository(journal, STATUS, StatusSet, replica_id="reader", conflict_policy=policy)
    return (await repository.load("inspection")).state


@pytest.mark.parametrize("policy", [all_stand, first_stands])
async def test_each_edit_of_a_long_lived_handle_wins_and_reports_what_it_replaced(two, policy):
    ana, ben = two
    form = handle(ben, "ben", "journal")
    for status in ("passed", "closed"):
        await handle(ana, "ana", "journal").persist([StatusSet("open"), StatusSet("failed")])
        await exchange(*two)
        reply = await form.persist(StatusSet(status))
        await exchange(*two)
        assert [await status_in(journal, policy) for journal in two] == [status, status]
        assert [record.data.status for record in reply.concurrent_updates] == ["open", "failed"]
        assert list(ConcurrentVersions.of_reply(reply)) == list(reply.records)
        assert reply.version == form.observed == await form.version()


async def test_the_last_edit_wins_against_a_clock_that_is_ahead():
    ticks = count(TIME_MICROSECONDS, -1_000_000)
    async with Journal.open("memory://", clock=lambda: next(ticks)) as journal:
        await edit(journal, "ana", "failed")
        await handle(journal, "ben", "journal").persist(StatusSet("passed"))
        assert await status_in(journal) == "passed"


async def test_the_last_edit_wins_against_a_writer_that_observed_more_than_the_journal_holds(journal):
    ana = handle(journal, "ana", "observed")
    ana.observe(VersionVector({"cleo": 5}))
    await ana.persist(StatusSet("failed"))
    await handle(journal, "ben", "journal").persist(StatusSet("passed"))
    assert await status_in(journal) == "passed"


async def test_writes_that_share_a_commit_follow_one_another(journal):
    async with anyio.create_task_group() as tasks:
        for name in "abcd":
            tasks.start_soon(handle(journal, name, "journal").persist, StatusSet(name))
    records = await handle(journal, "reader").records().run_collect()
    assert [sum(record.version.values()) for record in records] == [1, 2, 3, 4]


@pytest.mark.parametrize("options", [{}, {"expected_version": 0}, {"event_id": "stored"}])
@pytest.mark.parametrize("count", [0, 1])
async def test_a_handle_without_follows_only_reads(memory_journal, options, count):
    if count:
        await handle(memory_journal, "ana", "journal").persist(StatusSet("open"), event_id="stored")
    reader = handle(memory_journal, "ana")
    latest = ConcurrentVersions(await reader.records().run_collect())
    message = r'only reads.*nothing was written.*follows="journal".*follows="observed"'
    with pytest.raises(TypeError, match=message):
        await reader.persist(StatusSet("passed"), **options)
    with pytest.raises(TypeError, match=message):
        await latest.resolve(reader, StatusSet("passed"), **options)
    assert len(latest) == await reader.sequence_number() == count


async def test_another_value_is_refused(memory_journal):
    with pytest.raises(ValueError, match="follows must be 'journal' or 'observed', not 'all'"):
        handle(memory_journal, "ana", "all")
