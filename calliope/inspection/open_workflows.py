"""`OpenWorkflows`: which workflows of a journal have not ended, and which of them are parked.

It starts at the workers' checkpoint, and each update reads only the changes since the one before. So its cost does not
grow with the workflows that have ended.

Invariant: an update that is cancelled loses nothing, and the next one continues it.
"""

from dataclasses import dataclass, field
from functools import partial
from typing import get_args

import anyio

from calliope.domain.reacting.following import Checkpoint, load_checkpoint
from calliope.domain.workflows.events import Change, Ended, Started, WorkflowParked
from calliope.domain.workflows.storage.reading import prefix_of, read_summary
from calliope.events.recorded_event import RecordedEvent
from calliope.inspection.followers import names_with_streams
from calliope.journal import Journal


@dataclass
class OpenIds:
    """The workflows of one name.

    Attributes:
        position: the changes up to here are applied.
        open: the ids of those that have not ended, including the parked ones.
        parked: the ids of the parked ones.
        unclear: the ids of those whose streams must be read to tell.
    """

    position: int
    open: set[str]
    parked: set[str] = field(default_factory=set)
    unclear: set[str] = field(default_factory=set)

    def note(self, workflow_id: str, record: RecordedEvent[Change]) -> None:
        """Apply the next change."""
        if record.is_concurrent or isinstance(record.data, WorkflowParked) or workflow_id in self.parked:
            self.unclear.add(workflow_id)
        elif isinstance(record.data, Started):
            self.open.add(workflow_id)
        elif isinstance(record.data, Ended):
            self.open.discard(workflow_id)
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
            for each in (ids.open, ids.parked, ids.unclear):
                each.discard(workflow_id)
            if summary is not None and summary.end is None:
                ids.open.add(workflow_id)
                if summary.parked is not None:
                    ids.parked.add(workflow_id)
        return ids
