"""Workers of two releases share a view and an aggregate, and their records of handled types and commands."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.releases.driver import PATIENCE_SECONDS

pytestmark = pytest.mark.soak


def work(release: Path, folder: Path, command_id: str, seats: int, *handled: str) -> list[object]:
    """Return the state of the aggregate, the total of the view, and the seats that the handlers got."""
    command = [sys.executable, Path(__file__).with_name("seats_worker.py"), folder, command_id, str(seats), *handled]
    environment = os.environ | {"PYTHONPATH": str(release)}
    ended = subprocess.run(command, env=environment, capture_output=True, timeout=PATIENCE_SECONDS, check=False)
    assert (ended.returncode, ended.stderr.decode()) == (0, "")
    return json.loads(ended.stdout)


def test_both_releases_take_turns_and_a_later_handler_gets_its_events(releases, new, tmp_path):
    first, second = releases
    assert work(first, tmp_path, "a", 5, "Sold") == [5, 5, [5]]
    assert work(second, tmp_path, "a", 5, "Sold") == [5, 5, []]
    assert work(second, tmp_path, "b", -2, "Sold") == [3, 5, []]
    assert work(first, tmp_path, "c", 1, "Sold") == [4, 6, [1]]
    assert work(new, tmp_path, "b", -2, "Sold", "Refunded") == [4, 4, [5, -2, 1]]
