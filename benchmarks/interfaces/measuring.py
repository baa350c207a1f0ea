"""Measures a call and its floor in CPU time, and makes a table of them. It needs Linux."""

import multiprocessing
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from anyio.from_thread import start_blocking_portal

from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import Benchmark, Contender, Table, Unit, compare

CPU_MICROSECONDS = Unit("µs of CPU", lower_is_better=True)


def expect(found: object, wanted: object, what: str) -> None:
    """Fail the table if a result is wrong."""
    if found != wanted:
        raise RuntimeError(f"{what}: {found!r:.120} instead of {wanted!r:.120}")


class Watch:
    """Adds up the CPU time of some blocks, in all threads of this process and of its children."""

    def __init__(self) -> None:
        self.seconds, self.calls = 0.0, 0
        # These are the ids that `clock_getcpuclockid` returns on Linux. Python does not offer that function.
        self._clocks = [~child.pid << 3 | 2 for child in multiprocessing.active_children()]

    @contextmanager
    def __call__(self, calls: int = 1) -> Iterator[None]:
        """Measure a block that makes so many calls."""
        start = self._now()
        yield
        self.seconds += self._now() - start
        self.calls += calls

    def _now(self) -> float:
        return time.process_time() + sum(map(time.clock_gettime, self._clocks))


type Side = Callable[[Watch], Awaitable[None]]
"""Runs one round of a call or of its floor, and checks the results outside the measured blocks."""


@dataclass(frozen=True)
class Scene:
    """What the preparation of a table gets.

    Attributes:
        stack: closes what the table has opened, after its last round.
        folder: an empty folder.
        count: see `Setting.count`.
    """

    stack: AsyncExitStack
    folder: Path
    count: Callable[..., int]


@dataclass(frozen=True)
class Comparison:
    """One table.

    Attributes:
        name: its name for `--table`.
        title: what the call does.
        floor: what the call is compared with.
        goal: the call should take at most so many times as long as its floor.
        prepare: returns the call and its floor.
    """

    name: str
    title: str
    floor: str
    goal: float
    prepare: Callable[[Scene], Awaitable[Sequence[Side]]]

    def benchmark(self) -> Benchmark:
        """Return the function that measures this table."""

        def benchmark(setting: Setting) -> Table:
            # Journals and nodes stay open between the rounds, so their event loop needs a thread of its own.
            with (
                setting.folder() as folder,
                start_blocking_portal() as portal,
                portal.wrap_async_context_manager(self._warmed_up(folder, setting)) as sides,
            ):
                call, floor = (partial(portal.call, _microseconds, side) for side in sides)
                contenders = [Contender("calliope", call), Contender(self.floor, floor, target=1 / self.goal)]
                note = f"The call should take at most {self.goal:g} times as long as its floor."
                return compare(setting, self.title, CPU_MICROSECONDS, contenders, note)

        benchmark.__name__ = self.name
        return benchmark

    @asynccontextmanager
    async def _warmed_up(self, folder: Path, setting: Setting) -> AsyncIterator[Sequence[Side]]:
        async with AsyncExitStack() as stack:
            sides = await self.prepare(Scene(stack, folder, setting.count))
            for side in sides:
                await side(Watch())
            yield sides


async def _microseconds(side: Side) -> float:
    await side(watch := Watch())
    return watch.seconds / watch.calls * 1e6
