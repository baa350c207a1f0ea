"""The benchmark of links, at a tiny size."""

import os
import re
import subprocess
import sys

import pytest

from tests.integration.releases.driver import THIS_RELEASE

pytestmark = pytest.mark.soak


def printed(folder, *parts: str, **environment: str) -> str:
    command = [
        sys.executable,
        "-m",
        "benchmarks.links",
        *parts,
        "--share",
        "0.001",
        "--rounds",
        "1",
        "--directory",
        folder,
    ]
    ended = subprocess.run(command, cwd=THIS_RELEASE, env=os.environ | environment, stdout=subprocess.PIPE, check=True)
    assert not list(folder.iterdir())
    return ended.stdout.decode()


@pytest.mark.release_check
def test_it_reports_each_figure_and_skips_the_comparison_without_the_git_history(tmp_path):
    text = printed(tmp_path, GIT_DIR=str(tmp_path / "none"))
    assert re.findall(r"^  .{56,}\d (x|s|KB|bytes|MB)$", text, re.MULTILINE) == [*"xxxs", "KB", "bytes", "MB"]
    assert text.count(" ms") == 8
    assert "comparison with the last release is skipped" in text
