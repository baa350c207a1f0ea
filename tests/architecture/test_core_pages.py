"""Core, the first part of the manual: it stays a short path, and its programs print what their pages say."""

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
from tests.architecture.pages import examples_in
from tests.helpers.manual import programs_in
from tests.helpers.ports import reserved_port

MENU = (ROOT / "mkdocs.yml").read_text(encoding="utf-8").split("\nnav:\n")[1]
CORE = [ROOT / "docs" / name for name in re.findall(r"\S+\.md", MENU.split("- Core:")[1].split("- Guides:")[0])]
WORDS_MAX = 8_332
"""What a newcomer reads in about 45 minutes. To add something to Core, move something else to a guide."""
CODE_COLUMNS_MAX = 100
"""A longer line of code wraps on a laptop."""
SITES = ("berlin", "lisbon", "oslo")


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


def test_no_line_of_code_wraps() -> None:
    text = "".join(page.read_text(encoding="utf-8") for page in CORE)
    lines = "".join(re.findall(r"^```.*?^```\n", text, re.DOTALL | re.MULTILINE)).splitlines()
    assert lines
    assert [line for line in lines if len(line) > CODE_COLUMNS_MAX] == []


def promises_of(program: str) -> list[str]:
    """Return the comments after `print`. Each shows how a printed line ends."""
    return re.findall(r"^ *print\(.*\)  # (.*)$", program, re.MULTILINE)


def check_output(program: str, printed: list[str]) -> None:
    promises, unread = promises_of(program), iter(printed)
    assert promises, f"say in a comment what this program prints:\n{program}"
    for promise in promises:
        assert any(f" {line}".endswith(f" {promise}") for line in unread), f"{promise!r} is not next in {printed}"


def start(folder: Path, *arguments: str) -> subprocess.Popen[str]:
    """Start Python. Warnings and errors are among the lines of its output."""
    return subprocess.Popen(
        [sys.executable, "-u", "-W", "error", *arguments],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(ROOT), "PYTHONUTF8": "1"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
    )


def run_alone(program: str, folder: Path) -> list[str]:
    (folder / "program.py").write_text(program, encoding="utf-8")
    with start(folder, "program.py") as process:
        try:
            printed, _ = process.communicate(timeout=120)
        finally:
            process.kill()
    assert process.returncode == 0, printed
    return printed.splitlines()


def run_replicas(program: str, folder: Path, *, lines: int) -> list[list[str]]:
    """Run a program as three processes on free ports, and return the first lines that each prints."""
    with ExitStack() as stack:
        for port in ("7401", "7402", "7403"):
            program = program.replace(f':{port}"', f':{stack.enter_context(reserved_port())}"')
        (folder / "replica.py").write_text(program, encoding="utf-8")
        outputs = []
        for name in SITES:
            process = stack.enter_context(start(folder, "replica.py", name))
            stack.callback(process.kill)
            outputs.append(process.stdout)
        return [[output.readline().rstrip("\n") for _ in range(lines)] for output in outputs]


@pytest.mark.soak
def test_the_programs_print_what_their_pages_say_if_they_run_in_order_in_one_folder(tmp_path: Path) -> None:
    for page in CORE:
        for program in re.findall(r"^```python.*?\n(.*?)^```", page.read_text(encoding="utf-8"), re.DOTALL | re.M):
            if "sys.argv" in program:
                for printed in run_replicas(program, tmp_path, lines=1):
                    check_output(program, printed)
            else:
                check_output(program, run_alone(program, tmp_path))

    [snapshots] = examples_in(ROOT / "docs/events/snapshots.md")
    assert run_alone(snapshots, tmp_path) == ["balance: 24"]  # the page promises this for a second run


@pytest.mark.soak
def test_the_read_model_detects_a_restore_and_a_new_one_has_the_events_that_remain(tmp_path: Path) -> None:
    [program] = [each for each in programs_in("docs/reference/details/restores.md") if "def follow" in each]
    printed = run_alone(program.split("async def main")[0] + RESTORE, tmp_path)
    assert printed == ["stale: [('tea',), ('jam',)]", "new: [('tea',), ('oil',)]"]


RESTORE = """
import shutil
from pathlib import Path
from calliope import StaleBookmarkError

async def order(item, db):
    async with Journal.open("live/shop.db") as journal:
        await journal.event_stream(item, Ordered).persist(Ordered(item))
        await follow(journal, db)

async def main(old, new):
    Path("live").mkdir()
    await order("tea", old)
    shutil.copytree("live", "backup")
    await order("jam", old)
    shutil.rmtree("live")
    shutil.copytree("backup", "live")
    try:
        await order("oil", old)
    except StaleBookmarkError:
        print("stale:", old.execute("SELECT name FROM item").fetchall())
    async with Journal.open("live/shop.db") as journal:
        while len(rows(new)) < 2:
            await follow(journal, new)
    print("new:", rows(new))

def rows(db):
    db.execute("CREATE TABLE IF NOT EXISTS item (name)")
    return db.execute("SELECT name FROM item").fetchall()

with closing(sqlite3.connect(":memory:")) as old, closing(sqlite3.connect(":memory:")) as new:
    asyncio.run(main(old, new))
"""
"""Does what "A loop with bookmarks" describes, with the page's function `follow`."""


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
    conflict = "3 in conflict; preferred: tea from lisbon"
    assert f"`{conflict}`" in (ROOT / "docs/replicas/replicated-events.md").read_text(encoding="utf-8")
    assert run_replicas(program_with_a_conflict(), tmp_path, lines=2) == [["visits: 3", conflict]] * len(SITES)
