"""`OpenWorkflows`: which workflows of a journal have not ended, and which of them are parked.

It starts at the workers' checkpoint, and each update reads only the changes since the one before. So its cost does not
grow with the workflows that have ended.

Invariant: an update that is cancelled loses nothing, and the next one continues it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import get_args

import anyio

from calliope.domain.reacting.following import Checkpoint, load_checkpoint
from calliope.domain.workflows.core.board import Board
from calliope.domain.workflows.core.history import Summary
from calliope.domain.workflows.events import Change, Ended, Started, WorkflowParked
from calliope.domain.workflows.storage.reading import prefix_of, read_summary
from calliope.events.recorded_event import RecordedEvent
from calliope.inspection.followers import names_with_streams
from calliope.journal import Journal
from calliope.runtime.submitting import results_of

_READS_AT_ONCE = 64


@dataclass
class OpenIds:
    """The workflows of one name.

    Attributes:
        position: the changes up to here are applied.
        open: the ids of those that have not ended, including the parked ones.
        parked: the ids of the parked ones.
        unclear: the ids of those whose streams must be read to tell.
        board: the summaries of the open ones, as far as `OpenWorkflows.summaries` or their changes have shown them.
    """

    position: int
    open: set[str]
    parked: set[str] = field(default_factory=set)
    unclear: set[str] = field(default_factory=set)
    board: Board = field(default_factory=lambda: Board("", lambda _: True))

    def note(self, workflow_id: str, record: RecordedEvent[Change]) -> None:
        """Apply the next change."""
        if record.is_concurrent or isinstance(record.data, WorkflowParked) or workflow_id in self.parked:
            self.unclear.add(workflow_id)
        elif isinstance(record.data, Started):
            self.open.add(workflow_id)
        elif isinstance(record.data, Ended):
            self.open.discard(workflow_id)
        self.board.note(workflow_id, record.data, record.sequence_number, is_replicated=record.is_replicated)
        self.position = record.position


class OpenWorkflows:
    """Follows the workflows of a journal, without their code."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._lock = anyio.Lock()
        self._by_name: dict[str, OpenIds] = {}

    async def current(self) -> dict[str, OpenIds]:
        """Catch up with the journal, and return the workflows of each name."""
        async with self._lock:
            names = await names_with_streams(self._journal, "workflow")
            return {name: await self._updated(name) for name in names}

    async def summaries(self, name: str, seconds: float = inf) -> tuple[Mapping[str, Summary], int]:
        """Return the summaries of the open workflows of a name after `current`, and how many of them are missing.

        Each workflow from before the checkpoint costs one read. These end after `seconds`, and the next call goes on.
        """
        async with self._lock:
            ids = self._by_name[name]
            known = ids.board.open
            # An outcome ends an error, but is no change that the board hears of.
            unread = [each for each, summary in known.items() if summary.owner and summary.error]
            unread += ids.open - known.keys()

            async def read(workflow_id: str) -> None:
                ids.board.put(workflow_id, await read_summary(self._journal, prefix_of(name) + workflow_id))

            ends_at, done = anyio.current_time() + seconds, 0
            while done < len(unread) and (not done or anyio.current_time() < ends_at):
                await results_of([read(each) for each in unread[done : done + _READS_AT_ONCE]])
                done += _READS_AT_ONCE
            return known, max(len(unread) - done, 0)

    async def _updated(self, name: str) -> OpenIds:
        journal, prefix = self._journal, prefix_of(name)
        records = partial(journal.records, prefix=prefix, event_type=Change, skip_removed=True)
        if (ids := self._by_name.get(name)) is None:
            place = await load_checkpoint(journal, prefix.removesuffix(":")) or Checkpoint(0, [])
            ids = OpenIds(place.position, set(place.open_ids))
            async for record in records(until=place.position, types=WorkflowParked):
                ids.unclear |= {record.stream_id.removeprefix(prefix)} & ids.open
            self._by_name[name] = ids
        if ids.position < (head := await journal.head()):
            async for record in records(ids.position, until=head, types=get_args(Change)):
                ids.note(record.stream_id.removeprefix(prefix), record)
            ids.position = head
        for workflow_id in list(ids.unclear):
            summary = await read_summary(journal, prefix + workflow_id)
            ids.board.put(workflow_id, summary)
            for each in (ids.open, ids.parked, ids.unclear):
                each.discard(workflow_id)
            if summary is not None and summary.end is None:
                ids.open.add(workflow_id)
                if summary.parked is not None:
                    ids.parked.add(workflow_id)
        return ids
