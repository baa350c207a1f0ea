"""The release check goes on where it was stopped, and counts a stage only for the commit that it has tested."""

import os
import shutil
import subprocess

import pytest

from tests.architecture.imports import ROOT

# Stands for make. The files `fails` and `stops` name a stage that fails, and one at which the check is stopped.
MAKE = """#!/bin/sh
echo "$1" >>../ran
if grep -qsx "$1" ../stops; then kill $PPID; fi
! grep -qsx "$1" ../fails
"""


class Checkout:
    def __init__(self, folder):
        self.folder, self.root = folder, folder / "checkout"
        (self.root / ".ci").mkdir(parents=True)
        shutil.copy(ROOT / ".ci/release-check", self.root / ".ci")
        shutil.copy(ROOT / ".gitignore", self.root)
        (self.root / ".ci/prepare").write_text("PYTHONHASHSEED=1\n")
        (folder / "make").write_text(MAKE)
        (folder / "make").chmod(0o755)
        subprocess.run(["git", "init", "--quiet"], cwd=self.root, check=True)
        self.commit()

    def commit(self):
        author = ["-c", "user.name=test", "-c", "user.email=test@example.org"]
        subprocess.run(["git", "add", "."], cwd=self.root, check=True)
        subprocess.run(["git", *author, "commit", "--quiet", "--allow-empty", "-m", "Next"], cwd=self.root, check=True)

    def check(self, *stages, fails="", stops=""):
        """Return the ended process, and the stages that it has run."""
        for name, text in {"ran": "", "fails": fails, "stops": stops}.items():
            (self.folder / name).write_text(text)
        environment = os.environ | {"PATH": f"{self.folder}{os.pathsep}{os.environ['PATH']}"}
        command = ["bash", self.root / ".ci/release-check", *stages]
        ended = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        return ended, (self.folder / "ran").read_text().split()


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_a_stopped_check_goes_on_with_the_failed_and_the_open_stages(checkout):
    ended, ran = checkout.check(fails="check-all", stops="slow")
    assert ran == ["check-all", "test", "slow"]
    assert [line.split()[2] for line in ended.stdout.splitlines() if line.startswith(("check", "test", "slow"))] == [
        *("FAILED", "passed", "unfinished")
    ]

    ended, ran = checkout.check()
    assert (ended.returncode, ran[:2]) == (0, ["check-all", "slow"])
    assert checkout.check()[1] == []

    checkout.commit()
    assert checkout.check()[1] == ["check-all", "test", *ran[1:]]


def test_named_stages_always_run_and_a_failure_fails_the_check(checkout):
    assert checkout.check("older")[0].returncode == 0
    ended, ran = checkout.check("older", "test", fails="older")
    assert (ended.returncode, ran) == (1, ["older", "test"])


def test_an_unknown_stage_and_uncommitted_changes_are_refused(checkout):
    ended, ran = checkout.check("slwo")
    assert (ended.returncode, ran) == (2, [])
    assert "not 'slwo'" in ended.stderr

    (checkout.root / "new.py").touch()
    ended, ran = checkout.check()
    assert (ended.returncode, ran) == (2, [])
    assert "uncommitted" in ended.stderr
