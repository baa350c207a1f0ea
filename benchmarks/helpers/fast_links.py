"""The part `fast` of `python -m benchmarks.links`: two nodes on SQLite and the loopback interface, a process each.

The releases take turns, and each figure is the minimum over the rounds. CPU time is that of both processes; other
programs disturb it much less than they disturb the time on the clock.
"""

import shutil
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

from benchmarks.helpers.setting import Setting
from tests.integration.releases.backlogs import DEFAULTS
from tests.integration.releases.driver import LAST_RELEASE, THIS_RELEASE, Replica, Site, checked_out, site_in

BACKLOGS = {
    "small events": (10_000, 50, False),
    "texts of 50 KB": (600, 50_000, True),
    "random events of 500 KB": (128, 500_000, False),
}
"""How many events, their size, and whether they are text."""

Measure = Callable[[], tuple[float, float]]
"""Returns the seconds of CPU time, and those on the clock."""


def compare(setting: Setting) -> None:
    with setting.folder() as folder:
        releases = [THIS_RELEASE]
        try:
            releases.append(checked_out(LAST_RELEASE, folder / "release"))
        except RuntimeError:
            print("\nThe comparison with the last release is skipped: it needs the git history.")
        print(f"\nOn a fast link: the best of {setting.rounds} rounds, beside {LAST_RELEASE}. The goal is ≤ 1.10 x.")
        for name, (full, size, is_text) in BACKLOGS.items():
            count = setting.count(full)
            journals = [_journal(folder / f"{name} {n}", each, count, size, is_text) for n, each in enumerate(releases)]
            measures = [partial(_catching_up, setting, *each) for each in zip(releases, journals, strict=True)]
            _show(f"catching up on {count:,} {name}", measures, setting.rounds)
        _show("a write at two replicas", [partial(_writing, setting, each) for each in releases], setting.rounds)


def _show(what: str, measures: list[Measure], rounds: int) -> None:
    figures = {measure: [] for measure in measures}
    for number in range(rounds):
        for measure in measures[:: -1 if number % 2 else 1]:
            figures[measure].append(measure())
    ours, *old = [[min(column) for column in zip(*each, strict=True)] for each in figures.values()]
    cells = [
        f"{name} {ours[place] * 1000:8,.2f} ms" + "".join(f" {ours[place] / each[place]:5.2f} x" for each in old)
        for place, name in enumerate(["CPU", "clock"])
    ]
    print(f"  {what:<46}{'    '.join(cells)}", flush=True)


def _sender(site: Site, release: Path) -> Replica:
    """Start a node whose peer never answers, so that it keeps its whole log."""
    return site.node("sender", peers=[site.node("absent")], keys=None).start(release, settings=DEFAULTS)


def _receiver(site: Site, release: Path, sender: Replica) -> Replica:
    return site.node("receiver", peers=[sender], listen=None, keys=None).start(release, settings=DEFAULTS)


def _journal(folder: Path, release: Path, count: int, size: int, is_text: bool) -> Path:
    folder.mkdir()
    with site_in(folder, prints_logs=False) as site:
        _sender(site, release).do("attach", count, size, is_text=is_text)
    return folder


def _catching_up(setting: Setting, release: Path, journal: Path) -> tuple[float, float]:
    with setting.folder() as folder, site_in(folder, prints_logs=False) as site:
        shutil.copytree(journal, folder, dirs_exist_ok=True)
        sender = _sender(site, release)
        _rest(sender)
        held, before = sender.do("held"), sender.do("cpu_seconds")
        receiver = _receiver(site, release, sender)
        began = time.monotonic()
        receiver.do("wait_until_holding", held)
        seconds = time.monotonic() - began
        return receiver.do("cpu_seconds") + sender.do("cpu_seconds") - before, seconds


def _rest(replica: Replica) -> None:
    """Wait until a node has done what follows its start."""
    before = -1.0
    while (spent := replica.do("cpu_seconds")) - before > 0.02:
        before = spent
        time.sleep(0.3)


def _writing(setting: Setting, release: Path) -> tuple[float, float]:
    """Return the mean CPU time of a write, and the median of its latency."""
    with setting.folder() as folder, site_in(folder, prints_logs=False) as site:
        sender = _sender(site, release)
        nodes = sender, _receiver(site, release, sender)
        sender.do("count", 20, 2)
        before = sum(node.do("cpu_seconds") for node in nodes)
        seconds = sender.do("count", setting.count(500), 2)
        return (sum(node.do("cpu_seconds") for node in nodes) - before) / len(seconds), median(seconds)
