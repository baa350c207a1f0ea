"""An upgrade of Calliope or of the compiler replays no aggregate, and the last release reads labelled snapshots."""

import os
import subprocess
import sys

import pytest

from tests.helpers import bank
from tests.helpers.bank import printed
from tests.integration.releases.driver import PATIENCE_SECONDS

pytestmark = pytest.mark.slow


@pytest.fixture
def run(tmp_path):
    def run(release, *arguments, flags=()):
        command = [sys.executable, "-P", *flags, bank.__file__, *arguments]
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


def test_a_program_with_other_bytecode_uses_the_snapshots(run, new):
    run(new, "0", "book")
    assert run(new, "0", "load") == printed(600)
    assert run(new, "0", "load", flags=["-OO"]) == printed(600)
