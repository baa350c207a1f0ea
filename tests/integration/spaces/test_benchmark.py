"""The benchmark of spaces, at a tiny size."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.soak(seconds=10)
def test_the_benchmark_runs_and_no_acknowledged_write_is_missing(tmp_path):
    sizes = ["--spaces", "8", "--active", "4", "--woken", "2", "--seconds", "0.1", "--directory", str(tmp_path)]
    command = [sys.executable, "-m", "benchmarks.spaces", *sizes]
    result = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=True)
    titles = "8 closed spaces", "4 of them with an idle device", "wake a space and write to it"
    assert all(f"{title}: " in result.stdout for title in titles)
    assert "after a kill, 0 of 6 " in result.stdout
    assert not list(tmp_path.iterdir())


@pytest.mark.soak(seconds=10)
def test_light_devices_return_after_a_stop_and_after_a_kill():
    command = [sys.executable, "-m", "benchmarks.spaces", "--connected", "3", "--seconds", "0.1"]
    result = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=True)
    for title in "after a clean stop", "after a kill":
        assert f"{title}: all are served" in result.stdout
        assert f"{title}: devices with a change are served" in result.stdout
