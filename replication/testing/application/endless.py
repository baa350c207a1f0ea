"""`WritingWatch`: fails a story whose nodes never stop writing.

A count of commits cannot tell an endless exchange from an import: a limit that ends the first within seconds also
ends the second. So the watch delays all messages for a moment, and looks at what the nodes do. Nodes that only answer
each other fall silent, and get a low limit. A worker with work of its own goes on, and gets a high limit.
A worker that waits for quorums falls silent too. So before the low limit applies, each node gets a turn to write alone.

Commits count within a *burst*, which ends when no node writes for `QUIET_SECONDS`. So periodic work never adds up.
"""

import asyncio
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from contextvars import copy_context
from dataclasses import dataclass, field

from replication.testing.application.guarded_loop import GuardedLoop
from replication.testing.application.machine import Machine
from replication.testing.application.network import Network

QUIET_SECONDS = 0.01
"""For how long no node must have written, before the nodes count as settled."""

ANSWERS_MAX = 1_000
"""How many commits of a burst may be answers, and three more for each event or entry that the last call has left."""

WORKER_COMMITS_MAX = 20_000
"""How many commits workers may make in a burst, and ten more for each event or entry that the last call has left."""

WORKER_SECONDS_MAX = 100
"""For how long workers may keep a burst going. The limit of a step is a little higher, and would blame the network."""

CALL_COMMITS_MAX = 100_000
"""How many commits a burst may have while a call is at work."""

SLOW_ROUNDS_MAX = 100
"""How often the nodes may be seen to answer each other with pauses, at the end of a story."""

_SAMPLE_COMMITS = 100
_SAMPLE_SECONDS = 0.1
_HASTE = 20

_ANSWERING = "they answer each other's changes for ever. Let only one node answer, or write only what is new"


class EndlessWritingError(AssertionError):
    """The nodes never stop writing."""


@dataclass
class _Burst:
    since: float  # when it began, or when a call last took part
    answers: int = 0
    by_workers: int = 0
    by_calls: int = 0
    sample: Counter[str] = field(default_factory=Counter)  # by node, the commits that are not judged yet


