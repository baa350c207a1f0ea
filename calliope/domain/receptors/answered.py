"""`AnsweredCommands`: the answered commands of events that have further commands to deliver.

A checkpoint names only whole events. A run may end between two commands of one event, and the next run would deliver
the first of them again. So a run saves their ids when it ends, as a snapshot next to the checkpoint. It is only a
cache: without it the commands are delivered again, under the same ids.
"""

import logging
from collections.abc import Collection, Sequence
from contextlib import suppress

from calliope.domain.reacting.own_streams import reserved_name
from calliope.domain.receptors.commands import ReceptorCommand
from calliope.errors import CalliopeError
from calliope.journal import Journal
from calliope.runtime.setbacks import SetbackError

_logger = logging.getLogger(__name__)


class AnsweredCommands:
    """Remembers, for one run of a receptor, which commands of open events need no further delivery.

    Args:
        journal: the journal of the receptor.
        name: the receptor.
    """

    def __init__(self, journal: Journal, name: str) -> None:
        self._snapshots = journal.snapshots
        self._snapshot_id = reserved_name("answered", name)
        self._by_position: dict[int, list[str]] = {}
        self._loaded: set[str] = set()
        self._left_open: set[int] | None = None  # the events that still need the saved ids; None if none are saved

    async def load(self, left_open: Collection[int] = ()) -> set[str]:
        """Read and return what the last run has saved. `left_open` has the positions of its open events."""
        snapshot = await self._snapshots.load_snapshot(self._snapshot_id, list[str])
        self._loaded = set(() if snapshot is None else snapshot.state)
        self._left_open = set(left_open) if self._loaded else None
        return self._loaded

    def include(self, command_ids: Collection[str]) -> None:
        """Count further commands as answered by an earlier run."""
        self._loaded.update(command_ids)

    def without_answered(self, commands: Sequence[ReceptorCommand]) -> list[ReceptorCommand]:
        """Return those commands of an event that no earlier run has delivered, and remember the others."""
        left = [command for command in commands if command.command_id not in self._loaded]
        for command in commands if left else ():
            if command.command_id in self._loaded:
                self.note(command)
        return left

    def note(self, command: ReceptorCommand) -> None:
        """Remember that a command was answered."""
        self._by_position.setdefault(command.cause.position, []).append(command.command_id)

    def forget(self, position: int) -> None:
        """Forget the commands of an event, because all of them were answered."""
        self._by_position.pop(position, None)
        if self._left_open:
            self._left_open.discard(position)

    async def delete_if_outdated(self) -> None:
        """Delete the saved ids once their events are finished. Otherwise each later run would report them again."""
        if self._left_open == set():
            self._left_open = None
            with suppress(CalliopeError):  # they do no harm
                await self._snapshots.delete_snapshots(self._snapshot_id)

    async def save(self) -> None:
        """Save the commands for the next run, if there are any and the journal allows it."""
        command_ids = [command_id for of_event in self._by_position.values() for command_id in of_event]
        try:
            if command_ids:
                await self._snapshots.save_snapshot(self._snapshot_id, command_ids, sequence_number=1)
        except SetbackError:
            pass  # the store has logged the setback
        except CalliopeError as error:
            _logger.warning("%s was not saved, so some commands will be delivered again: %s", self._snapshot_id, error)
