"""Divides the heavy tests into parts, of which CI runs one. The part changes each day.

A test is *light* if it is in one of `LIGHT_FOLDERS` and has no marker `soak`. All other tests are *heavy*: they start
processes, simulate clusters or draw many examples. With `--part`, a run has

* every light test;
* the heavy tests of the files in that part. A hash of its path assigns a file to a part, so a new file moves no other;
* the heavy tests of the files that the latest commits have changed. A commit that changes more than `SWEEP_FILES` test
  files, such as the renaming of a helper, adds none: they would take CI an hour. Run `make release-check` after it.

`--part=latest` takes the part from the day of the latest commit. So a commit always gets the same part, and a run
before a push tests what CI tests afterwards.

Choosing tests by their imports would not help: nearly every change touches a module that `Node` imports.
"""

import subprocess
import zlib
from pathlib import Path

import pytest

PARTS = 4
LIGHT_FOLDERS = ("tests/architecture/", "tests/contract/", "tests/unit/")

LATEST_SECONDS = 4 * 3600
"""The latest commits are those of this time before the newest commit."""

SWEEP_FILES = 50

DAY_SECONDS = 24 * 3600


def pytest_addoption(parser: pytest.Parser) -> None:
    parts = [str(number) for number in range(1, PARTS + 1)]
    parser.addoption("--part", choices=["latest", *parts], help="which heavy tests run; see tests/helpers/rotation.py")


def pytest_configure(config: pytest.Config) -> None:
    if part := config.getoption("part"):
        config.pluginmanager.register(Rotation(config.rootpath, part))


def part_of(file: str) -> int:
    """Return the part of a test file, given its path from the root of the repository."""
    return zlib.crc32(file.encode()) % PARTS + 1


class Rotation:
    """A plugin for pytest that leaves out the heavy tests of the other parts."""

    def __init__(self, root: Path, part: str) -> None:
        self._root = root
        newest_seconds = int(self._git_log("-1", "--format=%ct"))
        self._part = newest_seconds // DAY_SECONDS % PARTS + 1 if part == "latest" else int(part)
        since = f"--since=@{newest_seconds - LATEST_SECONDS}"
        commits = self._git_log(since, "--format=%x00", "--name-only", "--", "tests/**/test_*.py").split("\0")
        self._changed = {file for files in map(str.split, commits) if len(files) <= SWEEP_FILES for file in files}

    def pytest_report_header(self) -> str:
        others = sum(part_of(file) != self._part for file in self._changed)
        return f"heavy tests: part {self._part} of {PARTS}, and {others} more files that the latest commits changed"

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        """Do not even import a file whose tests are all left out: each worker would pay for that."""
        if not collection_path.match("test_*.py"):
            return None
        file = self._name_of(collection_path)
        return None if file.startswith(LIGHT_FOLDERS) or self._runs_whole(file) else True

    @pytest.hookimpl(trylast=True)  # after the selection of variants, which must not depend on the part
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        config.hook.pytest_deselected(items=[item for item in items if not self._runs(item)])
        items[:] = filter(self._runs, items)

    def _runs(self, item: pytest.Item) -> bool:
        file = self._name_of(item.path)
        is_light = file.startswith(LIGHT_FOLDERS) and not item.get_closest_marker("soak")
        return is_light or self._runs_whole(file)

    def _runs_whole(self, file: str) -> bool:
        return part_of(file) == self._part or file in self._changed

    def _name_of(self, path: Path) -> str:
        return path.relative_to(self._root).as_posix()

    def _git_log(self, *arguments: str) -> str:
        return subprocess.check_output(["git", "log", *arguments], cwd=self._root, text=True)
