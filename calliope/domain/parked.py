"""`ParkedEvents`: every event that followers of a journal could not handle, and every parked workflow.

    parked = ParkedEvents(journal)
    for each in await parked.all():
        print(each.follower, each.position, each.error)     # process:payment 17 KeyError: 'currency'
        await parked.retry(each)

This needs neither the handlers nor a running follower. Each decision is written to the journal. A running follower, in
any process, applies it immediately; others apply it when they start.
"""

from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

from calliope.domain.processes.events import CommandParked, ProcessEvent
from calliope.domain.processes.parts import PROCESS
from calliope.domain.reacting.follower_log import HELD, FollowerLog
from calliope.domain.reacting.foreign_events import own_stream
from calliope.domain.reacting.parked import Parked
from calliope.domain.reacting.partitions import Divisions
from calliope.domain.receptors.events import ReceptorEvent, ReceptorParked
from calliope.domain.workflows.operating import decide_parked, parked_workflows
from calliope.events.recorded_event import RecordedEvent
from calliope.journal import Journal
from calliope.stores.tail import Tail


class ParkedEvents:
    """The dead letter queue: lists, retries and skips parked events, commands and workflows.

    Args:
        journal: the journal. It must be open whenever this is used.
    """

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._logs: dict[str, FollowerLog] = {}  # kept, so that each decision reads only what is new in its log
        self._tail: Tail | None = None  # identifies the opening of the journal during which they were read

    async def all(self) -> list[Parked]:
        """Return everything that is parked, in the order of positions."""
        found: dict[tuple[str, int], Parked] = {}  # a damaged event parks all partitions, and is listed once
        known: set[int] = set()
        divisions = await Divisions.of(self._journal)
        for log in await FollowerLog.all(self._journal):
            known |= log.known
            if log.follower in _logs_of(follower := _whole_of(log.follower, divisions), divisions):
                found |= {(follower, at): replace(each, follower=follower) for at, each in log.parked.items()}
        parked = list(found.values())
        parked += [former async for former in self._former_commands(known)]
        parked += [each async for each in parked_workflows(self._journal)]
        return sorted(parked, key=lambda each: (each.position, each.follower))

    async def retry(self, parked: Parked) -> None:
        """Let the follower handle an event or deliver a command again, or let a workflow go on.

        Raises:
            ValueError: it is no longer parked.
        """
        if parked.follower.startswith("workflow:"):
            return await decide_parked(self._journal, parked, "retry")
        for log in await self._logs_with(parked):
            await log.retry(parked.position)
        return None

    async def skip(self, parked: Parked) -> None:
        """Skip an event or a command forever: no worker tries it again. A workflow ends as failed.

        If a worker is in an attempt, this waits a few seconds for the outcome. If that worker was killed on another
        machine, it waits for 15 seconds.

        Raises:
            ValueError: it is no longer parked, or an attempt goes on; nothing was skipped.
        """
        if parked.follower.startswith("workflow:"):
            return await decide_parked(self._journal, parked, "skip")
        for log in await self._logs_with(parked):
            await log.skip(parked.position)
        return None

    async def _logs_with(self, parked: Parked) -> list[FollowerLog]:
        """Return the logs in which an event is parked; otherwise one that refuses the decision."""
        followers = _logs_of(parked.follower, await Divisions.of(self._journal))
        logs = [self._log_of(follower) for follower in followers]
        for log in logs:
            await log.load()
        if len(logs) == 1 and parked.position not in logs[0].known:  # an earlier version did not write it to the log
            await logs[0].record_parked(parked)
        return [log for log in logs if parked.position in log.parked] or logs[:1]

    def _log_of(self, follower: str) -> FollowerLog:
        tail = self._journal.store.tail
        if tail is not self._tail:  # while the journal was closed, it may have been restored
            self._tail, self._logs = tail, {}
        if follower not in self._logs:
            self._logs[follower] = FollowerLog.of(self._journal, follower)
        return self._logs[follower]

    async def _former_commands(self, known: set[int]) -> AsyncIterator[Parked]:
        """Yield the commands that are still parked and that an earlier version did not write to a log."""
        types = CommandParked | ReceptorParked
        async for record in self._journal.records(
            types=(CommandParked, ReceptorParked), event_type=types, skip_removed=True
        ):
            if record.position in known or record.data.error == HELD:  # each of the others costs a read of its stream
                continue
            stream: Any = own_stream(self._journal, record.stream_id, ProcessEvent | ReceptorEvent)
            later = await stream.query(after=record.sequence_number, skip_removed=True).run_collect()
            if all(getattr(event, "command_id", None) != record.data.command_id for event in later):
                yield Parked(
                    record.position, record.type, record.stream_id, record.data.error, 1, follower=_follower_of(record)
                )


def _whole_of(follower: str, divisions: Divisions) -> str:
    kind, _, name = follower.partition(":")
    return f"{kind}:{divisions.whole(kind, name)}"


def _logs_of(follower: str, divisions: Divisions) -> list[str]:
    """Return the logs of a follower. Only the partitions of a projection have one each, because they stop."""
    kind, _, name = follower.partition(":")
    return [f"{kind}:{each}" for each in divisions.names(kind, name)] if kind == "projection" else [follower]


def _follower_of(record: RecordedEvent[CommandParked | ReceptorParked]) -> str:
    if isinstance(record.data, CommandParked):
        return f"process:{record.metadata.get(PROCESS)}"
    return f"receptor:{record.stream_id}"
