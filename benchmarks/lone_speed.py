"""One caller's writes on PostgreSQL, alone and beside a second writer, compared with the last release and raw drivers.

Each contender is a process with databases of its own. All take turns in short runs, so a machine whose speed drifts
slows them alike, and each ratio is from one round. CPU time is that of the client and of its sessions in the server.
It needs Linux, asyncpg and the git history. The workflow is also compared with DBOS, if that is installed.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from importlib.util import find_spec
from itertools import count
from pathlib import Path
from statistics import median
from subprocess import PIPE
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import psycopg

from benchmarks.helpers import lone_calls
from benchmarks.helpers.lone_calls import ANSWER, DATABASES, LOADS, WORKFLOW
from tests.helpers.postgres import new_schema, server
from tests.integration.releases.driver import LAST_RELEASE, THIS_RELEASE, checked_out


class Cost(NamedTuple):
    """The seconds that one call takes, and its seconds of CPU time."""

    seconds: float
    cpu: float


type Round = dict[str, Cost]
"""The cost of one load for each contender that has it."""


class Contender(NamedTuple):
    """A process: the loads that it has, and a function that runs one."""

    loads: list[str]
    measure: Callable[[str], Cost]


@contextmanager
def _contender(arguments: Sequence[str], packages: Path, server_url: str, folder: Path) -> Iterator[Contender]:
    name = new_schema()
    command = [sys.executable, "-P", *arguments, urlsplit(server_url)._replace(path=f"/{name}").geturl()]
    environment = os.environ | {"PYTHONPATH": str(packages)}
    with psycopg.connect(server_url, autocommit=True) as admin, ExitStack() as stack:
        for suffix in DATABASES if lone_calls.__file__ in arguments else DATABASES[:1]:
            admin.execute(f"CREATE DATABASE {name}{suffix}")
            stack.callback(admin.execute, f"DROP DATABASE {name}{suffix} WITH (FORCE)")
        process = subprocess.Popen(command, cwd=folder, env=environment, stdin=PIPE, stdout=PIPE, text=True)
        stack.enter_context(process)
        stack.callback(process.kill)

        def answer() -> Any:
            for line in process.stdout or ():
                if line.startswith(ANSWER):
                    return json.loads(line.removeprefix(ANSWER))
            raise SystemExit(f"{' '.join(arguments)} has ended early, with the packages in {packages}")

        def measure(load: str) -> Cost:
            before = _cpu_of_sessions(admin, name)
            print(load, file=process.stdin, flush=True)
            seconds, client = answer()
            used = sum(cpu - before.get(session, 0) for session, cpu in _cpu_of_sessions(admin, name).items())
            return Cost(seconds, client + used / LOADS[load].calls)

        yield Contender(answer(), measure)


def _cpu_of_sessions(admin: psycopg.Connection, prefix: str) -> dict[int, float]:
    """Return the CPU seconds of each session in the databases whose names have a prefix."""
    seconds = {}
    for (pid,) in admin.execute("SELECT pid FROM pg_stat_activity WHERE datname ^@ %s AND usename > ''", [prefix]):
        with suppress(OSError):  # the session has ended, or the server is on another machine
            seconds[pid] = int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9
    return seconds


def _rounds(contenders: dict[str, Contender], loads: list[str], seconds: float) -> dict[str, list[Round]]:
    """Measure at least one round. One more comes first and is not counted, because it fills caches."""
    rounds, end = {load: list[Round]() for load in loads}, time.monotonic() + seconds
    for number in count():
        if number > 1 and time.monotonic() > end:
            break
        in_turn = list(contenders.items())[:: -1 if number % 2 else 1]
        for load in loads:
            rounds[load].append({name: each.measure(load) for name, each in in_turn if load in each.loads})
    return {load: measured[1:] for load, measured in rounds.items()}


def _speed(rounds: list[Round], other: str, field: str = "seconds", calls: int = 1) -> str:
    """Return our speed in times that of another contender, which makes so many calls for one of ours."""
    return f"{median(calls * getattr(each[other], field) / getattr(each['ours'], field) for each in rounds):.2f}"


def _show(measured: dict[str, list[Round]]) -> None:
    print(f"| | ms | speed, in times {LAST_RELEASE} | the same by CPU time | in times a raw INSERT for each commit |")
    print("|---|---|---|---|---|")
    for load, rounds in measured.items():
        milliseconds = f"{1000 * median(each['ours'].seconds for each in rounds):.1f}"
        speeds = _speed(rounds, "last"), _speed(rounds, "last", "cpu"), _speed(rounds, "raw", calls=LOADS[load].commits)
        print(f"| {load} | {milliseconds} | {' | '.join(speeds)} |")
    if (rounds := measured.get(WORKFLOW, [])) and "dbos" in rounds[0]:
        speeds = _speed(rounds, "dbos"), _speed(rounds, "dbos", "cpu")
        print("\nThe workflow runs {} times as fast as with DBOS, and {} times by CPU time.".format(*speeds))
    load_average = f"The load was {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors."
    print(f"\nMedians of {min(map(len, measured.values()))} rounds. {load_average}")


def main() -> None:
    """Print the table, in Markdown."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.lone_speed", description=__doc__)
    parser.add_argument("--seconds", type=float, default=40, help="no round begins later")
    parser.add_argument("--only", default="", metavar="TEXT", help="a regular expression for the rows to measure")
    options = parser.parse_args()
    try:
        loads = [load for load in LOADS if re.search(options.only, load)]
    except re.error as error:
        parser.error(f"--only {options.only!r} is no regular expression: {error}")
    if not loads:
        parser.error(f"--only {options.only!r} matches none of these rows: {'; '.join(LOADS)}")
    with server() as url, TemporaryDirectory() as temporary, ExitStack() as stack:
        folder, peers = Path(temporary), ["-m", "benchmarks.peers.lone_peers"]
        programs = {
            "ours": ([lone_calls.__file__], THIS_RELEASE),
            "last": ([lone_calls.__file__], checked_out(LAST_RELEASE, folder / "release")),
            "raw": ([*peers, "raw"], THIS_RELEASE),
        }
        if WORKFLOW in loads and find_spec("dbos"):
            programs["dbos"] = [*peers, "dbos"], THIS_RELEASE
        contenders = {name: stack.enter_context(_contender(*each, url, folder)) for name, each in programs.items()}
        _show(_rounds(contenders, loads, options.seconds))


if __name__ == "__main__":
    main()
