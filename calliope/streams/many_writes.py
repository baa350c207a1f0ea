"""Write to many streams at once: each write is stored as a whole or not at all, whatever becomes of the others.

A thousand calls of `persist` need a task each, and several objects for each task. Here a write needs only its request,
so that Python's garbage collector has little to do.
"""

from collections.abc import Sequence
from typing import NamedTuple

from calliope.events.recorded_event import PersistReply
from calliope.runtime.submitting import outcomes_of
from calliope.streams.write_path import Part, WritePath


class PreparedWrite[E](NamedTuple):
    """Events for one stream that are checked and encoded. `EventStream.prepared` returns it.

    Attributes:
        path: that of the stream's journal.
        part: the events.
    """

    path: WritePath
    part: Part[E]


async def persisted_together[E](writes: Sequence[PreparedWrite[E]]) -> list[PersistReply[E] | Exception]:
    """Write to several streams; return for each write the reply of `persist`, or the error that it would raise.

    Cancellation stops the wait, not the writes: persist them again with the same event ids.
    """
    outcomes = await outcomes_of([write.path.store((write.part,)) for write in writes])
    return [
        outcome if isinstance(outcome, Exception) else PersistReply(outcome[0], write.part.record_of)
        for write, outcome in zip(writes, outcomes, strict=True)
    ]
