"""The programs of the last release's README, manual, examples and notebooks work with this release's code.

Each works unchanged, or fails loudly and works after the changelog's step. The last release's own tests run them, and
know what they must print.
"""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.integration.releases.driver import LAST_RELEASE, PACKAGES, THIS_RELEASE, checked_out

pytestmark = pytest.mark.soak

EXAMPLES = (
    *("agent", "auction", "bank", "catalogue", "chat", "django_shop", "field_service", "forgotten", "inspections"),
    *("library", "offline_cart", "point_of_sale", "shop", "shop_http", "shop_orders", "task_board", "visits"),
)
IN_CI = ["tests/architecture/test_readme.py", "tests/architecture/test_tutorials.py"]
BEFORE_A_RELEASE = [
    *(f"tests/acceptance/test_example_{name}.py" for name in EXAMPLES),
    "tests/architecture/test_core_pages.py",
    "tests/acceptance/test_demo_page.py",
    "tests/acceptance/test_notebooks.py",
    "tests/integration/commands/test_demo.py",
    "tests/integration/commands/test_first_steps.py",
    "tests/integration/nodes/test_tls_page.py",
    "tests/integration/records/test_servers.py",
]


class Step(NamedTuple):
    """A program that breaks.

    Attributes:
        test: the last release's test that runs it.
        error: a regular expression for what it says without the step.
        edits: each file, a text in it, and the text after the step.
    """

    test: str
    error: str
    edits: list[tuple[str, str, str]]


STEPS: dict[str, Step] = {}


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A checkout of the last release, with this release's packages."""
    paths = ("README.md", "mkdocs.yml", "pyproject.toml", "docs", "examples", "notebooks", "tests")
    folder = checked_out(LAST_RELEASE, tmp_path / "project", *paths)
    for package in PACKAGES:
        (folder / package).rename(tmp_path / package)
        (folder / package).symlink_to(THIS_RELEASE / package)
    return folder


def run(test: str, project: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pytest", "-q", "--variants=selected", "--tb=short", test]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    return subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    "test", [*IN_CI, *(pytest.param(test, marks=pytest.mark.release_check) for test in BEFORE_A_RELEASE)]
)
def test_the_programs_work_after_the_steps(test, project):
    for name, old, new in (edit for step in STEPS.values() for edit in step.edits):
        text = (project / name).read_text(encoding="utf-8")
        assert text.count(old) == 1, f"{name} must contain {old!r} once"
        (project / name).write_text(text.replace(old, new), encoding="utf-8")

    done = run(test, project)
    assert done.returncode == pytest.ExitCode.OK, done.stdout[-20_000:] + done.stderr


@pytest.mark.parametrize("step", STEPS.values(), ids=STEPS)
def test_a_program_without_its_step_fails_loudly(step, project):
    done = run(step.test, project)
    assert done.returncode == pytest.ExitCode.TESTS_FAILED
    assert re.search(step.error, done.stdout, re.MULTILINE), done.stdout[-20_000:]
