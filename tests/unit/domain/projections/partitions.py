"""Projections of numbers in partitions, whose workers notice each other quickly."""

from calliope import Journal
from calliope.domain import AtLeastOnce, JournalOffsets, Projection
from calliope.domain.reacting.partitions import Partition
from tests.unit.calliope.sqlite.damaged_journals import execute
from tests.unit.domain.projections.of_numbers import Counted

STREAMS = [
    next(f"s-{number}" for number in range(99) if Partition("", index, 4).has(f"s-{number}")) for index in range(4)
]
"""One stream of each of four partitions."""


def mails(journal, sent, partitions=4, handler=lambda record, sent: sent.append(record.data.n), **settings):
    target = AtLeastOnce(sent, JournalOffsets(journal))
    projection = Projection("mails", journal, target, partitions=partitions, attempts=1, **settings)
    projection.on(Counted)(handler)
    return projection


async def count(journal, numbers) -> int:
    """Store each number in the partition that it has modulo 4; return the last position."""
    for number in numbers:
        reply = await journal.event_stream(STREAMS[number % 4], Counted).persist(Counted(number))
    return reply.position


async def damage_the_second_of_eight(path) -> tuple[int, int]:
    """Write a journal with the numbers 0 to 7; return the positions of the damaged 1 and of the 7."""
    async with Journal.open(path) as journal:
        last = await count(journal, range(8))
    execute(path, f"UPDATE event SET payload = x'80' WHERE position = {last - 6}")
    return last - 6, last
