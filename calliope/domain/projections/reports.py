"""`Reports`: a projection notes in the journal how far it has come, so that tools can show its lag.

The offset of a view is usually in another database, which tools do not know. A report is a snapshot, so it wakes no
reader and replaces the report before it. Nothing depends on it: if it cannot be written, the projection continues.
"""

import logging
from dataclasses import dataclass
from typing import Any

import anyio

from calliope.domain.projections.parts import ProjectionParts
from calliope.errors import JournalError

REPORT_PREFIX = "calliope:progress:"
"""The beginning of the id of a report. The name of the projection comes next."""

INTERVAL_SECONDS = 2.0
"""The least time between two reports of a running projection."""

WAIT_SECONDS_MAX = 1.0
"""How long a projection waits for the journal to take a report. A longer wait would delay a stop during an outage."""

_logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Report:
    """How far a projection has come, and which events it reads. Other events after the position are no lag.

    Attributes:
        position: the view includes the journal up to this position.
        prefix: the start of the ids of its streams.
        types: the stored names of its events.
        tags: the tags that its events have.
    """

    position: int
    prefix: str
    types: list[str]
    tags: list[str]


class Reports:
    """Writes the reports of one projection."""

    def __init__(self, parts: ProjectionParts[Any]) -> None:
        self._parts = parts
        self._reported = 0

    async def run(self) -> None:
        """Report progress until cancelled."""
        while True:
            await self._parts.view.progress.wait_for_change(self._reported)
            await self.write()
            await anyio.sleep(INTERVAL_SECONDS)

    async def write(self) -> None:
        """Report the position if it has changed."""
        parts, selection = self._parts, self._parts.selection
        position = parts.view.progress.seen
        if position in (0, self._reported):  # 0 also means that the offset is not known yet
            return
        report = Report(position, selection.prefix, sorted(selection.type_names), sorted(selection.tags))
        try:
            with anyio.move_on_after(WAIT_SECONDS_MAX):
                await parts.journal.snapshots.save_snapshot(REPORT_PREFIX + parts.name, report, sequence_number=1)
                self._reported = position
        except JournalError as error:  # the journal is read-only, full or away
            _logger.debug("%s cannot report its progress: %s", parts.log.title, error)
