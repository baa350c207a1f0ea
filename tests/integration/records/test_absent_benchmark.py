"""The benchmark of a device that is switched off, at a tiny size."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.soak
def test_the_benchmark_reports_three_ratios():
    command = [sys.executable, "-m", "benchmarks.absent_device", "--records", "5", "--edits", "10"]
    result = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=True)
    assert [0 < float(line.split()[-1]) <= 2 for line in result.stdout.splitlines()[1:]] == [True] * 3
