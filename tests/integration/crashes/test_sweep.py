"""The process dies at each call that changes a file, from creating the journal to closing it."""

import subprocess
import sys
from pathlib import Path

import pytest


def swept(folder: Path, requests: int, step: int, *options: str, tear: bool) -> None:
    command = [sys.executable, "-m", "tests.integration.crashes.crash_sweep", str(folder)]
    command += ["--requests", str(requests), "--step", str(step), *options, *(["--tear"] if tear else [])]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    print(done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("tear", [False, True])
def test_a_crash_at_any_call_leaves_no_lost_partial_or_duplicate_writes(folder_in_memory: Path, tear: bool) -> None:
    swept(folder_in_memory, requests=5, step=6, tear=tear)


@pytest.mark.parametrize("tear", [False, True])
def test_a_crash_leaves_no_long_version_without_its_base(folder_in_memory: Path, tear: bool) -> None:
    swept(folder_in_memory, 3, 6, "--long-versions", tear=tear)


@pytest.mark.soak(seconds=30)
@pytest.mark.parametrize("tear", [False, True])
@pytest.mark.release_check
def test_a_process_that_dies_at_each_call_of_a_run_with_long_versions_loses_nothing(
    folder_in_memory: Path, tear: bool
) -> None:
    swept(folder_in_memory, 6, 1, "--long-versions", tear=tear)


@pytest.mark.soak(seconds=60)
@pytest.mark.parametrize("tear", [False, True])
@pytest.mark.release_check
def test_a_process_that_dies_at_each_call_of_a_run_of_500_events_loses_nothing(
    folder_in_memory: Path, tear: bool
) -> None:
    swept(folder_in_memory, requests=40, step=1, tear=tear)
