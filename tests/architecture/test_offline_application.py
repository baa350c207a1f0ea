"""Follows the page "An offline application in an hour" as a reader does: saves its files and types its commands."""

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from anyio.from_thread import start_blocking_portal

from replication.spaces import Hub

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "learn" / "offline-application.md").read_text()

ADDRESS = "127.0.0.1:7401"
ANSWER = re.compile(r"^(\w+ \[.*\]:) ?(.*)\n", re.MULTILINE)


@contextmanager
def hub_in(folder: Path) -> Iterator[str]:
    """Serve a hub on a free port, because that of the page may be taken."""
    with (
        start_blocking_portal() as portal,
        portal.wrap_async_context_manager(Hub.open(folder, listen="127.0.0.1:0")) as hub,
    ):
        yield hub.address


def typed(command: str, answers: str, folder: Path) -> str:
    """Run a command of the page in a shell, and return what it prints."""
    python = f'"{sys.executable}" -W error'
    command = re.sub("^calliope", f"{python} -m replication.cli", re.sub("^python", python, command))
    environment = {"PYTHONPATH": str(ROOT), "PATH": "/usr/bin:/bin"}
    done = subprocess.run(
        ["/bin/sh", "-c", command],
        cwd=folder,
        env=environment,
        input=answers,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, ""), command
    return done.stdout


@pytest.mark.soak
def test_each_command_prints_what_the_page_shows(tmp_path: Path) -> None:
    address, count = ADDRESS, 0
    with ExitStack() as stack:
        for name, block in re.findall(
            r'^```(?:python title="(\S+)"|console)\n(.*?)^```', PAGE, re.DOTALL | re.MULTILINE
        ):
            if name:
                (tmp_path / name).write_text(block.replace(ADDRESS, address))
                continue
            for command, shown in re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", block, re.MULTILINE):
                count += 1
                if command == f"calliope hub serve --data hub --listen {ADDRESS}":
                    address = stack.enter_context(hub_in(tmp_path / "hub"))
                    continue
                answers = "".join(f"{answer}\n" for _, answer in ANSWER.findall(shown))
                assert typed(command, answers, tmp_path) == ANSWER.sub(r"\1 ", shown), command
    assert count == PAGE.count("\n$ ")
