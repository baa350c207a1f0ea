"""A test file that has passed runs again only after a change of something that it depends on."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.passed import keys_of_files

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]

PLAIN, READER, LAYOUT = "tests/unit/test_plain.py", "tests/unit/test_reader.py", "tests/architecture/test_layout.py"
PASSES = "def test_it(): pass\n"
FILES = {
    "pytest.ini": "",
    "shop/till.py": "",
    "docs/guide.md": "",
    "tests/helpers/pages.py": 'FOLDER = "docs"\n',
    PLAIN: PASSES,
    READER: "def later():\n    from tests.helpers import pages\n" + PASSES,
    LAYOUT: PASSES,
}


def stage(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    for command in (["init", "-q"], ["add", *files]):
        subprocess.run(["git", *command], cwd=folder, check=True)


@pytest.mark.parametrize(
    ("changed", "repeated"),
    [
        (PLAIN, {PLAIN, LAYOUT}),
        ("docs/guide.md", {READER, LAYOUT}),
        ("shop/till.py", {PLAIN, READER, LAYOUT}),
        ("tests/helpers/pages.py", {PLAIN, READER, LAYOUT}),
        ("CONTRIBUTING.md", {LAYOUT}),
        ("tests/helpers/seconds.json", {LAYOUT}),
        ("constraints.txt", {PLAIN, READER, LAYOUT}),
    ],
)
def test_a_change_voids_the_files_that_depend_on_it(tmp_path, changed, repeated):
    stage(tmp_path, FILES)
    before = keys_of_files(tmp_path)
    stage(tmp_path, {changed: FILES.get(changed, "") + "# changed\n"})
    assert {file for file, key in keys_of_files(tmp_path).items() if key != before[file]} == repeated


def run(folder, workers="1", **variables):
    """Return the exit code, and the file of each test that has passed."""
    plugins = ["-p", "xdist", "-p", "tests.helpers.passed", "--passed=notes"]
    command = [sys.executable, "-m", "pytest", *plugins, "-n", workers, "-rA", "tests/unit"]
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"} | variables
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    passed = [line.split()[1] for line in done.stdout.splitlines() if line.startswith("PASSED ")]
    return done.returncode, [test.partition("::")[0] for test in passed]


@pytest.mark.parametrize("workers", ["0", "1"])
def test_only_files_that_have_passed_as_a_whole_are_left_out(tmp_path, workers):
    files = {name: text for name, text in FILES.items() if "helpers" not in name}
    stage(tmp_path, files | {READER: "def test_first(): assert False\n" + PASSES})
    assert run(tmp_path, workers) == (pytest.ExitCode.TESTS_FAILED, [PLAIN, READER])
    assert run(tmp_path, workers) == (pytest.ExitCode.TESTS_FAILED, [READER])
    stage(tmp_path, {READER: PASSES, "shop/till.py": "# changed\n"})
    assert run(tmp_path, workers) == (pytest.ExitCode.OK, [READER, PLAIN])
    assert run(tmp_path, workers) == (pytest.ExitCode.OK, [])


def test_a_file_with_a_class_that_cannot_be_collected_has_not_passed(tmp_path):
    broken = "import pytest\nclass TestBroken:\n    @pytest.mark.parametrize('a', [1])\n    def test_it(self): pass\n"
    stage(tmp_path, {"pytest.ini": "", PLAIN: broken + PASSES})
    assert run(tmp_path) == run(tmp_path) == (pytest.ExitCode.TESTS_FAILED, [PLAIN])


def test_more_seeds_repeat_a_file_but_other_workers_do_not(tmp_path):
    stage(tmp_path, {"pytest.ini": "", PLAIN: PASSES})
    assert run(tmp_path, FULL="") == (pytest.ExitCode.OK, [PLAIN])
    assert run(tmp_path, "0", FULL="") == (pytest.ExitCode.OK, [])
    assert run(tmp_path, "0", FULL="1") == (pytest.ExitCode.OK, [PLAIN])
