"""The benchmark of documents runs at a tiny size."""

import subprocess
import sys

import pytest

from tests.helpers.asgi_server import ROOT


@pytest.mark.soak
@pytest.mark.release_check
def test_the_benchmark_reports_a_keystroke_loading_and_the_size():
    command = [sys.executable, "-m", "benchmarks.documents", "--edits", "100"]
    result = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, timeout=300)
    assert result.returncode == 0, result.stderr
    assert all(
        title in result.stdout for title in ("A keystroke", "loading the document", "Size on disk", "A paragraph")
    )
