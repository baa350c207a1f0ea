"""`ProcessList`: the processes of a journal by state, finished ones included.

No store has an index of these states. So the list reads the events of all processes once, in parts that a web page can
wait for, and afterwards only the new ones.
"""

import heapq
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any, get_args

import anyio

from calliope.domain.processes.events import CommandDecided, DeadlineSet, EventReceived, ProcessEvent
from calliope.domain.processes.open_work import OpenWork
from calliope.domain.processes.parts import PROCESS
from calliope.domain.reacting.own_streams import reserved_name
from calliope.events.codec import EventCodec
from calliope.events.recorded_event import RecordedEvent
from calliope.journal import Journal
from calliope.retention.ledger import LEDGER_ID
from calliope.retention.stream_ends import version_of
from calliope.streams.decoding import recorded_event_decoder
from calliope.streams.selecting import selection_of

STATES = ("parked", "sending", "waiting", "finished")

FINISHED_MAX = 10_000
"""How many finished processes are listed. Older ones are only counted."""

READ_SECONDS = 0.25
"""An update pauses after the page during which this time ends."""

_PAGE_RECORDS = 500

_REACTIONS = (EventReceived, CommandDecided, DeadlineSet)


@dataclass(slots=True)
class ListedProcess:
    """A process, as far as its events show it without its functions.

    Attributes:
        manager: the name of its process manager.
        stream_id: its stream.
        work: its open commands and deadlines.
        position: the position of its last step.
        changed: the time of that step.
        received: the type of the last event that it received.
    """

    manager: str
    stream_id: str
    work: OpenWork
    position: int
    changed: datetime
    received: str = ""

    @property
    def process_id(self) -> str:
        """The id that `correlate` returned. `own_streams.py` describes the two forms of the stream id."""
        prefix = f"{reserved_name('process', self.manager)}:"
        return self.stream_id.removeprefix(prefix if self.stream_id.startswith(prefix) else f"{self.manager}-")

    @property
    def state(self) -> str:
        """One of `STATES`. A completed process is finished only when its commands are answered."""
        if self.work.undelivered:
            return "sending" if self.work.parked is None else "parked"
        return "finished" if self.work.completed else "waiting"


class ProcessList:
    """The processes of one journal, as of the last `update`.

    Attributes:
        counts: for each process manager, the number of its processes in each state.
        through: the position up to which the journal was read.
    """

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._lock = anyio.Lock()
        self._losses = (0, 0)
        self._clear()

    def _clear(self) -> None:
        self.counts = defaultdict[str, Counter[str]](Counter)
        self.through = 0
        # Both are in the order of the last steps.
        self._unfinished: dict[str, ListedProcess] = {}
        self._finished = OrderedDict[str, ListedProcess]()

    @property
    def has_removals(self) -> bool:
        """Whether events were ever archived or deleted, so that processes may be missing."""
        return bool(self._losses[0])

    async def update(self) -> bool:
        """Read on for about `READ_SECONDS`; return whether the list has reached the end of the journal.

        Raises:
            CorruptRecordError, UnreadableEventError: an event of a process is damaged.
        """
        journal, selection = self._journal, selection_of((), get_args(ProcessEvent), "", skip_removed=True)
        decode = recorded_event_decoder(EventCodec[Any](ProcessEvent), journal.id).decode
        async with self._lock:
            losses = await version_of(journal.store, LEDGER_ID), len(journal.store.tail.setbacks)
            if losses != self._losses:
                self._losses = losses
                self._clear()
            ends_at = anyio.current_time() + READ_SECONDS
            while True:
                page = await journal.reader.read_all(selection, after=self.through, limit=_PAGE_RECORDS)
                for record in [decode(each) for each in page.records]:  # an error must not leave half of a page
                    self._note(record)
                self.through = max(self.through, page.through)
                if page.complete or anyio.current_time() >= ends_at:
                    return page.complete

    def newest(self) -> Iterator[ListedProcess]:
        """Iterate over the processes, the one with the newest step first. An update invalidates the iterator."""
        parts = reversed(self._unfinished.values()), reversed(self._finished.values())
        return heapq.merge(*parts, key=lambda each: -each.position)

    def _note(self, record: RecordedEvent[Any]) -> None:
        manager, stream_id = record.metadata.get(PROCESS), record.stream_id
        received = record.data.event.type if isinstance(record.data, EventReceived) else ""
        if process := self._unfinished.pop(stream_id, None) or self._finished.pop(stream_id, None):
            self.counts[process.manager][process.state] -= 1
        elif len(self._finished) == FINISHED_MAX and not isinstance(record.data, _REACTIONS):
            return  # a late step, such as a reached deadline, of a finished process that is only counted
        elif isinstance(manager, str):
            process = ListedProcess(manager, stream_id, OpenWork(), record.position, record.timestamp)
        else:
            return
        process.work.note(record)
        process.position, process.changed = record.position, record.timestamp
        process.received = received or process.received
        self.counts[process.manager][process.state] += 1
        (self._finished if process.state == "finished" else self._unfinished)[stream_id] = process
        if len(self._finished) > FINISHED_MAX:
            self._finished.popitem(last=False)
