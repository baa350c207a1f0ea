"""Write a journal with the bases of a subclass, a note of compared tags, and a description of deleted events.

python -m tests.data.stored.write_decisions PATH
"""

import asyncio
import sys
from dataclasses import dataclass

from calliope import Journal, Query, event


@event("sample.booked", tags="seat:{seat}")
@dataclass
class Booked:
    seat: int


async def write(path: str) -> None:
    @dataclass
    class BookedAtTheDoor(Booked):
        pass

    async with Journal.open(path) as journal:
        old, hall = journal.event_stream("old", Booked), journal.event_stream("hall", Booked)
        await old.persist(Booked(1))
        await old.persist(BookedAtTheDoor(1))
        await old.persist(Booked(2))
        await journal.delete_events(stream_id="old")
        await hall.persist([Booked(3)] * 1_000)
        await hall.persist([BookedAtTheDoor(7), Booked(7)], metadata={"by": "ada"}, event_id="call-1")
        await journal.read(Query(tags="seat:7", types=Booked))


if __name__ == "__main__":
    asyncio.run(write(sys.argv[1]))
