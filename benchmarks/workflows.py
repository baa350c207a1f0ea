"""Steps and short workflows a second, alone and 100 at once, on SQLite and PostgreSQL, beside DBOS."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Literal
from uuid import uuid4

from benchmarks.helpers.databases import new_database
from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import Benchmark, Contender, Table, Unit, compare
from benchmarks.peers import installed
from calliope import Journal
from calliope.domain import WorkflowRun, Workflows
from tests.helpers.postgres import server

type Execute = Callable[[int], Awaitable[int]]
"""Runs a new workflow with that many steps, and returns how many it has counted."""

type Worker = Callable[[str], AbstractAsyncContextManager[Execute]]
"""Runs a library's worker on the database with that URL."""


@dataclass(frozen=True)
class Load:
    """What one round does.

    Attributes:
        counted: what the figure counts.
        in_a_row: how many groups of workflows run one after the other.
        at_once: how many workflows a group has.
        steps: how many steps each workflow has.
    """

    counted: Literal["steps", "workflows"]
    in_a_row: int
    at_once: int
    steps: int

    def scaled(self, setting: Setting) -> Load:
        """Return the load at the setting's share. A workflow that is counted as a whole keeps its steps."""
        steps = setting.count(self.steps) if self.counted == "steps" else self.steps
        return Load(
            self.counted, setting.count(self.in_a_row), setting.count(self.at_once, min(self.at_once, 2)), steps
        )


LOADS = {
    "steps_alone": Load("steps", in_a_row=1, at_once=1, steps=100),
    "steps_at_once": Load("steps", in_a_row=1, at_once=100, steps=5),
    "workflows_alone": Load("workflows", in_a_row=20, at_once=1, steps=3),
    "workflows_at_once": Load("workflows", in_a_row=1, at_once=100, steps=3),
}

TARGETS = {"SQLite": (3.0, 15.0), "PostgreSQL": (2.0, 6.0)}
"""How many times the rate of DBOS ours should be: alone, and with many workflows at once."""

WARM_UP = 10
"""How many workflows run before the measurement, so that connections are open and statements are prepared."""


async def _add_one(number: int) -> int:
    return number + 1


async def _count(run: WorkflowRun, steps: int) -> int:
    number = 0
    while number < steps:
        number = await run.step(_add_one, number)
    return number


@asynccontextmanager
async def _ours(url: str) -> AsyncIterator[Execute]:
    async with Journal.open(url) as journal:
        workflows = Workflows(journal, "speed", {"count": _count})
        async with workflows.running():
            yield lambda steps: workflows.execute(uuid4(), _count, steps)


async def _rate(worker: Worker, url: str, load: Load, warm_up: int) -> float:
    async with worker(url) as execute:
        await asyncio.gather(*[execute(3) for _ in range(warm_up)])
        began = time.perf_counter()
        for _ in range(load.in_a_row):
            results = await asyncio.gather(*[execute(load.steps) for _ in range(load.at_once)])
            if results != [load.steps] * load.at_once:
                raise AssertionError(f"workflows of {load.steps} steps have counted {results}")
        seconds = time.perf_counter() - began
    return load.in_a_row * load.at_once * (load.steps if load.counted == "steps" else 1) / seconds


@contextmanager
def _new_file(setting: Setting) -> Iterator[str]:
    with setting.folder() as folder:
        yield f"sqlite:///{folder / 'workflows.db'}"


def _table(setting: Setting, store: str, load: Load) -> Table:
    alone, at_once = TARGETS[store]
    target = alone if load.at_once == 1 else at_once
    with server() if store == "PostgreSQL" else nullcontext() as server_url:

        def measure(worker: Worker) -> float:
            with new_database(server_url) if server_url else _new_file(setting) as url:
                return asyncio.run(_rate(worker, url, load, setting.count(WARM_UP)))

        contenders = [Contender("calliope: execute", partial(measure, _ours))]
        contenders += [
            Contender(peer.WORKFLOWS_NAME, partial(measure, peer.counting_worker), target)
            for peer in installed("dbos_peer")
        ]
        what = "steps that do nothing" if load.counted == "steps" else f"workflows of {load.steps} steps"
        how = "one workflow at a time" if load.at_once == 1 else f"{load.at_once} workflows at once"
        return compare(
            setting,
            f"{store}: {what}, {how}",
            Unit(f"{load.counted}/s"),
            contenders,
            f"Workflows per round: {load.in_a_row * load.at_once}; steps in each: {load.steps}. Each library has its"
            " defaults and a new database, and its worker runs in the caller's process."
            " The worker's start does not count.",
        )


def _benchmark(store: str, name: str) -> Benchmark:
    def benchmark(setting: Setting) -> Table:
        return _table(setting, store, LOADS[name].scaled(setting))

    benchmark.__name__ = f"{store.lower()}_{name}"  # `--table` selects by this name
    return benchmark


BENCHMARKS: tuple[Benchmark, ...] = tuple(_benchmark(store, name) for store in TARGETS for name in LOADS)
