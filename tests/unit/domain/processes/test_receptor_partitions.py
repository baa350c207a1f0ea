"""Receptors in partitions: each event becomes its command once, also when the number changes."""

import pytest

from calliope import Journal
from calliope.domain import ParkedEvents, PartitionsError, Receptor, Send
from calliope.domain.reacting.following import Checkpoint, save_checkpoint
from calliope.inspection.followers import followers_of
from tests.helpers.waiting import until
from tests.unit.domain.processes.billing import Bill
from tests.unit.domain.projections.of_numbers import Counted
from tests.unit.domain.projections.partitions import count, damage_the_second_of_eight

pytestmark = pytest.mark.anyio


def billing(journal, billed, partitions=4, failing=()):
    async def deliver(to, command, **_):
        if command == Bill(1) and "deliver" in failing:
            raise RuntimeError("out of paper")
        billed.append(int(to))

    def react(record):
        if record.data.n == 2 and "react" in failing:
            raise RuntimeError("out of ink")
        return Send(Bill(record.data.n), to=str(record.data.n))

    return Receptor(
        journal, "billing", react, events=Counted, commands=Bill, deliver=deliver, partitions=partitions, attempts=1
    )


@pytest.mark.slow
async def test_programs_share_the_partitions_and_take_over(memory_journal):
    journal, here, there, stored = memory_journal, [], [], []

    async def shares() -> tuple[int, int]:
        start = len(stored)
        stored.extend(range(start, start + 4))
        await count(journal, stored[start:])
        await until(lambda: len(here + there) >= len(stored))
        return sum(number >= start for number in here), sum(number >= start for number in there)

    async def is_even() -> bool:
        return await shares() == (2, 2)

    async with billing(journal, here).running():
        assert await shares() == (4, 0)
        async with billing(journal, there).running():
            await until(is_even)
        assert await shares() == (4, 0)
    assert sorted(here + there) == stored
    assert [(each.name, each.partitions) for each in await followers_of(journal)] == [("billing", 4)]


@pytest.mark.slow
@pytest.mark.parametrize(("before", "after"), [(1, 4), (4, 1), (4, 3)])
async def test_another_number_is_refused_until_repartition(memory_journal, before, after):
    journal, billed, failing = memory_journal, [], ["react", "deliver"]
    await count(journal, range(8))
    async with billing(journal, billed, before, failing).running():
        await until(lambda: len(billed) == 6)
    await count(journal, range(8, 12))
    with pytest.raises(PartitionsError, match=f"has run with partitions={before}, not {after}"):
        await billing(journal, billed, after).run()
    await billing(journal, billed, after).repartition()
    with pytest.raises(PartitionsError):
        await billing(journal, billed, before).run()
    async with billing(journal, billed, after).running():
        await until(lambda: len(billed) >= 10)
        for parked in await ParkedEvents(journal).all():
            await ParkedEvents(journal).retry(parked)
        await until(lambda: len(billed) >= 12)
    assert sorted(billed) == list(range(12))


async def test_repartition_first_finishes_the_partitions_that_are_behind(memory_journal):
    journal, billed = memory_journal, []
    await billing(journal, billed).repartition()
    first = await count(journal, range(12)) - 11
    checkpoint = Checkpoint(first + 7, [str(first + 4)])  # 0 is done, 4 is open
    await save_checkpoint(journal, "calliope:receptor:billing#1of4", checkpoint)
    await billing(journal, billed, 2).repartition()
    assert sorted(billed) == [1, 2, 3, 4, 5, 6, 7]
    async with billing(journal, billed, 2).running():
        await until(lambda: len(billed) >= 11)
    assert sorted(billed) == list(range(1, 12))


@pytest.mark.slow
@pytest.mark.parametrize("first_is_ahead", [False, True])
async def test_any_partition_that_meets_a_damaged_event_parks_it(folder_in_memory, first_is_ahead):
    damaged, last = await damage_the_second_of_eight(folder_in_memory / "journal.db")
    async with Journal.open(folder_in_memory / "journal.db") as journal:
        billed, expected = [], [2, 3, 5, 6, 7] if first_is_ahead else [0, 2, 3, 4, 5, 6, 7]
        await billing(journal, billed).repartition()
        if first_is_ahead:  # it has passed the event before the damage
            await save_checkpoint(journal, "calliope:receptor:billing#1of4", Checkpoint(last, []))
        async with billing(journal, billed).running():
            await until(lambda: len(billed) >= len(expected))
        assert sorted(billed) == expected
        assert [each.position for each in await ParkedEvents(journal).all()] == [damaged]
