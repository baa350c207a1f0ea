"""A hub learns from the journal alone when a process is due."""

from datetime import UTC, datetime
from math import inf

import pytest

from calliope import Journal
from calliope.domain.processes import events
from calliope.domain.processes.open_work import next_process
from calliope.domain.reacting.carried import Carried
from calliope.domain.reacting.foreign_events import own_stream

CARRIED = Carried("ping", 1, b"")


def deadline(deadline_id, name, second):
    return events.DeadlineSet(deadline_id, name, datetime.fromtimestamp(second, UTC), CARRIED)


STORY = [
    (deadline("a", "pay", 10), 10),
    (deadline("b", "pay", 30), 30),
    (deadline("c", "remind", 20), 20),
    (events.DeadlineReached("c", datetime.fromtimestamp(20, UTC)), 20),
    (events.EventReceived("cause", 1, CARRIED, "c"), 30),
    (events.CommandDecided("first", "order", CARRIED), 0),
    (events.CommandDecided("second", "order", CARRIED), 0),
    (events.CommandParked("first", "it failed"), 30),
    (events.CommandRetried("first"), 0),
    (events.CommandDelivered("first"), 0),
    (events.CommandParked("first", "a slower manager failed"), 0),
    (events.CommandSkipped("second"), 30),
    (events.ProcessCompleted(), inf),
]


@pytest.mark.slow
@pytest.mark.anyio
async def test_each_record_moves_the_time():
    async with Journal.open("memory://") as journal:
        stream = own_stream(journal, "calliope:process:billing:1", events.ProcessEvent)
        for event, due in STORY:
            await stream.persist(event)
            assert await next_process(journal) == due, event
