"""Runs the same workload again and again, each time in a forked child that dies at another call.

    python -m tests.integration.crashes.crash_sweep FOLDER --requests 10 --step 1 --tear

It is a separate program because it forks: the parent must not open anything before. It prints a line for each child
that broke a promise, then a summary.
"""

import argparse
import asyncio
import gc
import os
import shutil
import sys
from itertools import count
from pathlib import Path
from types import ModuleType

from calliope import Journal
from calliope.stores.sqlite import connection as sqlite_connection
from calliope.verification import verify_journal
from tests.integration.crashes.faulty_file_layer import (
    KILLED_STATUS,
    Fault,
    FaultyFileLayer,
    can_tear,
    kill,
    tear_and_kill,
)
from tests.integration.journals import journal_workload, long_versions_workload
from tests.integration.journals.journal_workload import Acknowledgement, work

CALLERS = 5


def main(folder: Path, requests: int, step: int, workload: ModuleType, *, tear: bool) -> int:
    """Kill at every `step`-th call until a run survives; return the number of runs that broke a promise.

    With `tear`, only writes of several sectors count. At all other calls, the sweep without `tear` does the same.
    The workload has the functions `persist` and `check`.
    """
    sqlite_connection.CHECKPOINT_PAGES = 30
    gc.freeze()  # otherwise a collection in a child would write to all pages, and the system would copy them
    broken = acknowledged = 0
    for at in count(1, step):
        run = folder / str(at)
        run.mkdir()
        child = os.fork()
        if child == 0:
            fault = Fault(at, tear_and_kill, concerns=can_tear) if tear else Fault(at, kill)
            _run_and_die(run, requests, workload, fault)
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        done = _acknowledgements(run)
        acknowledged += len(done)
        try:
            if status not in (0, KILLED_STATUS):
                raise AssertionError(f"the run ended with status {status}")
            asyncio.run(_checked(run / "journal.db", workload, done))
        except Exception as error:
            broken += 1
            print(f"killed at call {at}: {type(error).__name__}: {error}")
        shutil.rmtree(run)
        if status == 0:
            print(f"killed at {at // step} of {at} calls, {acknowledged} acknowledged requests, {broken} runs broken")
            return broken
    raise AssertionError


def _run_and_die(run: Path, requests: int, workload: ModuleType, fault: Fault) -> None:
    try:
        asyncio.run(_persist(run, requests, workload, FaultyFileLayer(fault)))
    except BaseException as error:
        print(f"{type(error).__name__}: {error}", file=sys.stderr, flush=True)
        os._exit(1)
    os._exit(0)


async def _persist(run: Path, requests: int, workload: ModuleType, layer: FaultyFileLayer) -> None:
    acknowledgements = os.open(run / "acknowledged", os.O_WRONLY | os.O_CREAT | os.O_APPEND)

    def acknowledge(done: Acknowledgement) -> None:
        os.write(acknowledgements, (" ".join(map(str, done)) + "\n").encode())

    async with layer.journal(run / "journal.db") as journal:
        await work(journal, 0, CALLERS, range(requests), acknowledge, workload.persist)


def _acknowledgements(run: Path) -> list[Acknowledgement]:
    path = run / "acknowledged"
    lines = path.read_text().splitlines() if path.exists() else []
    return [Acknowledgement(*map(int, line.split())) for line in lines]


async def _checked(path: Path, workload: ModuleType, done: list[Acknowledgement]) -> None:
    """Check the journal, write to it, and check it again."""
    async with Journal.open(path) as journal:
        await workload.check(journal, done)
    assert verify_journal(path).damages == []
    async with Journal.open(path) as journal:
        done.append(await workload.persist(journal, 1, 0, 1))
    async with Journal.open(path) as journal:
        await workload.check(journal, done)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--requests", type=int, default=10)
    parser.add_argument("--step", type=int, default=1)
    parser.add_argument("--tear", action="store_true")
    parser.add_argument("--long-versions", action="store_true")
    arguments = parser.parse_args()
    chosen = long_versions_workload if arguments.long_versions else journal_workload
    sys.exit(min(main(arguments.folder, arguments.requests, arguments.step, chosen, tear=arguments.tear), 100))
