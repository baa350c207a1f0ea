"""An upgrade of Calliope or of the compiler replays no aggregate, and the last release reads labelled snapshots."""

import os
import py_compile
import subprocess
import sys

import pytest

from tests.helpers import bank
from tests.helpers.bank import printed
from tests.integration.releases.driver import PATIENCE_SECONDS

pytestmark = pytest.mark.slow


@pytest.fixture
def run(tmp_path):
    def run(release, *arguments, program=(bank.__file__,)):
        command = [sys.executable, "-P", *program, *arguments]
        environment = os.environ | {"PYTHONPATH": str(release), "PYTHONHASHSEED": "random"}
        return subprocess.check_output(command, cwd=tmp_path, env=environment, timeout=PATIENCE_SECONDS, text=True)

    return run


def test_an_upgrade_replays_nothing_but_a_later_correction_does(run, old, new):
    run(old, "0", "book")
    assert run(new, "0", "load") == printed(600)
    assert run(new, "30", "load") == printed(420, 6)


def test_the_last_release_loads_new_snapshots_whose_events_were_deleted(run, old, new):
    run(new, "0", "book", "delete")
    assert run(old, "0", "load", "book") == printed(600)
    assert run(new, "0", "load") == printed(1200)


def test_a_program_without_source_shares_snapshots_and_notices_a_correction(run, new, tmp_path):
    """It imitates a frozen one, with other bytecode. `tests/desktop` has the same steps with PyInstaller."""
    py_compile.compile(bank.__file__, str(tmp_path / "bank.pyc"), dfile="bank.py", optimize=2)
    frozen = ["-c", "import runpy, sys; sys.frozen = True; runpy.run_path('bank.pyc', run_name='__main__')"]
    run(new, "0", "book")
    assert run(new, "0", "load", "book", program=frozen) == printed(600)
    assert run(new, "0", "load", program=frozen) == printed(1200)
    assert run(new, "30", "load", program=frozen) == printed(840, 12)
