"""A second process that uses a journal while the first one has it open.

python -m tests.integration.journals.second_process contend PATH EVENTS    append with expected versions, retrying
python -m tests.integration.journals.second_process ping PATH EVENTS       append the time, every few milliseconds
"""

import asyncio
import sys
import time
from dataclasses import dataclass

from calliope import ExpectedVersionError, Journal
from tests.integration.journals.journal_workload import Step

CONTENDED = "contended"
PINGS = "pings"
PING_SECONDS = 0.015


@dataclass(frozen=True)
class Ping:
    """The time at which it was sent, in nanoseconds of the clock that all processes share."""

    sent_nanoseconds: int


async def contend(journal: Journal, run: int, events: int) -> int:
    """Append a number of events, each with the version that is known; return the number of conflicts.

    At first no version is known, so every process except the first one has at least one conflict.
    """
    known = conflicts = 0
    for request in range(events):
        known, met = await _append_behind(known, journal, run, request)
        conflicts += met
    return conflicts


async def contend_until(ended: asyncio.Event, journal: Journal, run: int, pause_seconds: float) -> tuple[int, int]:
    """Append events like `contend` until that has ended; return the numbers of events and conflicts."""
    events = known = conflicts = 0
    while not ended.is_set():
        known, met = await _append_behind(known, journal, run, events)
        events, conflicts = events + 1, conflicts + met
        await asyncio.sleep(pause_seconds)
    return events, conflicts


async def _append_behind(known: int, journal: Journal, run: int, request: int) -> tuple[int, int]:
    """Append an event; return the new version and the number of conflicts."""
    stream, conflicts = journal.event_stream(CONTENDED, Step), 0
    while True:
        try:
            reply = await stream.persist(Step(run, 0, request, 0, 1), expected_version=known)
        except ExpectedVersionError:
            conflicts += 1
            known = await stream.version()
        else:
            return reply.sequence_number, conflicts


async def ping(journal: Journal, events: int) -> None:
    """Append the time a number of times."""
    stream = journal.event_stream(PINGS, Ping)
    for _ in range(events):
        await stream.persist(Ping(time.monotonic_ns()))
        await asyncio.sleep(PING_SECONDS)


async def main(action: str, path: str, events: int) -> None:
    async with Journal.open(path) as journal:
        if action == "contend":
            print(await contend(journal, 2, events))
        else:
            await ping(journal, events)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3])))
