"""`activity_of`: how many events a journal has received lately. It reads only the newest ones, whatever its size."""

from collections import Counter
from dataclasses import dataclass
from datetime import datetime

import anyio

from calliope.domain.workflows.storage.reading import ALL_PREFIX
from calliope.journal import Journal
from calliope.limits import RESERVED
from calliope.runtime.instants import datetime_of
from calliope.stores.record import Selection
from calliope.streams.backwards import page_backwards

PERIOD_SECONDS = 3_600

EVENTS_MAX = 5_000
"""How many events are counted. A busier journal gets a shorter period. Positions have gaps, so they cannot be used."""

READ_SECONDS = 0.25
"""After how long the counting ends, because events can be large."""

STEPS = 60
TYPES = 5

_PAGE_RECORDS = 250
_OF_WORKFLOWS = "calliope.workflow."


@dataclass(frozen=True)
class Activity:
    """The newest events of a journal, by their timestamps.

    Attributes:
        seconds: the length of the period, which ends now.
        counts: the number of events in each of `STEPS` equal parts of the period, the oldest first.
        is_complete: False: the period was shortened, and may have more events at its very start.
        types: the most frequent types of the period, each with its number of events.
        newest: the time of the last event, or None if the counting has met none.
    """

    seconds: float
    counts: list[int]
    is_complete: bool
    types: list[tuple[str, int]]
    newest: datetime | None


async def activity_of(journal: Journal, *, hides_own: bool = False) -> Activity:
    """Count the events of the last hour, or of the shorter period that has the newest `EVENTS_MAX` events.

    `hides_own` leaves out the streams that Calliope writes for itself, except those of workflows: a program may store
    nothing else.

    Raises:
        CorruptRecordError: one of these events is damaged.
    """
    end, now = await journal.head(), journal.now()
    start, ends_at = now - PERIOD_SECONDS * 1_000_000, anyio.current_time() + READ_SECONDS
    found: list[tuple[int, str]] = []
    is_complete = True
    reached: int | None = None  # the time of the last event that was read, even if it is hidden
    while end and (reached is None or reached >= start):
        if reached is not None and (len(found) >= EVENTS_MAX or anyio.current_time() > ends_at):
            start, is_complete = min(reached, now - 1_000), False
            break
        records, end = await page_backwards(journal.store, Selection(), until=end, limit=_PAGE_RECORDS)
        for record in records:
            reached = record.timestamp
            if not (hides_own and record.stream_id.startswith(RESERVED)) or record.stream_id.startswith(ALL_PREFIX):
                found.append((record.timestamp, record.type.name))
    counts, types = [0] * STEPS, Counter[str]()
    for timestamp, name in found:
        if timestamp >= start:  # the clock of a writer may be ahead: its events count as the newest
            counts[min((timestamp - start) * STEPS // (now - start), STEPS - 1)] += 1
            types[name] += 1
    if hides_own:  # the types of workflows say little, and would crowd out the application's
        types = Counter({name: count for name, count in types.items() if not name.startswith(_OF_WORKFLOWS)}) or types
    newest = datetime_of(found[0][0]) if found else None
    return Activity((now - start) / 1e6, counts, is_complete, types.most_common(TYPES), newest)
