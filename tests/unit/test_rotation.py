"""CI runs every light test, then the heavy tests of the changed files, then others, as far as its time reaches."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.related import HEADING, distances, is_in, row_of, table_of
from tests.helpers.rotation import (
    BUDGET_SECONDS,
    DAY_SECONDS,
    NEW_FILE_SECONDS,
    SECONDS_FILE,
    chosen_files,
    heavy_files,
    stored_seconds,
)

pytestmark = [
    pytest.mark.slow,
    # Only CI rotates tests, and CI has the locked pytest.
    pytest.mark.skipif(pytest.version_tuple < (8, 1), reason="listing the ids needs `verbosity_test_cases`"),
]

ROOT = Path(__file__).parents[2]
START_SECONDS = 20_000 * DAY_SECONDS

HEAVY_FILES = [f"tests/integration/{letter}/test_it.py" for letter in "abcdefgh"]
UNIT = "tests/unit/test_unit.py"
TABLE = f"""{HEADING}

| source | nearest tests | also |
|---|---|---|
| `shop` | `unit` | `integration/a` |
| `shop/till`, `shop/stock.py` | `integration/b` | `integration/c`, `integration/d` |
"""


def commit(folder: Path, files: dict[str, str], *, day: int) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    time = f"@{START_SECONDS + day * DAY_SECONDS} +0000"
    environment = os.environ | {"GIT_AUTHOR_DATE": time, "GIT_COMMITTER_DATE": time}
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for command in (["init", "-q"], ["add", *files], ["commit", "-qm", "Change"]):
        subprocess.run([*git, *command], cwd=folder, env=environment, check=True)


def output_of_collection(folder: Path, *arguments: str) -> list[str]:
    command = [sys.executable, "-m", "pytest", "--co", "-o", "verbosity_test_cases=-1", *arguments]
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.check_output(command, cwd=folder, env=environment, text=True).splitlines()


def run_by_ci(folder: Path) -> tuple[set[str], bool]:
    """Return the files whose heavy tests are collected, and whether the run says that it leaves out related ones."""
    lines = output_of_collection(folder, "--import-mode=importlib", "-p", "tests.helpers.rotation", "--part=latest")
    lines.remove(f"{UNIT}::test_light")
    return {line.partition("::")[0] for line in lines if "::" in line}, any("no time for" in line for line in lines)


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """A project in which CI has time for three files."""
    files = dict.fromkeys(HEAVY_FILES, "def test_it(): ...\n") | {
        HEAVY_FILES[7]: "def test_it(): patch('shop.till.prices.TAX')\n",
        UNIT: "import pytest\n\ndef test_light(): ...\n\n@pytest.mark.soak\ndef test_long(): ...\n",
        "pytest.ini": "[pytest]\nmarkers = soak\n",
        "tests/README.md": TABLE,
        SECONDS_FILE: json.dumps(dict.fromkeys([*HEAVY_FILES, UNIT], BUDGET_SECONDS // 3)),
    }
    commit(tmp_path, files, day=0)
    return tmp_path


@pytest.mark.parametrize(
    ("changed", "letters", "lacks_time"),
    [
        (["shop/till/lock.py"], "bcd", False),
        (["shop/stock.py"], "bcd", False),
        (["shop/till/prices.py"], "hbc", True),
        (["shop/till/lock.py", HEAVY_FILES[4], HEAVY_FILES[5]], "efb", True),
    ],
)
def test_the_nearest_tests_of_the_latest_commits_get_the_time(repository, changed, letters, lacks_time):
    commit(repository, dict.fromkeys(changed, "def test_it(): pass\n"), day=1)
    commit(repository, {"README.md": "a later commit"}, day=1)

    assert run_by_ci(repository) == ({f"tests/integration/{letter}/test_it.py" for letter in letters}, lacks_time)


def test_other_files_get_the_time_that_is_left(repository):
    commit(repository, {"shop/shelf.py": ""}, day=1)

    files, lacks_time = run_by_ci(repository)
    assert {UNIT, HEAVY_FILES[0]} < files
    assert (len(files), lacks_time) == (3, False)


def test_weighing_replaces_the_time_of_the_files_that_ran(repository):
    command = [sys.executable, "-m", "pytest", "-p", "tests.helpers.rotation", "--weigh", HEAVY_FILES[0]]
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    before = stored_seconds(repository)
    subprocess.run(command, cwd=repository, env=environment, check=True)

    assert stored_seconds(repository) == before | {HEAVY_FILES[0]: 1}


def seconds_of_this_project() -> dict[str, int]:
    stored = stored_seconds(ROOT)
    return {file: stored.get(file, NEW_FILE_SECONDS) for file in heavy_files(ROOT)}


def test_each_file_gets_its_turn_without_a_change():
    seconds = seconds_of_this_project()

    assert set().union(*(chosen_files(seconds, {}, day) for day in range(365))) == set(seconds)


def test_a_change_of_the_lock_meets_its_tests_on_every_day():
    seconds = seconds_of_this_project()
    related = distances(ROOT, {"calliope/stores/postgres/writing/lock.py"}, seconds)
    wanted = {file for file in seconds if is_in(file, "tests/integration/postgres")}

    assert wanted
    assert all(wanted <= chosen_files(seconds, related, day) for day in range(10))


def test_the_table_has_each_source_file_and_each_folder_of_heavy_tests():
    table = table_of(ROOT)
    named = {path for row in table.values() for path in row}
    sources = subprocess.check_output(["git", "ls-files", "calliope", "crdts", "replication"], cwd=ROOT, text=True)
    own_targets = ("tests/desktop/", "tests/windows/")
    heavy = [file for file in heavy_files(ROOT) if not file.startswith(own_targets)]

    assert [path for path in [*table, *named] if not (ROOT / path).exists()] == []
    assert [file for file in sources.splitlines() if not row_of(file, table)] == []
    assert [file for file in heavy if not any(is_in(file, path) for path in named)] == []


def test_a_test_has_the_same_id_alone_and_in_a_whole_run():
    file = "tests/integration/releases/test_mixed_clusters.py"
    alone = output_of_collection(ROOT, "-p", "anyio", file)
    # A folder above makes pytest load the conftest.py of the file later, as in a whole run.
    others = [f"--ignore={path}" for path in ROOT.glob("tests/integration/**/test_*.py") if path != ROOT / file]
    together = output_of_collection(ROOT, "-p", "anyio", "tests/integration", *others)

    ids = [line for line in alone if line.startswith(file)]
    assert ids
    assert ids == [line for line in together if line.startswith(file)]
