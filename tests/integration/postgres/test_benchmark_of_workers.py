"""The benchmarks of one and of many workers, at a tiny size."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.crashes.watched_syncs import CAN_WATCH
from tests.integration.postgres.statements import PATIENCE_SECONDS

pytestmark = [pytest.mark.soak, pytest.mark.skipif(not CAN_WATCH, reason="needs Linux and a C compiler")]


def test_it_delays_the_server_and_reports_speeds_and_waits():
    sizes = ["--workers", "3", "--processes", "2", "--seconds", "1", "--rounds", "1", "--round-trip=3", "--sync=20"]
    command = [sys.executable, "-m", "benchmarks.many_workers", *sizes]
    text = subprocess.check_output(command, cwd=Path(__file__).parents[3], text=True, timeout=PATIENCE_SECONDS)
    trip, commit = map(float, re.findall(r"([\d.]+) ms", text)[:2])
    assert trip >= 2.5
    assert commit >= 22.5
    assert text.count("calliope: persist") == text.count("calliope: Repository.execute") == 2
    assert text.count("group_commit=yes") == 4
    assert text.count("the longest wait") == 2


def test_lone_writes_are_compared_with_the_last_release():
    command = [sys.executable, "-m", "benchmarks.lone_speed", "--seconds=0", "--only=persist|command"]
    text = subprocess.check_output(command, cwd=Path(__file__).parents[3], text=True, timeout=PATIENCE_SECONDS)
    assert len(re.findall(r"^\| (?:persist|command)[^|]*(?:\| [\d.]+ ){4}\|$", text, re.MULTILINE)) == 11


@pytest.mark.parametrize(
    "kind", ["hot", "jobs", "timers", "sagas", pytest.param("mails", marks=pytest.mark.release_check)]
)
def test_background_work_is_measured_with_one_worker_and_with_several(kind):
    sizes = ["--workers=2", "--processes=1", "--seconds=1", "--items=8", "--round-trip=1", "--sync=1", "--kinds", kind]
    command = [sys.executable, "-m", "benchmarks.background_work", *sizes]
    text = subprocess.check_output(command, cwd=Path(__file__).parents[3], text=True, timeout=PATIENCE_SECONDS)
    assert re.search(rf"^\| {kind}( \| [\d,]+){{3}} \|$", text, re.MULTILINE)
