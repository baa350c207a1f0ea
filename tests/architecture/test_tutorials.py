"""Follows the two tutorials from page to page, as a reader does: saves their files and types their commands."""

import re
import socket
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest
from anyio.from_thread import start_blocking_portal

from replication.spaces import Hub
from tests.helpers import nats

ROOT = Path(__file__).parents[2]

ADDRESS = "127.0.0.1:7401"
SERVICE = "127.0.0.1:8000"
ENVIRONMENT = {"PYTHONPATH": str(ROOT), "PATH": "/usr/bin:/bin"}
ANSWER = re.compile(r"^(\w+ \[.*\]:) ?(.*)\n", re.MULTILINE)


def pages_from(name: str) -> list[str]:
    page = (ROOT / "docs" / "learn" / name).read_text()
    following = re.search(r"^Next: .*\((\S+)\)", page, re.MULTILINE)
    return [page, *(pages_from(following[1]) if following else [])]


@contextmanager
def service_in(folder: Path, command: str) -> Iterator[str]:
    """Run uvicorn on a free port. The socket listens already, so requests wait for the start."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        descriptor, port = listener.fileno(), listener.getsockname()[1]
        arguments = [sys.executable, "-m", *command.split(), f"--fd={descriptor}", "--log-level=warning"]
        server = subprocess.Popen(arguments, cwd=folder, env=ENVIRONMENT, pass_fds=[descriptor], stderr=subprocess.PIPE)
    with server:
        try:
            yield f"127.0.0.1:{port}"
            server.terminate()
            assert server.communicate(timeout=60)[1] == b""
        finally:
            server.kill()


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
    command = re.sub("^curl", "curl --silent --show-error", command)  # no progress, as on a terminal
    done = subprocess.run(
        ["/bin/sh", "-c", command],
        cwd=folder,
        env=ENVIRONMENT,
        input=answers,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, ""), command
    return done.stdout


@pytest.mark.soak(seconds=60)
@pytest.mark.parametrize("first", ["tutorial.md", "offline-application.md"])
def test_each_command_prints_what_the_page_shows(first: str, tmp_path: Path, caplog) -> None:
    pages = pages_from(first)
    assert len(pages) == 4
    text = "".join(pages)
    address, count = ADDRESS, 0
    with ExitStack() as stack:
        for name, block in re.findall(
            r'^```(?:python title="(\S+)"[^\n]*|console)\n(.*?)^```', text, re.DOTALL | re.MULTILINE
        ):
            if name:
                (tmp_path / name).write_text(block.replace(ADDRESS, address))
                continue
            for command, shown in re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", block, re.MULTILINE):
                count += 1
                if command == f"calliope hub serve --data hub --listen {ADDRESS}":
                    address = stack.enter_context(hub_in(tmp_path / "hub"))
                    continue
                if command.startswith("uvicorn "):
                    stack.close()
                    address = stack.enter_context(service_in(tmp_path, command))
                    continue
                answers = "".join(f"{answer}\n" for _, answer in ANSWER.findall(shown))
                printed = typed(command.replace(SERVICE, address), answers, tmp_path)
                if command.startswith("curl "):  # JSON comes without a line end
                    printed = printed.removesuffix("\n") + "\n"
                assert printed == ANSWER.sub(r"\1 ", shown), command
    assert count == text.count("\n$ ")
    assert not caplog.messages, "the hub has warned"


@pytest.mark.soak
def test_the_whole_service_migrates_and_passes_its_own_tests_without_a_warning(tmp_path: Path) -> None:
    page = (ROOT / "docs" / "programs" / "whole-service.md").read_text()
    tools = "".join(f'{tool}() {{ "{sys.executable}" -m {tool} "$@"; }}\n' for tool in ("alembic", "pytest"))
    prelude = f"set -e\n{tools}export PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 PYTEST_ADDOPTS='-W error --log-file=log'\n"
    printed = ""
    for name, block in re.findall(r'^```(?:python title="(\S+)"|console)\n(.*?)^```', page, re.DOTALL | re.MULTILINE):
        if name:
            (tmp_path / name).write_text(block)
        else:
            printed = typed(prelude + block.replace("$ ", ""), "", tmp_path)

    (migration,) = (tmp_path / "migrations" / "versions").glob("*.py")
    created = set(re.findall(r"create_table\('(\w+)'", migration.read_text()))
    assert created == {"product", "calliope_outbox", "calliope_outbox_state"}
    assert "3 passed" in printed
    assert (tmp_path / "log").read_text() == ""


@pytest.mark.soak
def test_the_check_tells_the_story_of_its_page_and_passes_after_the_fix(tmp_path: Path) -> None:
    page = (ROOT / "docs" / "learn" / "testing-partitions.md").read_text()
    (story,) = re.findall(r"^```text\n(.*?)^```", page, re.DOTALL | re.MULTILINE)
    (tmp_path / "run.py").write_text(
        "from test_till import test_till\n"
        "try:\n    test_till()\nexcept AssertionError as error:\n    print('AssertionError:', error)"
    )
    printed = []
    for part in page.split("## Fix it"):
        for name, block in re.findall(r'^```python title="(\S+)"\n(.*?)^```', part, re.DOTALL | re.MULTILINE):
            (tmp_path / name).write_text(block)
        if printed:  # a few stories show that the fix works, and all of them take long
            test = tmp_path / "test_till.py"
            test.write_text(test.read_text().replace("seed=1", "seed=1, max_examples=5"))
        printed.append(typed("python -B run.py", "", tmp_path))
    assert printed == [story, ""]


def recipe(name: str) -> str:
    page = (ROOT / "docs" / "programs" / "other-systems.md").read_text()
    return page.split(f'```python title="{name}"')[1].split("```")[0]


@pytest.mark.soak
def test_the_move_from_eventsourcing_can_be_repeated(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "school.db")) as database:
        database.executescript((ROOT / "tests" / "data" / "eventsourcing.sql").read_text())
    moved = "[Registered(name='Fido'), Registered(name='Rex'), TrickAdded(trick='sit', fee=Decimal('9.50'))]\n"
    assert [typed("python -", recipe("move.py"), tmp_path) for _ in range(2)] == [moved] * 2


@pytest.mark.soak
def test_a_message_that_nats_delivers_twice_is_stored_once(tmp_path: Path, monkeypatch) -> None:
    program = recipe("broker.py")
    unacknowledged = program.replace("message.ack()", "message.nak()")
    with nats.server() as url:
        monkeypatch.setitem(ENVIRONMENT, "NATS_URL", url)
        for each in (unacknowledged, program):
            assert typed("python -", each, tmp_path) == "[Placed(order='17')]\n"
