"""`FailingCommands`: follows a parked command of a process through its retries.

The log of a process manager closes a parked command as soon as its retry begins, and parks it at a new position if that
fails. So only the stream of the process shows that the command is still undelivered, and that it is the same command.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import anyio

from calliope.domain.processes.events import CommandParked, CommandRetried, ProcessEvent
from calliope.domain.processes.parts import PROCESS
from calliope.domain.reacting.follower_log import FollowerLog
from calliope.domain.reacting.foreign_events import own_stream
from calliope.domain.reacting.parked import Parked
from calliope.errors import CorruptRecordError, UnreadableEventError
from calliope.events.recorded_event import RecordedEvent
from calliope.journal import Journal


class Failure(NamedTuple):
    """A parked event or command.

    Attributes:
        parked: its last failure. The number of attempts is 0 if it is unknown.
        first_position: where it was parked first. This identifies it through all retries.
        is_under_way: whether a worker has begun its retry, so that it can be neither retried nor skipped now.
    """

    parked: Parked
    first_position: int
    is_under_way: bool = False


class _Command(NamedTuple):
    last: RecordedEvent[CommandParked]
    first_position: int


class FailingCommands:
    """The commands of a journal's processes that were parked, and have no answer yet."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._lock = anyio.Lock()
        self._commands: dict[str, _Command] = {}  # by stream, because a process delivers one command at a time
        self._through = self._setbacks = 0

    async def added_to(self, parked: Sequence[Parked]) -> list[Failure]:
        """Return what `ParkedEvents.all` has just listed, and the commands being retried, in a stable order."""
        async with self._lock:
            await self._read_on()
            failures, unlisted = [], dict(self._commands)
            for each in parked:
                command = self._commands.get(each.stream_id)
                if command is not None and each.event_type == command.last.type:
                    unlisted.pop(each.stream_id, None)
                    failures.append(Failure(each, min(command.first_position, each.position)))
                else:
                    failures.append(Failure(each, each.first_position or each.position))
            logs: dict[str, FollowerLog] = {}
            failures += [failure for each in unlisted.values() if (failure := await self._failure_of(each, logs))]
        return sorted(failures, key=lambda each: each.first_position)

    async def _read_on(self) -> None:
        journal = self._journal
        if (setbacks := len(journal.store.tail.setbacks)) != self._setbacks:
            self._commands, self._through, self._setbacks = {}, 0, setbacks
        head = await journal.head()
        async for record in journal.records(
            self._through, until=head, types=CommandParked, event_type=CommandParked, skip_removed=True
        ):
            first_position, earlier = record.position, self._commands.get(record.stream_id)
            if earlier is not None and earlier.last.data.command_id == record.data.command_id:
                first_position = earlier.first_position
            self._commands[record.stream_id] = _Command(record, first_position)
        self._through = head

    async def _failure_of(self, command: _Command, logs: dict[str, FollowerLog]) -> Failure | None:
        """Return how a command stands that was not listed as parked. Forget it if it is answered or skipped."""
        last, follower = command.last, f"process:{command.last.metadata.get(PROCESS)}"
        stream = own_stream(self._journal, last.stream_id, ProcessEvent)
        try:
            later = await stream.query(after=last.sequence_number, skip_removed=True).run_collect()
        except CorruptRecordError, UnreadableEventError:  # then only the log tells how the command stands
            later = []
        steps = [each for each in later if getattr(each, "command_id", None) == last.data.command_id]
        parked = Parked(last.position, last.type, last.stream_id, last.data.error, 0, follower)
        if steps and isinstance(steps[-1], CommandRetried):
            return Failure(replace(parked, is_retried=True), command.first_position, is_under_way=True)
        if steps and isinstance(steps[-1], CommandParked):  # it has failed again, after `_read_on`
            return Failure(parked, command.first_position)
        if not steps:  # it was parked after the list was made, or no worker has applied the decision about it
            if follower not in logs:
                logs[follower] = FollowerLog.of(self._journal, follower)
                await logs[follower].load()
            log = logs[follower]
            if last.position in log.parked or last.position not in log.known:
                return Failure(log.parked.get(last.position, parked), command.first_position)
        del self._commands[last.stream_id]
        return None
