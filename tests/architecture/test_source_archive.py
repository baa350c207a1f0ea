"""The source archive has the files that the commands of its README and its tests need."""

import os
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tests.architecture.imports import ROOT
from tests.helpers.older_project import pip

pytestmark = pytest.mark.soak  # pip downloads the build backend


def output_of(*command: str | Path, folder: Path, **environment: str) -> str:
    done = subprocess.run(
        command, cwd=folder, env=os.environ | environment, capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("archive")
    backend = str(folder / "backend")
    pip("install", "--no-compile", "--target", backend, "--constraint", str(ROOT / "constraints.txt"), "hatchling")
    build = ["-m", "hatchling", "build", "--target", "sdist", "--directory", folder]
    output_of(sys.executable, *build, folder=ROOT, PYTHONPATH=backend)
    [built] = folder.glob("*.tar.gz")
    return built


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="only a clone lists the files of the repository")
def test_it_has_every_file_of_the_repository(archive: Path) -> None:
    with tarfile.open(archive) as opened:
        packed = {name.partition("/")[2] for name in opened.getnames()}
    tracked = set(output_of("git", "ls-files", "-z", folder=ROOT).split("\0")[:-1])
    assert "Makefile" in tracked
    assert tracked - packed == set(), "add these to `include` of the source archive, in pyproject.toml"


@pytest.mark.release_check
def test_the_demo_runs_and_the_quick_tests_are_collected_without_a_clone(archive: Path, tmp_path: Path) -> None:
    output_of("tar", "--extract", "--strip-components=1", "--file", archive, folder=tmp_path)
    # Without MAKEFLAGS, the variables of the `make` that runs this test do not reach the demo.
    assert "checked:" in output_of("make", "demo", "ARGS=", f"PYTHON={sys.executable}", folder=tmp_path, MAKEFLAGS="")
    folders = ("tests/unit", "tests/architecture", "tests/contract")
    output_of(sys.executable, "-m", "pytest", "--collect-only", "-qq", "-m", "quick", *folders, folder=tmp_path)
