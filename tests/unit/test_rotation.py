"""CI runs every light test and every changed file, and each other heavy test in one of its parts."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.rotation import DAY_SECONDS, PARTS, SWEEP_FILES, part_of

pytestmark = [
    pytest.mark.slow,
    # Only CI rotates tests, and CI has the locked pytest.
    pytest.mark.skipif(pytest.version_tuple < (8, 1), reason="listing the ids needs `verbosity_test_cases`"),
]

ROOT = Path(__file__).parents[2]
START_SECONDS = 20_000 * DAY_SECONDS

HEAVY_FILES = [f"tests/integration/test_{letter}.py" for letter in "abcdefgh"]
LIGHT = "tests/unit/test_unit.py::test_light"
HEAVY = ["tests/unit/test_unit.py::test_long", *(f"{file}::test_it" for file in HEAVY_FILES)]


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


def collected(folder: Path) -> list[str]:
    lines = output_of_collection(folder, "-p", "tests.helpers.rotation", "--part=latest")
    assert any(line.startswith("heavy tests: part ") for line in lines)
    return [line for line in lines if "::" in line]


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    unit = "import pytest\n\ndef test_light(): ...\n\n@pytest.mark.soak\ndef test_long(): ...\n"
    files = dict.fromkeys(HEAVY_FILES, "def test_it(): ...\n")
    commit(tmp_path, files | {"tests/unit/test_unit.py": unit, "pytest.ini": "[pytest]\nmarkers = soak\n"}, day=0)
    return tmp_path


def test_days_in_a_row_run_each_heavy_test_once_and_each_light_test_always(repository):
    ran = []
    for day in range(1, PARTS + 1):
        commit(repository, {"README.md": str(day)}, day=day)
        ran += collected(repository)

    assert sorted(ran) == sorted([LIGHT] * PARTS + HEAVY)


def test_the_files_of_the_latest_commits_run_whatever_their_part(repository):
    commit(repository, dict.fromkeys(HEAVY_FILES, "def test_it(): pass\n"), day=1)
    commit(repository, {"README.md": "a later commit"}, day=1)

    assert {f"{file}::test_it" for file in HEAVY_FILES} <= set(collected(repository))


def test_a_commit_that_sweeps_over_many_files_adds_none_and_hides_no_other_commit(repository):
    swept = [f"tests/integration/test_swept_{number}.py" for number in range(SWEEP_FILES + 1)]
    commit(repository, dict.fromkeys(HEAVY_FILES, "def test_it(): pass\n"), day=1)
    commit(repository, dict.fromkeys(swept, "def test_it(): pass\n"), day=1)

    ran = {test.partition("::")[0] for test in collected(repository)}
    assert set(HEAVY_FILES) <= ran
    assert len({part_of(file) for file in ran.intersection(swept)}) == 1


def test_a_test_has_the_same_id_alone_and_in_a_whole_run():
    file = "tests/integration/releases/test_mixed_clusters.py"
    alone = output_of_collection(ROOT, "-p", "anyio", file)
    # A folder above makes pytest load the conftest.py of the file later, as in a whole run.
    others = [f"--ignore={path}" for path in ROOT.glob("tests/integration/**/test_*.py") if path != ROOT / file]
    together = output_of_collection(ROOT, "-p", "anyio", "tests/integration", *others)

    ids = [line for line in alone if line.startswith(file)]
    assert ids
    assert ids == [line for line in together if line.startswith(file)]
