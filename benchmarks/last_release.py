"""The usual calls beside the last release, so that a new cost shows. It needs the git history."""

import json
import os
import subprocess
import sys
from pathlib import Path

from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import Benchmark, Row, Table, Unit
from tests.integration.releases.driver import LAST_RELEASE, THIS_RELEASE, checked_out

SPEED_MIN = 0.8
"""The lowest speed, as a share of that of the last release, that may still be noise."""


def usual_calls(setting: Setting) -> Table:
    """Measure both releases in turn, each in a process of its own."""
    with setting.folder() as folder:
        rounds = {THIS_RELEASE: [], checked_out(LAST_RELEASE, folder / "release"): []}
        for number in range(setting.rounds):
            for release in list(rounds)[:: -1 if number % 2 else 1]:
                rounds[release].append(_costs(setting, release))
    ours, theirs = rounds.values()
    rows = [Row("one of each", tuple(sum(each.values()) for each in ours))]
    for name in ours[0]:
        ratios = tuple(old[name] / new[name] for new, old in zip(ours, theirs, strict=True))
        rows.append(Row(name, tuple(each[name] for each in ours), ratios, SPEED_MIN))
    note = f"Our figures, and their ratios to the same call in {LAST_RELEASE}. In memory, unless a row says SQLite."
    return Table(
        f"CPU time of the usual calls, beside {LAST_RELEASE}", Unit("µs", lower_is_better=True), tuple(rows), note
    )


def _costs(setting: Setting, release: Path) -> dict[str, float]:
    with setting.folder() as folder:
        command = [sys.executable, "-m", "benchmarks.helpers.usual_calls", folder.absolute(), str(setting.count(600))]
        environment = os.environ | {"PYTHONPATH": str(THIS_RELEASE)}  # the current directory comes first
        return json.loads(subprocess.check_output(command, cwd=release, env=environment))


BENCHMARKS: tuple[Benchmark, ...] = (usual_calls,)
