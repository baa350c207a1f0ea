"""A decider over queries: retries, command ids and scenarios, with the example of the courses."""

from collections import Counter
from datetime import UTC, datetime

import pytest

from calliope import Journal
from calliope.domain import CommandExpiredError, ConflictError, Decider, Decisions, Rejection
from calliope.domain.decisions import decisions as module
from calliope.domain.testing import Scenario
from calliope.synchronous import SyncJournal
from examples.courses import SUBSCRIBE, Subscribe, Subscribed, main, reads

pytestmark = pytest.mark.anyio


def decisions_in(journal: Journal, decider=SUBSCRIBE, **options) -> Decisions:
    return Decisions(journal, decider, Subscribed, reads=reads, stream=lambda command: command.course, **options)


@pytest.mark.event_loops("asyncio")
async def test_the_example_keeps_both_rules(capsys, anyio_backend):
    await main()
    taken = [line.split(" takes ") for line in capsys.readouterr().out.splitlines() if " takes " in line]
    assert max(Counter(student for student, _ in taken).values()) == 2
    assert max(Counter(course for _, course in taken).values()) == 3


async def test_a_decision_sees_all_pages(monkeypatch):
    monkeypatch.setattr(module, "PAGE_RECORDS", 2)
    async with Journal.open("memory://") as journal:
        await journal.event_stream("s", Subscribed).persist([Subscribed(name, "art") for name in "abc"])
        with pytest.raises(Rejection, match="art is full"):
            await decisions_in(journal).execute(Subscribe("ada", "art"))


@pytest.mark.parametrize("second_time", [None, Rejection("no"), Subscribed("ada", "other")])
async def test_a_repeated_command_returns_its_first_events_whatever_is_decided_now(second_time):
    def decide(*_):
        if isinstance(second_time, Exception):
            raise second_time
        return second_time

    async with Journal.open("memory://") as journal:
        first = await decisions_in(journal).execute(Subscribe("ada", "art"), command_id="1")
        later = decisions_in(journal, Decider((), decide, SUBSCRIBE.evolve))
        second = await later.execute(Subscribe("ada", "art"), command_id="1")
        assert (first.duplicate, second.duplicate) == (False, True)
        assert (second.events, second.position, await journal.head()) == (first.events, 1, 1)


@pytest.mark.parametrize(("retries", "error"), [(1, ConflictError), (2, Rejection)])
async def test_a_command_is_decided_again_after_each_rival(monkeypatch, retries, error):
    async with Journal.open("memory://") as journal:
        read, rivals = journal.read, ["law", "math"]

        async def then_rival(*queries, **options):
            seen = await read(*queries, **options)
            if rivals:
                await journal.event_stream("s", Subscribed).persist(Subscribed("ada", rivals.pop()))
            return seen

        monkeypatch.setattr(journal, "read", then_rival)
        with pytest.raises(error):
            await decisions_in(journal, conflict_retries=retries).execute(Subscribe("ada", "art"))
        assert await journal.head() == 2


async def test_an_expired_command_stores_nothing():
    async with Journal.open("memory://") as journal:
        with pytest.raises(CommandExpiredError):
            await decisions_in(journal).execute(Subscribe("ada", "art"), deadline=datetime(2000, 1, 1, tzinfo=UTC))
        assert await journal.head() == 0


def test_a_scenario_shows_a_command_only_what_it_reads():
    past, command = [Subscribed("ada", "law"), Subscribed("ada", "math")], Subscribe("ada", "art")
    Scenario(SUBSCRIBE, reads=reads).given(past).when(command).rejected("ada has enough courses")
    forgets_the_student = Scenario(SUBSCRIBE, reads=lambda command: reads(command)[1])
    forgets_the_student.given(past).when(command, command).then(Subscribed("ada", "art"))


def test_decisions_work_without_await():
    with SyncJournal.open("memory://") as journal:
        decisions = journal.decisions(SUBSCRIBE, Subscribed, reads=reads, stream=lambda command: command.course)
        assert decisions.execute(Subscribe("ada", "art")).events == (Subscribed("ada", "art"),)
