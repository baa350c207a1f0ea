"""A partition passes the events of other partitions without saving an offset for each."""

import asyncio
import time
from dataclasses import dataclass

import pytest

from calliope.domain import AtLeastOnce, JournalOffsets, Projection
from calliope.domain.projections.feed import PASSING_SECONDS
from tests.unit.domain.fleet import with_fleet


@dataclass
class Ordered:
    number: int


class CountedOffsets(JournalOffsets):
    def __init__(self, journal, saves):
        super().__init__(journal)
        self.saves = saves

    async def save_offset(self, name, position):
        self.saves.append(name)
        await super().save_offset(name, position)


def mailer(journal, sent, saves):
    mails = Projection("mails", journal, AtLeastOnce(sent, CountedOffsets(journal, saves)), partitions=4)
    mails.on(Ordered)(lambda record, view: view.append(record.data.number))
    return mails


async def order(journal, number):
    return (await journal.event_stream(f"order-{number}", Ordered).persist(Ordered(number))).position


@pytest.mark.slow
@with_fleet
async def test_a_mail_saves_one_offset_and_nothing_waits_for_the_others(fleet):
    sent, saves, workers = [], [], []

    async def work(journal):
        workers.append(mailer(journal, sent, saves))
        await workers[-1].run()

    fleet.start(work, 1, 2)
    await asyncio.sleep(5)
    saves.clear()
    async with fleet.journal() as journal:
        began = time.time()
        for number in range(10):
            position = await order(journal, number)
            await workers[number % 2].wait_for(position)
            assert sent == list(range(number + 1))
        status = await workers[0].status()
        assert time.time() - began < PASSING_SECONDS / 2
        assert (len(saves), status.lag, status.position) == (10, 0, position)

        await asyncio.sleep(PASSING_SECONDS + 1)
        offsets = JournalOffsets(journal)
        assert [await offsets.load_offset(f"mails#{number}of4") for number in range(1, 5)] == [position] * 4


@pytest.mark.parametrize("end", ["stop", "cancel"])
@with_fleet
async def test_the_events_can_be_deleted_when_the_run_has_ended(fleet, end):
    sent = []
    async with fleet.journal() as journal:
        for number in (1, 2):
            mails = mailer(journal, sent, [])
            run = asyncio.create_task(mails.run())
            await asyncio.sleep(2)
            await order(journal, number)  # a stream keeps its last event
            await mails.wait_for(await order(journal, number))
            await asyncio.sleep(1)
            await mails.stop() if end == "stop" else run.cancel()
            await asyncio.wait([run])
            assert (await journal.delete_events(prefix="order-")).events

    assert sent == [1, 1, 2, 2]


@with_fleet
async def test_most_offsets_take_one_commit_and_few_are_kept(fleet):
    async with fleet.journal() as journal:
        offsets, before = JournalOffsets(journal), fleet.commits
        for position in range(1, 101):
            await offsets.save_offset("mails", position)

        assert fleet.commits - before < 110
        assert 2 <= len(await journal.snapshots.list_snapshots("calliope:projection:mails")) <= 33
