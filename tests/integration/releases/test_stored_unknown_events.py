"""What 0.3.0 has written to a view or a snapshot hides no unknown event."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.releases.driver import PATIENCE_SECONDS

pytestmark = [pytest.mark.slow, pytest.mark.releases("0.3.0")]


def first_shown(release: Path, folder: Path, words: str) -> str:
    command = [sys.executable, Path(__file__).with_name("unknown_worker.py"), folder, *words.split()]
    output = subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(release)}, timeout=PATIENCE_SECONDS)
    return json.loads(output)[0]


def test_a_view_heals_although_the_old_release_has_rebuilt_it(old, new, tmp_path):
    first_shown(old, tmp_path, "writes Noted Locked")
    assert first_shown(new, tmp_path, "catches_up Noted UnknownEvent") == "UnknownEvent"
    assert first_shown(old, tmp_path, "catches_up Noted") == "Noted"
    assert first_shown(new, tmp_path, "catches_up Noted Locked UnknownEvent") == "Locked"


def test_a_snapshot_of_the_old_release_hides_no_unknown_event(old, new, tmp_path):
    first_shown(old, tmp_path, "writes Noted Locked")
    assert first_shown(new, tmp_path, "loads Noted UnknownEvent") == "UnknownEvent"
