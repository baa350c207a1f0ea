import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.architecture.imports import ROOT
from tests.architecture.pages import PAGES, examples_in
from tests.helpers.forking import ForkServer


def parameters_of(pages: list[Path]) -> list[object]:
    return [
        pytest.param(block, id=f"{page.name}-{number}")
        for page in pages
        for number, block in enumerate(examples_in(page), 1)
    ]


def test_the_readme_has_examples() -> None:
    assert examples_in(PAGES[0])


def test_the_install_line_of_the_readme_suffices_for_its_examples() -> None:
    [extras] = re.findall(r"pip install '\./calliope\[(.*?)\]'", PAGES[0].read_text())
    offered = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    installed = {re.split(r"[^\w-]", each)[0] for extra in extras.split(",") for each in offered[extra]}
    imported = set(re.findall(r"^(?:from|import) (\w+)", "".join(examples_in(PAGES[0])), re.MULTILINE))
    assert imported - sys.stdlib_module_names - {"calliope", "crdts", "replication"} <= installed


@pytest.mark.parametrize("block", parameters_of(PAGES[:1]))
@pytest.mark.slow
def test_every_example_of_the_readme_prints_what_its_comments_say_in_two_runs(block: str, tmp_path: Path) -> None:
    example = tmp_path / "example.py"
    example.write_text(block)
    promised = re.findall(r"^ *print\(.*\)  # (.*)$", block, re.MULTILINE)
    assert promised or "check_convergence" in block

    for _ in range(2):
        result = subprocess.run(
            [sys.executable, "-W", "error", str(example)],
            cwd=tmp_path,
            env={"PYTHONPATH": str(ROOT), "PATH": ""},
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )

        assert (result.returncode, result.stderr) == (0, "")
        assert [line.rpartition(": ")[2] for line in result.stdout.splitlines()] == promised


STOPPED_WORKER = """
from datetime import timedelta
from calliope import Journal
from calliope.domain import Every

async def main():
    async def deploy(run):
        signal.raise_signal(signal.SIGTERM)

    async with Journal.open("memory://") as journal:
        scheduler = Scheduler(journal, "office", {"deploy": deploy})
        await scheduler.schedule("deploy", "deploy", Every(timedelta(seconds=0.1)))
        await work(scheduler)
    print("stopped")

asyncio.run(main())
"""
"""Calls the manual's worker, which is only a function, and stops it as a deployment would."""


@pytest.fixture(scope="module")
def runner() -> Iterator[ForkServer]:
    with ForkServer("tests.architecture.example_runner") as server:
        yield server


@pytest.mark.soak
@pytest.mark.parametrize("block", parameters_of(PAGES[1:]))
def test_every_example_of_the_docs_runs_as_written(block: str, runner: ForkServer, tmp_path: Path) -> None:
    example = tmp_path / "example.py"
    example.write_text(block + STOPPED_WORKER if "async def work(scheduler" in block else block)

    expected_warnings = ["is parked at position"] if "parked" in block else []

    with runner.start(example, *expected_warnings, folder=tmp_path) as process:
        printed = process.stdout.read()
        assert process.wait() == 0

    assert printed or "check_convergence" in block
