"""Chooses the heavy tests that CI has time for: first those of the changed files, then others, which change each day.

A test is *light* if it is in one of `LIGHT_FOLDERS` and has no marker `soak`. All other tests are *heavy*: they start
processes, simulate clusters or draw many examples. With `--part`, a run has every light test, and the heavy tests of as
many files as fit into `BUDGET_SECONDS`:

1. the files that concern the latest commits, the nearest first (`related.py`);
2. the other files, in an order that the part's number draws.

`--part=latest` takes that number from the day of the latest commit. So a commit always gets the same tests, and a run
before a push tests what CI tests afterwards. If the first kind does not fit, the run says how many are left out.

`seconds.json` has the time of each file's heavy tests. `--weigh` updates it for the files that have run.
"""

import json
import subprocess
from collections import Counter
from hashlib import sha256
from pathlib import Path

import pytest

from tests.helpers.related import distances

LIGHT_FOLDERS = ("tests/architecture/", "tests/contract/", "tests/unit/")
SECONDS_FILE = "tests/helpers/seconds.json"

BUDGET_SECONDS = 1000
"""The sum over all workers. Four workers on two cores need about a quarter of it."""

NEW_FILE_SECONDS = 10
"""The guess for a file that has not been weighed."""

LATEST_SECONDS = 4 * 3600
"""The latest commits are those of this time before the newest commit."""

DAY_SECONDS = 24 * 3600


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", help="'latest' or a number: which heavy tests run; see tests/helpers/rotation.py")
    parser.addoption("--weigh", action="store_true", help=f"note the time of the heavy tests in {SECONDS_FILE}")


def pytest_configure(config: pytest.Config) -> None:
    if part := config.getoption("part"):
        if part != "latest" and not part.isdecimal():
            raise pytest.UsageError(f"--part must be 'latest' or a number, not {part!r}")
        config.pluginmanager.register(Rotation(config.rootpath, part))
    if config.getoption("weigh") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Scales(config.rootpath))


def stored_seconds(root: Path) -> dict[str, int]:
    return json.loads((root / SECONDS_FILE).read_text(encoding="utf-8"))


def heavy_files(root: Path) -> list[str]:
    """Return the test files that can have heavy tests."""
    files = sorted(path.relative_to(root).as_posix() for path in root.glob("tests/**/test_*.py"))
    return [file for file in files if _is_heavy(file, has_soak="soak" in (root / file).read_text(encoding="utf-8"))]


def chosen_files(seconds: dict[str, int], related: dict[str, int], part: int) -> set[str]:
    """Return the files that fit into the budget, given the time of each and the distance of the related ones."""

    def turn(file: str) -> tuple[float, bytes]:
        return related.get(file, float("inf")), sha256(f"{part} {file}".encode()).digest()

    chosen, left = set(), BUDGET_SECONDS
    for file in sorted(seconds, key=turn):
        if seconds[file] <= left or not chosen:
            chosen.add(file)
            left -= seconds[file]
    return chosen


def _is_heavy(file: str, *, has_soak: bool) -> bool:
    return has_soak or not file.startswith(LIGHT_FOLDERS)


class Rotation:
    """A plugin for pytest that leaves out the heavy tests for which there is no time."""

    def __init__(self, root: Path, part: str) -> None:
        self._root = root
        newest_seconds = int(self._git_log("-1", "--format=%ct"))
        self._part = newest_seconds // DAY_SECONDS if part == "latest" else int(part)
        changed = self._git_log(f"--since=@{newest_seconds - LATEST_SECONDS}", "--format=", "--name-only")
        stored = stored_seconds(root)
        self._seconds = {file: stored.get(file, NEW_FILE_SECONDS) for file in heavy_files(root)}
        self._related = distances(root, set(changed.splitlines()), self._seconds)
        self._chosen = chosen_files(self._seconds, self._related, self._part)

    def pytest_report_header(self) -> list[str]:
        near, far = self._chosen & self._related.keys(), self._chosen - self._related.keys()
        lines = [f"heavy tests: part {self._part}, {len(near)} files for the latest commits and {len(far)} others"]
        if missing := len(self._related) - len(near):
            lines.append(f"there is no time for {missing} more files of these commits; `make test-all long` runs all")
        return lines

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        """Do not even import a file whose tests are all left out: each worker would pay for that."""
        if not collection_path.match("test_*.py"):
            return None
        file = self._name_of(collection_path)
        return None if file.startswith(LIGHT_FOLDERS) or file in self._chosen else True

    @pytest.hookimpl(trylast=True)  # after the selection of variants, which must not depend on the part
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        config.hook.pytest_deselected(items=[item for item in items if not self._runs(item)])
        items[:] = filter(self._runs, items)

    def _runs(self, item: pytest.Item) -> bool:
        file = self._name_of(item.path)
        return file in self._chosen or not _is_heavy(file, has_soak=bool(item.get_closest_marker("soak")))

    def _name_of(self, path: Path) -> str:
        return path.relative_to(self._root).as_posix()

    def _git_log(self, *arguments: str) -> str:
        return subprocess.check_output(["git", "log", *arguments], cwd=self._root, text=True)


class Scales:
    """A plugin for pytest that stores how long the heavy tests of each file have taken."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._seconds: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        file = report.nodeid.partition("::")[0]
        if _is_heavy(file, has_soak="soak" in report.keywords):
            self._seconds[file] += report.duration

    def pytest_sessionfinish(self) -> None:
        seconds = stored_seconds(self._root) | {file: max(1, round(each)) for file, each in self._seconds.items()}
        kept = {file: seconds[file] for file in heavy_files(self._root) if file in seconds}
        (self._root / SECONDS_FILE).write_text(json.dumps(kept, indent=0) + "\n", encoding="utf-8")
