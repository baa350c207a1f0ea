"""Several workers of one process manager, a slow gateway, and the check of what they guarantee."""

from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from typing import Any

import anyio
from anyio.abc import TaskGroup

from calliope.domain import Process, Send
from calliope.domain.reacting import workers as worker_notes
from tests.unit.domain.processes.payments import Notify, OrderEvent, World, correlate, evolve, rest

TAKEOVER_SECONDS = 8
"""What the manual promises."""


def two_steps(state: tuple[str, ...], event: OrderEvent) -> list[Send]:
    return [Send(Notify(event.order_id, f"{len(state)}{step}"), to="gateway") for step in "ab"]


@dataclass
class Call:
    worker: str
    command: Notify
    command_id: str
    began: float
    ended: float | None = None
    is_answered: bool = False


class Workers:
    """Workers on one journal, and the calls that they make to a slow gateway."""

    def __init__(self, world: World, tasks: TaskGroup) -> None:
        self.world, self._tasks = world, tasks
        self.running: dict[str, tuple[anyio.CancelScope, anyio.Event]] = {}
        self.calls: list[Call] = []
        self.seconds: Callable[[], float] = lambda: 100

    async def start(self, *names: str, **options: Any) -> None:
        for name in names:
            self.running[name] = anyio.CancelScope(), anyio.Event()
            self._tasks.start_soon(self._run, name, options)
        await rest()

    async def stop(self, name: str) -> None:
        scope, ended = self.running.pop(name)
        scope.cancel()
        await ended.wait()

    async def kill(self, name: str) -> None:
        """End a worker as if its host had lost power: its note stays, and nothing shows that its program has ended."""
        snapshots, note_id = self.world.journal.snapshots, worker_notes._note_id("process", "payment", name)
        note = await snapshots.load_snapshot(note_id, worker_notes.Worker)
        await self.stop(name)
        if note is not None:  # an idle worker renews its note in real time, so the note can expire on a manual clock
            await snapshots.save_snapshot(note_id, note.state, sequence_number=1)

    async def _run(self, name: str, options: dict[str, Any]) -> None:
        scope, ended = self.running[name]
        process = Process((), options.pop("correlate", correlate), two_steps, evolve)
        options = {"deliver": partial(self._deliver, name), **options}
        with scope:
            await self.world.manager(process, instance=name, unique_ids=True, **options).run()
        ended.set()

    async def _deliver(self, name: str, to: str, command: Notify, /, *, command_id: str) -> None:
        self.calls.append(call := Call(name, command, command_id, self.world.clock.now()))
        try:
            await self.world.clock.sleep(self.seconds())
            call.is_answered = True
        finally:
            call.ended = self.world.clock.now()

    @property
    def steps(self) -> list[str]:
        return [call.command.text for call in self.calls]

    @property
    def busy(self) -> list[str]:
        """The workers that are waiting for the gateway."""
        return sorted({call.worker for call in self.calls if call.ended is None})

    def check_guarantees(self, events: Mapping[str, int]) -> None:
        """Check that each command was answered once and in order, and that each interrupted one was soon taken over.

        Args:
            events: the number of events of each process.
        """
        by_process = defaultdict[str, list[Call]](list)
        for call in self.calls:
            by_process[call.command.order_id].append(call)
        assert not all(call.is_answered for call in self.calls), "no kill has interrupted a command"
        for order_id, calls in by_process.items():
            expected = [f"{number + 1}{step}" for number in range(events[order_id]) for step in "ab"]
            assert [call.command.text for call in calls if call.is_answered] == expected
            for call, following in pairwise(calls):
                assert call.ended <= following.began
                if not call.is_answered:
                    assert following.command_id == call.command_id
                    assert following.began - call.ended <= TAKEOVER_SECONDS
        assert by_process.keys() == events.keys()
