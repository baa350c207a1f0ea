"""Leaves out the test files that have passed, until something changes that they depend on: `--passed=FOLDER`.

The release check uses it, so a mended test repeats one file, and a stopped stage continues where it was.
A file depends on

* itself, and each test file that it or one of its helpers names as a module;
* the packages, the pins, the settings, and all that is in `tests/` but the test files;
* the manual, the examples, the notebooks and the benchmarks, if it or one of its helpers names any of them.

The tests of the repository itself depend on every file. The contents are those of Git's index, so commit first.
The files that failed last time run first.
"""

import json
import os
import re
import subprocess
from collections import Counter
from collections.abc import Iterable
from fnmatch import fnmatch
from functools import cache
from hashlib import sha256
from pathlib import Path

import pytest

FAILED = "failed"

READ_EVERYTHING = ("tests/architecture/", "tests/unit/test_rotation.py")

MEASURED_AFTERWARDS = {"CONTRIBUTING.md", "tests/helpers/seconds.json"}
"""These get the times of a check, and only the tests of the repository itself read them."""

_BESIDE = re.compile(r"(docs|examples|notebooks|benchmarks)/|(.*/)?[^/]+\.md$|mkdocs\.yml$")
_NAMES_BESIDE = re.compile(
    r"""\b(examples|notebooks|benchmarks)["'./]|from (examples|benchmarks) |\bdocs["'/]|\.md["']"""
)
_VARIABLE = re.compile(r"FULL|PYTEST_ADDOPTS|CALLIOPE_TEST_\w+")
_MODULE = re.compile(r"\btests(?:[./]\w+)+")
_IMPORT_FROM = re.compile(r"from (tests[.\w]*) import (\([^)]*\)|.*)")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--passed", type=Path, help="where to note the files that pass; see tests/helpers/passed.py")


def pytest_configure(config: pytest.Config) -> None:
    if (folder := config.getoption("passed")) is not None:
        config.pluginmanager.register(Passed(config, folder))


def keys_of_files(root: Path) -> dict[str, str]:
    """Return a hash for each test file, which changes with anything that the file depends on."""
    rows = subprocess.check_output(["git", "ls-files", "--stage", "-z"], cwd=root, text=True).split("\0")[:-1]
    blobs = {name: head for head, _, name in (row.partition("\t") for row in rows)}

    def hash_of(names: Iterable[str], *others: str) -> str:
        return sha256(repr([*((name, blobs[name]) for name in sorted(names)), *others]).encode()).hexdigest()

    @cache
    def read(name: str) -> tuple[set[str], bool]:
        """Return the modules that a module names, and whether it names something beside the packages."""
        text = (root / name).read_text(encoding="utf-8")
        modules = _MODULE.findall(text)
        modules += [f"{at}.{each}" for at, names in _IMPORT_FROM.findall(text) for each in re.findall(r"\w+", names)]
        paths = {module.replace(".", "/") + ".py" for module in modules}
        return paths & blobs.keys(), _NAMES_BESIDE.search(text) is not None

    def key_of(file: str) -> str:
        if file.startswith(READ_EVERYTHING):
            return everything
        # Without the topmost conftest.py: it imports this module, whose patterns would count as naming the manual.
        reached = {file, *(f"{folder}/conftest.py" for folder in Path(file).parents[:-2])} & blobs.keys()
        while more := set().union(*(read(name)[0] for name in reached)) - reached:
            reached |= more
        return hash_of(reached, shared, beside if any(read(name)[1] for name in reached) else "")

    tests = {name for name in blobs if name.startswith("tests/") and fnmatch(Path(name).name, "test_*.py")}
    rest = blobs.keys() - tests - MEASURED_AFTERWARDS
    others = set(filter(_BESIDE.match, rest))
    everything, shared, beside = hash_of(blobs), hash_of(rest - others), hash_of(others)
    return {file: key_of(file) for file in tests}


def _name_of_run(config: pytest.Config) -> str:
    """Return a hash of the arguments and variables that decide which tests of a file run, and how."""
    arguments = re.sub(r"(^| )-n \d+", "", " ".join(config.invocation_params.args))
    variables = sorted((name, value) for name, value in os.environ.items() if value and _VARIABLE.fullmatch(name))
    return sha256(repr([arguments, variables]).encode()).hexdigest()[:16]


class Passed:
    """A plugin for pytest. Each kind of run has its own notes."""

    def __init__(self, config: pytest.Config, folder: Path) -> None:
        self._root = config.rootpath
        self._open: Counter[str] = Counter()
        self._failed: set[str] = set()
        self._is_worker = hasattr(config, "workerinput")
        if self._is_worker:
            self._left_out, self._first = map(set, config.workerinput["passed"])
            return
        self._path = folder / f"{_name_of_run(config)}.json"
        self._notes = json.loads(self._path.read_text(encoding="utf-8")) if self._path.exists() else {}
        self._keys = keys_of_files(self._root)
        self._left_out = {file for file, key in self._keys.items() if self._notes.get(file) == key}
        self._first = {file for file, note in self._notes.items() if note == FAILED}

    def pytest_report_header(self) -> str:
        return f"{len(self._left_out)} files have passed before, and are left out"

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node) -> None:
        """Give all workers the same lists, also one that replaces a crashed worker."""
        node.workerinput["passed"] = [sorted(self._left_out), sorted(self._first)]

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        return collection_path.relative_to(self._root).as_posix() in self._left_out or None

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]):
        yield
        items.sort(key=lambda item: _file_of(item.nodeid) not in self._first)
        self._open = Counter(_file_of(item.nodeid) for item in items)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: list[str]) -> None:
        self._open = self._open or Counter(map(_file_of, ids))

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """With workers, the other tests of a file run although one of its classes cannot be collected."""
        if report.failed and not self._is_worker:
            self._note_failure(_file_of(report.nodeid))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._is_worker:
            return
        file = _file_of(report.nodeid)
        self._open[file] -= report.when == "teardown"
        if report.failed:
            self._note_failure(file)
        elif not self._open[file] and file not in self._failed and file in self._keys:
            self._note(file, self._keys[file])

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self._left_out and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK

    def _note_failure(self, file: str) -> None:
        self._failed.add(file)
        self._note(file, FAILED)

    def _note(self, file: str, result: str) -> None:
        self._notes[file] = result
        self._path.parent.mkdir(parents=True, exist_ok=True)
        (new := self._path.with_suffix(".new")).write_text(json.dumps(self._notes), encoding="utf-8")
        new.replace(self._path)  # a run may be stopped at any moment


def _file_of(test_id: str) -> str:
    return test_id.partition("::")[0]
