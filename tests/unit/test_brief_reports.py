"""A worker that reports briefly still reports every failure, in whichever phase of a test."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]

CONFTEST = """
from tests.helpers import brief_reports, passed

def pytest_addoption(pluginmanager):
    pluginmanager.register(brief_reports)
    pluginmanager.register(passed)

def pytest_terminal_summary(terminalreporter):
    reports = [report for each in terminalreporter.stats.values() for report in each]
    terminalreporter.line(f"phases: {[r.when for r in reports if r.nodeid.endswith('test_passes')]}")
"""

TESTS = """
import pytest

pytestmark = pytest.mark.quick

@pytest.fixture
def before(): raise OSError

@pytest.fixture
def after():
    yield
    raise OSError

def test_passes(): ...
def test_fails(): raise OSError
def test_fails_before(before): ...
def test_fails_after(after): ...
@pytest.mark.skip
def test_is_skipped(): ...
"""


@pytest.mark.parametrize(("options", "phases"), [([], ["call"]), (["--durations=0"], ["setup", "teardown", "call"])])
def test_only_the_phases_around_a_test_that_passes_are_left_out(tmp_path: Path, options, phases):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = quick\n")
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_it.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-p", "xdist.plugin", "-n", "1", *options]
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}

    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=120, check=False
    )

    assert done.returncode == 1, done.stderr
    assert "1 failed, 2 passed, 1 skipped, 2 errors" in done.stdout
    assert f"phases: {phases}" in done.stdout
