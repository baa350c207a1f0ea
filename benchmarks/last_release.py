"""The usual calls beside the last release, so that a new cost shows. It needs the git history."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from subprocess import PIPE

from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import Benchmark, Row, Table, Unit
from tests.integration.releases.driver import LAST_RELEASE, THIS_RELEASE, checked_out

SPEED_MIN = 0.95
"""The lowest speed that is acceptable, as a share of that of the last release."""

TURN_SECONDS = 0.02
TURNS_OF_A_ROUND = 4
"""A machine's speed drifts within seconds. So the releases take short turns, and each ratio is from one pair."""

Measure = Callable[[str, int], float]


def usual_calls(setting: Setting) -> Table:
    """Measure both releases in turn, each in a process of its own."""
    with (
        setting.folder() as folder,
        _process(setting, THIS_RELEASE) as (names, ours),
        _process(setting, checked_out(LAST_RELEASE, folder / "release")) as (_, theirs),
    ):
        rows = [_row(setting, name, ours, theirs) for name in names]
    total = Row("one of each", tuple(map(sum, zip(*(row.figures for row in rows), strict=True))))
    note = f"Our figures, and their ratios to the same call in {LAST_RELEASE}. On SQLite, unless a row says otherwise."
    title = f"CPU time of the usual calls, beside {LAST_RELEASE}"
    return Table(title, Unit("µs", lower_is_better=True), (total, *rows), note)


def _row(setting: Setting, name: str, ours: Measure, theirs: Measure) -> Row:
    """A first call is not counted, because it imports modules and fills caches. The next one gives a turn's length."""
    microseconds = [min(measure(name, 1), measure(name, 1)) for measure in (ours, theirs)]
    count = setting.count(round(TURN_SECONDS * 1e6 / max(1, *microseconds)))
    costs: dict[Measure, list[float]] = {ours: [], theirs: []}
    for turn in range(setting.rounds * setting.count(TURNS_OF_A_ROUND)):
        for measure in list(costs)[:: -1 if turn % 2 else 1]:
            costs[measure].append(measure(name, count))
    ratios = [old / new for new, old in zip(costs[ours], costs[theirs], strict=True)]

    def of_rounds(figures: list[float]) -> tuple[float, ...]:
        return tuple(median(figures[number :: setting.rounds]) for number in range(setting.rounds))

    return Row(name, of_rounds(costs[ours]), of_rounds(ratios), SPEED_MIN)


@contextmanager
def _process(setting: Setting, release: Path) -> Iterator[tuple[list[str], Measure]]:
    """Yield the names of the calls, and a function that returns the microseconds of one."""

    def measure(name: str, count: int) -> float:
        print(json.dumps([name, count]), file=process.stdin, flush=True)
        return float(process.stdout.readline())

    with setting.folder() as folder:
        command = [sys.executable, "-m", "benchmarks.helpers.usual_calls", folder.absolute()]
        environment = os.environ | {"PYTHONPATH": str(THIS_RELEASE)}  # the current directory comes first
        with subprocess.Popen(command, cwd=release, env=environment, stdin=PIPE, stdout=PIPE, text=True) as process:
            yield json.loads(process.stdout.readline()), measure


BENCHMARKS: tuple[Benchmark, ...] = (usual_calls,)
