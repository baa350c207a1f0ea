"""Three whole nodes in virtual time, for recipes whose promises depend on seconds.

`check_application` lets the nodes settle after each call, and moves the time in jumps. Here calls on different nodes
overlap, and a fault can last for any time. The machines, their clocks and the network are those of that check.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack, closing, nullcontext, suppress
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, Self
from unittest.mock import patch

from calliope.stores.memory import MemoryStore
from replication import Settings
from replication.testing.application.guarded_loop import STEP_SECONDS_MAX, GuardedLoop, StoryEnded
from replication.testing.application.machine import Machine
from replication.testing.application.network import Network
from replication.testing.application.replacements import CHANCE, THREADS, TIMERS, simulated
from replication.testing.application.tasks import create_task

NAMES = ("a", "b", "c")

SETTLING_SECONDS = 15
"""After this time, a change of the network has taken effect: nodes dial again within ten seconds."""


class Story:
    """What a seed decides, and what the story has found.

    Attributes:
        broken: the promises that the recipe has broken.
        happened: how often each kind of thing has happened. A story without faults would prove nothing.
    """

    def __init__(self, seed: int, loop: GuardedLoop, folder: Path) -> None:
        self.random, self.loop, self.folder = Random(seed), loop, folder
        self.broken: set[str] = set()
        self.happened = Counter[str]()

    def check(self, holds: object, promise: str) -> None:
        if not holds:
            self.broken.add(promise)

    async def sleep(self, seconds: float) -> None:
        while seconds > 0:
            self.loop.expect("a step of the story")
            await asyncio.sleep(min(seconds, STEP_SECONDS_MAX / 4))
            seconds -= STEP_SECONDS_MAX / 4


def tell(plot: Callable[[Story, Any], Coroutine[Any, Any, None]], recipe: Any, seed: int) -> Story:
    """Run one story of a recipe."""
    with (
        closing(GuardedLoop()) as loop,
        TemporaryDirectory() as folder,
        simulated({**TIMERS, **CHANCE, **THREADS}),
        loop.travelling(),
    ):
        loop.set_task_factory(create_task)
        loop.set_debug(False)  # it would report each jump of the time as a slow callback
        loop.random.seed(seed)
        story = Story(seed, loop, Path(folder))
        loop.expect("the start")
        try:
            with suppress(StoryEnded):
                loop.run_until_complete(plot(story, recipe))
        finally:
            _end_tasks(loop)
    if loop.failure is not None:
        raise loop.failure
    return story


def _end_tasks(loop: GuardedLoop) -> None:
    loop.begin_cleanup()
    while tasks := asyncio.all_tasks(loop):
        for task in tasks:
            task.cancel()
        loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
    loop.run_until_complete(loop.shutdown_asyncgens())


async def _ignore_commit(*_: object) -> None:
    pass


async def _continue_log(store: MemoryStore, _mark: object, fresh_log_id: str) -> str:
    """Stand in for a mark file, which a journal in memory cannot have."""
    return store.log_id or fresh_log_id


class World:
    """The nodes of a story, and their faults. Each fault lasts until the next one.

    Attributes:
        skew_seconds: by how much the wall clocks differ at most.
        running: the names of the nodes that take calls.
        away: those that are cut off or switched off.
        changed_at: when the last fault began or ended.
    """

    def __init__(self, story: Story) -> None:
        self._story, self._random, self._network = story, story.random, Network()
        self.skew_seconds = story.random.choice([0, 0, 5])
        self.machines = {
            name: Machine(name, story.loop, self._network, story.folder / name, _ignore_commit) for name in NAMES
        }
        for machine in self.machines.values():
            machine.clock.ahead_seconds = story.random.uniform(0, self.skew_seconds)
        self._has_marks, self._stack = story.random.random() < 0.7, AsyncExitStack()
        self.running: list[str] = []
        self.away: set[str] = set()
        self.changed_at = 0.0

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:  # a failed start must not leave the patch to later tests
            if self._has_marks:
                stack.enter_context(patch("replication.node.begin_log", _continue_log))
            await stack.enter_async_context(self._network)
            await self.heal()
            await self._story.sleep(5)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        async with self._stack:
            for name in list(self.running):
                await self._stop(name)

    def is_connected(self, name: str, since: float) -> bool:
        """Return whether a node has been able to reach a majority from a certain time until now."""
        return name not in self.away and since > self.changed_at + SETTLING_SECONDS

    async def pause(self) -> None:
        """Let some time pass. Now and then, end the present fault and begin another."""
        await self._story.sleep(self._random.choice([0.001, 0.05, 0.5, 2, 5, 20]))
        if self._random.random() > 0.2:
            return
        await self.heal()
        [fault] = self._random.choices(["none", "cut", "all apart", "stop", "crash"], [4, 10, 2, 2, 2])
        self._story.happened[fault] += 1
        name = self._random.choice(NAMES)
        self.away = set() if fault == "none" else set(NAMES) if fault == "all apart" else {name}
        if fault == "crash":
            self.machines[name].crash()
        if fault in ("stop", "crash"):
            await self._stop(name)
        else:
            for each in self.away:
                for other in set(NAMES) - {each}:
                    self._network.cut(each, other)

    async def heal(self) -> None:
        """Connect all nodes, and start those that are off."""
        self._network.heal()
        for name in NAMES:
            if name not in self.running:
                await self.machines[name].start(lambda node, _: nullcontext(node.replicator), NAMES, Settings(), ())
                self.running.append(name)
        self.away, self.changed_at = set(), time.monotonic()

    async def _stop(self, name: str) -> None:
        self.running.remove(name)
        for call in self.machines[name].calls:  # as a web server cancels its requests
            call.cancel()
        await self.machines[name].stop()

    async def call(self, name: str, function: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        """Call a function with a node's replicator, and return its result or its error. Cancel one call in seven."""
        if name not in self.running:
            return asyncio.CancelledError()
        machine = self.machines[name]
        task = machine.call(function(machine.app, *arguments))
        if self._random.random() < 1 / 7:
            for _ in range(self._random.randrange(1, 30)):
                await asyncio.sleep(0)
            task.cancel()
        [result] = await asyncio.gather(task, return_exceptions=True)
        self._story.happened[type(result).__name__ if isinstance(result, BaseException) else "returned"] += 1
        return result

    async def check_that_all_keys_go(self, prefix: str, seconds: float) -> None:
        """Heal all faults, and wait for keys that last for some seconds to leave the journals."""
        await self.heal()
        await self._story.sleep(seconds + 100)
        for machine in self.machines.values():
            await machine.call(machine.app.checkpoint())
            left = await machine.store.states(prefix=prefix, limit=1, bodies=False)
            # Without a mark, each restart ends a log, and the keys that it has changed keep a small state.
            self._story.check(not (left and self._has_marks), "every key leaves the journal")
