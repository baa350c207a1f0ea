"""Core, the first part of the manual: it stays a short path, and its program for three processes works."""

import os
import re
import subprocess
import sys
import textwrap
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

import pytest

from tests.architecture.imports import ROOT
from tests.helpers.manual import programs_in
from tests.helpers.ports import reserved_port

MENU = (ROOT / "mkdocs.yml").read_text(encoding="utf-8").split("\nnav:\n")[1]
CORE = [ROOT / "docs" / name for name in re.findall(r"\S+\.md", MENU.split("- Core:")[1].split("- Guides:")[0])]
WORDS_MAX = 9_500
"""What a newcomer reads in about 45 minutes. To add something to Core, move something else to a guide."""


def test_the_menu_has_four_parts() -> None:
    assert re.findall(r"^  - (.*):$", MENU, re.MULTILINE) == ["Core", "Guides", "Operate", "Look up"]


def test_each_page_ends_with_a_link_to_the_next() -> None:
    for page, following in pairwise(CORE):
        link = re.fullmatch(r"Next: \[.*?\]\((\S+)\).*", page.read_text(encoding="utf-8").splitlines()[-1])
        assert link, page
        assert (page.parent / link[1]).resolve() == following.resolve()


def test_core_stays_short() -> None:
    words = [word for page in CORE for word in page.read_text(encoding="utf-8").split() if re.search(r"\w", word)]
    assert len(words) <= WORDS_MAX


def program_with_a_conflict() -> str:
    """Return `replica.py` with the additions that "Replicated events" asks for."""
    program = programs_in("docs/replicas/running-replicas.md")[-1]
    definitions = programs_in("docs/replicas/replicated-events.md")[0].split("async def main")[0]
    page = (ROOT / "docs/replicas/replicated-events.md").read_text(encoding="utf-8")
    lines = page.split("## A conflict between three processes")[1].split("```py\n")[1].split("```")[0]
    final_wait = "        await asyncio.Event().wait()"
    return definitions + program.replace(final_wait, textwrap.indent(lines, " " * 8) + final_wait)


@pytest.mark.soak
def test_three_processes_reach_a_quorum_and_see_the_same_conflict(tmp_path: Path) -> None:
    program = program_with_a_conflict()
    with ExitStack() as stack:
        for port in ("7401", "7402", "7403"):
            program = program.replace(f':{port}"', f':{stack.enter_context(reserved_port())}"')
        (tmp_path / "replica.py").write_text(program, encoding="utf-8")
        outputs = []
        for name in ("berlin", "lisbon", "oslo"):
            process = subprocess.Popen(
                [sys.executable, "-u", "-W", "error", "replica.py", name],
                cwd=tmp_path,
                env=os.environ | {"PYTHONPATH": str(ROOT)},
                stdout=subprocess.PIPE,
                text=True,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            outputs.append(process.stdout)

        for output in outputs:
            assert output.readline() == "visits: 3\n"
            assert output.readline() == "3 in conflict; preferred: tea from lisbon\n"
