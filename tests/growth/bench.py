"""`Bench`: counts what an operation costs. No figure is a time, so the speed of the machine does not matter.

* calls: calls of Python functions and of built-in ones, in all threads;
* steps: steps of SQLite's virtual machine, in all connections;
* bytes: memory that Python has allocated;
* sent: bytes that the nodes have sent.

Work inside one built-in call, such as the copy of a dictionary, counts as one call. `benchmarks/` shows that.
"""

import asyncio
import gc
import sys
import threading
import time
import tracemalloc
from collections import Counter
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import repeat
from pathlib import Path
from unittest.mock import patch

import apsw
from anyio._backends import _asyncio as anyio_backend

from calliope import Journal
from replication import Node

FLOORS = {"calls": 100, "steps": 1_000, "bytes": 20_000, "sent": 200}
"""Smaller figures count as these, so that a ratio of two trifles fails no row."""

IDLE_SCALE = 100
"""The floors of an idle second, and of a start or a stop, are this much higher."""

STEPS_IN_A_TICK = 20
REPEATS = 20
IDLE_SECONDS = 1


@dataclass
class Cost:
    """The counts of one operation by unit, at least their floors, and its calls by function."""

    counts: dict[str, float]
    functions: Counter[str] = field(default_factory=Counter)


class Bench:
    """One run of a story at one size. It closes what the story has opened.

    Args:
        url_of: returns where the journal with a name is.
        folder: a place for other files.

    Attributes:
        costs: what was measured, by the name of the operation.
        tasks: the tasks of the story, which are cancelled at its end.
    """

    def __init__(self, url_of, folder):
        self.folder = Path(folder)
        self.costs: dict[str, Cost] = {}
        self.tasks = []
        self._url_of = url_of
        self._stack = AsyncExitStack()
        self._calls = Counter()  # by the name of the function
        self._ticks = []
        self._nodes = []

    async def run(self, story, size):
        threading.setprofile(self._note_call)
        apsw.connection_hooks.append(self._watch)
        try:
            with new_worker_threads():
                async with self._stack:
                    try:
                        await story(self, size)
                    finally:
                        await self.cancel()
        finally:
            apsw.connection_hooks.remove(self._watch)
            threading.setprofile(None)

    def _note_call(self, frame, event, _argument):
        if event in {"call", "c_call"}:
            self._calls[frame.f_code.co_qualname] += 1

    def _watch(self, connection):
        tick = map(bool, map(self._ticks.append, repeat(None))).__next__  # it makes no call that would be counted
        connection.set_progress_handler(tick, STEPS_IN_A_TICK, id=self)

    # Measuring

    @contextmanager
    def counting(self, name, count=1, *, scale=1):
        """Count the calls and steps of a block that does `count` operations. `scale` raises the floors."""
        self._calls = Counter()
        self._ticks.clear()
        sys.setprofile(self._note_call)
        try:
            yield
        finally:
            sys.setprofile(None)
        calls = dict(self._calls)  # a copy, because other threads go on counting
        functions = Counter({function: each / count for function, each in calls.items()})
        counts = {"calls": functions.total(), "steps": STEPS_IN_A_TICK * len(self._ticks) / count}
        self.costs[name] = Cost({unit: max(each, scale * FLOORS[unit]) for unit, each in counts.items()}, functions)

    @contextmanager
    def memory(self, name, count=1, *, is_peak=False):
        """Count the bytes that a block leaves allocated for `count` things, or the most that it had at a time."""
        tracemalloc.start()
        try:
            yield
            self._ticks.clear()
            gc.collect()
            left, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        self.costs[name] = Cost({"bytes": max(peak if is_peak else left, FLOORS["bytes"]) / count})

    @contextmanager
    def traffic(self, name, count=1):
        """Add the bytes that nodes send to the cost of the `count` operations that a block measures."""
        before = sum(node.sent_bytes for node in self._nodes)
        yield
        sent = sum(node.sent_bytes for node in self._nodes) - before
        self.costs[name].counts["sent"] = max(sent / count, FLOORS["sent"])

    async def checkpoint(self):
        """Store what earlier calls have changed. Otherwise a timer does, and the next measurement may count that."""
        for node in self._nodes:
            await node.replicator.checkpoint()

    async def each(self, name, call, count=REPEATS):
        """Measure calls one after the other, with what they cause in other tasks. A first call warms the caches."""
        await call(count)
        await quiet()
        with self.counting(name, count):
            for number in range(count):
                await call(number)
                for _ in range(8):  # the tasks that it has woken must not see several calls at once
                    await asyncio.sleep(0)
            await quiet()

    async def crowd(self, name, call, count):
        """Measure concurrent calls."""
        await self.checkpoint()
        with self.counting(name, count):
            await asyncio.gather(*map(call, range(count)))

    async def idle(self, seconds=IDLE_SECONDS):
        await quiet()
        with self.counting("idle second", seconds, scale=IDLE_SCALE):
            await asyncio.sleep(seconds)

    async def beside(self, wait, count, **calls):
        """Measure the opening of bystanders, calls that do not concern them, and their cancellation."""
        with self.counting("open one", count):
            self.tasks = [asyncio.ensure_future(wait(number)) for number in range(count)]
            await quiet()
        for name, call in calls.items():
            await self.each(name, call)
        assert [task.result() for task in self.tasks if task.done()] == [], "a bystander has ended"
        with self.counting("cancel one", count):
            await self.cancel()

    async def restarted(self, opened, first_call):
        """Measure a stop, and a start with a first call. `opened` opens everything again, and returns it."""
        with self.counting("stop", scale=3 * IDLE_SCALE):
            await self._stack.aclose()
        with self.counting("start", scale=IDLE_SCALE):
            thing = await opened()
            await first_call(thing)
        return thing

    # Opening and closing

    def journal(self, name="journal"):
        return Journal.open(self._url_of(name))

    def node(self, name="a", network=None, peers=(), **options):
        links = {"transport": network.transport(name, address=name), "peers": peers} if network else {}
        return Node.open(self._url_of(name), replica_id=name, **links, **options)

    async def enter(self, manager):
        entered = await self._stack.enter_async_context(manager)
        if isinstance(entered, Node):
            self._nodes.append(entered)
            self._stack.callback(self._nodes.remove, entered)
        return entered

    def at_end(self, function):
        self._stack.callback(function)

    async def cancel(self):
        tasks, self.tasks = self.tasks, []
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


@contextmanager
def new_worker_threads():
    """Keep anyio from reusing the workers of earlier loops. Only new threads are profiled."""
    with patch.object(anyio_backend, "_threadpool", anyio_backend.WorkerThreadPool()):
        yield


async def quiet():
    """Return when the process has had almost nothing to do for a moment, or after a minute of CPU time."""
    calm_count, limit = 0, time.process_time() + 60
    while calm_count < 3 and time.process_time() < limit:
        before = time.process_time()
        await asyncio.sleep(0.02)
        calm_count = calm_count + 1 if time.process_time() - before < 0.002 else 0
