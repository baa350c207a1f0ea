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
    *("auction", "bank", "catalogue", "chat", "django_shop", "field_service", "forgotten", "inspections", "library"),
    *("offline_cart", "point_of_sale", "shop", "shop_http", "shop_orders", "task_board", "visits"),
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


STEPS = {
    "migrating streams": Step(
        "tests/architecture/test_readme.py::test_every_example_of_the_docs_runs_as_written[migrating-streams.md-1]",
        r"^ValueError: .* Node.open\(local=",
        [
            ("docs/replicas/migrating-streams.md", 'replica_id="berlin",', 'replica_id="berlin", local=[""],'),
            ("docs/replicas/migrating-streams.md", "import Decider,", "import all_stand, Decider,"),
            ("docs/replicas/migrating-streams.md", '"lisbon")', '"lisbon", conflict_policy=all_stand)'),
        ],
    ),
    "a client without a token": Step(
        "tests/integration/nodes/test_tls_page.py::test_the_commands_replicate",
        "^E .*HTTP Error 401",
        [("docs/replicas/tls.md", "--http 127.0.0.1:7500", "--http 127.0.0.1:7500 --no-http-token")],
    ),
    "the demo's page": Step(
        "tests/acceptance/test_demo_page.py",
        r"^ValueError: the token is empty; .* Tokens\(\)",
        [
            ("examples/demo/page/serving.py", "    OnAsked,\n", "    OnAsked,\n    Tokens,\n"),
            ("examples/demo/page/serving.py", 'guarded(b"",', "guarded(Tokens(),"),
            ("examples/demo/page/serving.py", ', b"") as url', ", Tokens()) as url"),
        ],
    ),
    "a live query from a future position": Step(
        "tests/acceptance/test_example_bank.py::test_stopped_in_the_middle_money_is_neither_lost_nor_doubled",
        "StaleBookmarkError: .* is beyond the end of the journal",
        [
            (
                "tests/acceptance/test_example_bank.py",
                "live_records(position - 1)",
                "live_records().filter(lambda record: record.position >= position)",
            )
        ],
    ),
    "the auction": Step(
        "tests/acceptance/test_example_auction.py::test_a_bid_from_the_site_that_was_cut_off_wins",
        "^E +ValueError: .* a conflict_policy; with all_stand",
        [
            ("examples/auction/site.py", "import AtLeastOnce,", "import EVERY_SITE, all_stand, AtLeastOnce,"),
            ("examples/auction/site.py", "prefix=PREFIX,", "prefix=PREFIX, conflict_policy=all_stand,"),
            ("examples/auction/site.py", "unique_ids=True,", "unique_ids=True, home=EVERY_SITE,"),
            ("examples/auction/site.py", "depends_on_order=False", "depends_on_order=False, home=EVERY_SITE"),
        ],
    ),
}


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