class WritingWatch:
    """Counts the commits of all machines.

    Args:
        loop: the loop of the story.
        network: its network.
        machines: its machines.
        is_hasty: lowers the limits, to shorten a story that has exceeded the full ones.

    Attributes:
        stored: the number of events or entries in the largest journal, when the last call ended.
        samples: how often the watch has judged some commits. Each time, the clock jumps a little.
    """

    def __init__(self, loop: GuardedLoop, network: Network, machines: Collection[Machine], *, is_hasty: bool) -> None:
        self._loop, self._network, self._machines = loop, network, machines
        self._divisor = _HASTE if is_hasty else 1
        self._context = copy_context()  # of no machine, so that a crash does not cancel the watch
        self._commits = Counter[str]()
        self._burst, self._written_at = _Burst(0.0), 0.0
        self.stored = self.samples = 0
        self._awaited_by_calls: list[object] = []
        self._judging: asyncio.Task[None] | None = None
        self._held: dict[str, asyncio.Event] = {}  # by node, the event that lets it commit again

    @property
    def is_delaying(self) -> bool:
        """Whether the nodes may be silent only because of the watch."""
        return self._judging is not None

    def note_end_of_call(self) -> None:
        """Allow the workers to handle what is stored now."""
        self.stored = max(max(machine.written) for machine in self._machines)

    async def wait_for_turn(self, machine: Machine) -> None:
        """Delay a commit while another node writes alone."""
        if released := self._held.get(machine.name):
            await released.wait()

    def note_commit(self, machine: Machine) -> None:
        """Count a commit of events or keys."""
        if not self.is_delaying and self._loop.now - self._written_at > QUIET_SECONDS:
            self._burst = _Burst(self._loop.now)
        self._written_at = self._loop.now
        self._loop.note_progress()
        self._commits[machine.name] += 1
        self._burst.sample[machine.name] += 1
        if not self.is_delaying and self._burst.sample.total() >= _SAMPLE_COMMITS:
            self._judging = self._context.run(self._loop.create_task, self._judge_sample())

    async def outlast_slow_answers(self, pause_seconds: float) -> None:
        """Wait for one pause, and then for as long as the nodes answer each other within such pauses."""
        at_first = self._commits.copy()
        for _ in range(SLOW_ROUNDS_MAX // self._divisor):
            self._loop.expect("the work of the workers")
            before = self._commits.total()
            await asyncio.sleep(pause_seconds)
            if self._commits.total() == before:
                return
            if await self._writes_without_messages(pause_seconds):
                await asyncio.sleep(pause_seconds)  # periodic work gets a turn with the delayed messages
                return
        if len(self._commits - at_first) > 1:  # a single writer only waits for its quorums
            self._fail(_ANSWERING)

    async def _judge_sample(self) -> None:
        burst = self._burst
        if self._has_a_call_run():
            burst.since = self._loop.now
            burst.by_calls += burst.sample.total()
        elif len(burst.sample) == 1 or await self._writes_without_messages(QUIET_SECONDS):
            burst.by_workers += burst.sample.total()
        else:
            await self._count_answers(burst)
        burst.sample.clear()
        self.samples += 1
        self._check_limits(burst)
        self._loop.skip(_SAMPLE_SECONDS)  # writing takes time, and a timer may be what ends it
        self._judging, self._written_at = None, self._loop.now

    async def _count_answers(self, burst: _Burst) -> None:
        burst.answers += burst.sample.total()
        if burst.answers < ANSWERS_MAX // self._divisor + 3 * self.stored:
            return
        # The turns come only now, and decide at once: a node that resolves a conflict alone ends an endless exchange.
        if await self._one_writes_alone(sorted(burst.sample)):
            burst.by_workers += burst.answers
            burst.answers = 0
        else:
            self._fail(_ANSWERING)

    def _check_limits(self, burst: _Burst) -> None:
        is_long = self._loop.now - burst.since >= WORKER_SECONDS_MAX / self._divisor
        if is_long or burst.by_workers >= WORKER_COMMITS_MAX // self._divisor + 10 * self.stored:
            self._fail("workers write without a pause. Do they answer each other's changes, or their own, for ever?")
        elif burst.by_calls >= CALL_COMMITS_MAX // self._divisor:
            self._fail("the call does not end. Does it write in a loop, or do workers answer each other for ever?")

    def _has_a_call_run(self) -> bool:
        """Return whether a call has run since the last sample. One that only waits does not cause the commits."""
        before = self._awaited_by_calls
        self._awaited_by_calls = [call.awaited for machine in self._machines for call in machine.calls]
        return any(awaited is None or awaited not in before for awaited in self._awaited_by_calls)

    async def _writes_without_messages(self, pause_seconds: float) -> bool:
        with self._network.delaying():
            return await self._keeps_writing(pause_seconds)

    async def _one_writes_alone(self, writers: list[str]) -> bool:
        for writer in writers:
            with self._holding_all_but(writer):
                if await self._keeps_writing(QUIET_SECONDS):
                    return True
        return False

    @contextmanager
    def _holding_all_but(self, writer: str) -> Iterator[None]:
        released = asyncio.Event()
        self._held = {machine.name: released for machine in self._machines if machine.name != writer}
        try:
            yield
        finally:
            self._held = {}
            released.set()

    async def _keeps_writing(self, pause_seconds: float) -> bool:
        at_first = self._commits.total()
        await asyncio.sleep(pause_seconds)  # the nodes answer what they have received
        answered = self._commits.total()
        if answered - at_first >= _SAMPLE_COMMITS:
            return True
        await asyncio.sleep(pause_seconds)
        return self._commits.total() > answered

    def _fail(self, reason: str) -> None:
        self._loop.fail(EndlessWritingError(f"the nodes never stop writing: {reason}"))
