"""Workers continue at once after a setback, and say only what an operator can act on."""

import threading
from datetime import timedelta

import pytest

from calliope import CorruptJournalError, Journal
from calliope.domain import Every, Scheduler, in_thread
from calliope.domain.reacting.leader_election import queued
from calliope.flow import ManualClock
from calliope.runtime.setbacks import SetbackError
from tests.helpers import nats, postgres
from tests.helpers.waiting import until
from tests.integration.backups.shop import buy

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("servers", [nats], indirect=True, ids=["nats"])
async def test_the_restored_note_of_a_finished_turn_does_not_count(servers):
    clock = ManualClock()
    async with servers.open() as journal:
        async with queued(journal, "mails", clock) as finished:
            await finished.come()
            await servers.back_up()
        await servers.go_back()
        async with queued(journal, "mails", clock) as first, queued(journal, "mails", clock) as second:
            assert [await first.place(), await second.place()] == [(0, 1), (1, 2)]


async def test_a_job_in_a_thread_delays_only_itself(servers, caplog):
    reports, ticks, may_end = [], [], threading.Event()

    def report(run):
        reports.append("began")
        may_end.wait(150)
        try:
            journal.store.tail.setbacks.check()
        except SetbackError:
            reports.append("may not write")

    async with servers.open() as journal:
        scheduler = Scheduler(journal, "jobs", {"report": in_thread(report), "tick": in_thread(ticks.append)})
        await scheduler.schedule("report", "report", Every(timedelta(seconds=1)))
        await servers.back_up()
        async with scheduler.running():
            try:
                await until(lambda: reports)
                await servers.go_back()
                await until(lambda: journal.store.tail.setbacks)
                await scheduler.schedule("tick", "tick", Every(timedelta(seconds=1)))
                await until(lambda: ticks and "job 'report' waits" in caplog.text)
                assert reports == ["began"]
            finally:
                may_end.set()
            await until(lambda: len(reports) >= 3)
    assert reports[:3] == ["began", "may not write", "began"]
    assert "was not saved" not in caplog.text


@pytest.mark.parametrize("servers", [postgres], indirect=True, ids=["postgres"])
async def test_the_error_after_a_copy_of_a_durable_server_has_a_remedy_that_works(servers):
    async with Journal.open(servers.main.url) as journal:
        await servers.back_up()
        await buy(journal, "lost")
        await servers.go_back()
        with pytest.raises(CorruptJournalError, match="restart this program"):
            await buy(journal, "tea")
    async with Journal.open(servers.main.url) as journal:
        await buy(journal, "tea")
        assert await journal.head() == 1
