"""`waiting_processes`: the processes that wait for a deadline or for the answer to a command."""

from dataclasses import dataclass, field
from datetime import datetime

from calliope.domain.processes import events as recorded
from calliope.domain.processes.events import ProcessEvent
from calliope.domain.processes.open_work import OpenWork
from calliope.domain.processes.parts import PROCESS
from calliope.domain.reacting.foreign_events import own_stream
from calliope.domain.reacting.own_streams import OwnStreams
from calliope.inspection.followers import Follower, followers_of
from calliope.inspection.lag_search import LagSearch
from calliope.journal import Journal

PROCESSES_MAX = 200
"""How many processes of one kind are shown."""


@dataclass
class WaitingProcess:
    """A process that is not finished.

    Attributes:
        kind: the name of its process manager.
        process_id: its id.
        deadlines: the time of each deadline, by name.
        commands: how many of its commands have no answer yet.
    """

    kind: str
    process_id: str
    deadlines: dict[str, datetime] = field(default_factory=dict)
    commands: int = 0


async def waiting_processes(journal: Journal) -> list[WaitingProcess]:
    """Return the processes that wait: of each process manager the first `PROCESSES_MAX`, in the order of their ids."""
    found = []
    for follower in await followers_of(journal, LagSearch(seconds=0)):
        if follower.kind == "process":
            found += await _waiting(journal, follower)
    return found


async def _waiting(journal: Journal, manager: Follower) -> list[WaitingProcess]:
    streams = OwnStreams(journal, "process", manager.name, lambda first, _: first.metadata.get(PROCESS) == manager.name)
    process_ids = set(manager.open_ids)
    # The saved place can be ten minutes old. A process that has begun to wait since then has written one of these.
    types = (recorded.CommandDecided, recorded.DeadlineSet)
    async for record in journal.records(manager.position or 0, types=types, event_type=ProcessEvent, skip_removed=True):
        if record.metadata.get(PROCESS) == manager.name and (key := streams.key_in(record.stream_id)) is not None:
            process_ids.add(key)
    found = []
    for process_id in sorted(process_ids):
        process = await _loaded(journal, manager.name, process_id, await streams.current(process_id))
        if process.deadlines or process.commands:
            found.append(process)
            if len(found) == PROCESSES_MAX:
                break
    return found


async def _loaded(journal: Journal, kind: str, process_id: str, stream_id: str) -> WaitingProcess:
    work, stream = OpenWork(), own_stream(journal, stream_id, ProcessEvent)
    async for record in stream.records(skip_removed=True):  # retention removes only processes that no longer wait
        work.note(record)
    deadlines = {record.data.name: record.data.due for record in work.deadlines.values()}
    return WaitingProcess(kind, process_id, deadlines, len(work.undelivered))
