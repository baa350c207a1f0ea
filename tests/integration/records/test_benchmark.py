"""The benchmark of records runs. No test asserts on its figures."""

import subprocess
import sys

import pytest

from tests.architecture.imports import ROOT


@pytest.mark.soak(seconds=20)
@pytest.mark.release_check
def test_the_benchmark_prints_its_goals_and_leaves_no_files(tmp_path):
    command = [sys.executable, "-m", "benchmarks.records", "100", "--rounds", "1", "--directory", tmp_path]

    printed = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout

    assert "goals at 100 records" in printed
    assert [*tmp_path.iterdir()] == []
