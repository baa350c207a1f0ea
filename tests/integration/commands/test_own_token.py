"""Without an option for access, `calliope node` and `calliope ui` admit only the user who started them."""

import os
import re
import shlex
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

import anyio
import pytest

from calliope import Journal
from replication.commands.own_token import kept_for_owner, with_own_token
from tests.helpers.waiting import block_until
from tests.integration.commands.machines import PATIENCE_SECONDS, Machine, Service

NODE = ("node", "--data", "shop.db", "--replica-id", "shop", "--http")
TOKEN = "t" * 32


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Machine]:
    """Return a launcher whose processes have the same home folder as this test."""
    monkeypatch.setenv("HOME", str(tmp_path))
    started = Machine(tmp_path)
    yield started
    started.end()


def status_of(url: str, token: str = "") -> int:
    request = Request(url, headers={"Authorization": f"Bearer {token}"} if token else {})
    try:
        with build_opener(ProxyHandler({})).open(request, timeout=PATIENCE_SECONDS) as answer:
            return answer.status
    except HTTPError as error:
        with error:
            return error.code


def page_of(process: subprocess.Popen[str]) -> tuple[str, str]:
    """Return the URL in the next line of a command, and the token in the file that the line names."""
    line = r"The page is at (\S+)/ui \(its token is in (\S+)\)\. For a container, run: docker exec CONTAINER cat \2\n"
    url, file = re.fullmatch(line, process.stdout.readline()).groups()
    return url, Path(file).read_text().split()[-1]


def test_a_node_admits_its_owner_without_an_option_and_a_stranger_only_to_its_probes(machine: Machine) -> None:
    node = Service(machine.begin(*NODE, "localhost:0"))
    url, token = page_of(node.process)
    paths = ("/events", "/ui/data/about", "/metrics", "/health", "/ready")
    assert [status_of(url + path) for path in paths] == [401, 401, 401, 200, 200]
    assert {status_of(url + path, token) for path in paths} == {200}

    [file] = (machine.folder / ".calliope").iterdir()
    assert file.stat().st_mode & 0o777 == 0o600
    curl = shlex.split(node.process.stdout.readline().removeprefix("For the API: "))
    assert (curl, file.read_text()) == (["curl", "-H", f"@{file}", f"{url}/"], f"Authorization: Bearer {token}\n")

    node.process.send_signal(signal.SIGHUP)
    assert any("credentials were read again" in line for line in node.process.stderr)
    assert status_of(f"{url}/events") == 401
    for options in ((), ("--token-file", str(file))):
        code, output, errors = machine.run("status", node.url, *options)
        assert (code, output.startswith("node shop ok")) == (0, True), errors
    assert node.end(signal.SIGTERM)[0] == 0
    assert not file.exists()


def test_the_token_of_a_killed_node_is_not_sent_and_the_next_start_replaces_it(machine: Machine) -> None:
    node = Service(machine.begin(*NODE, "127.0.0.1:0"))
    url, old = page_of(node.process)
    assert with_own_token(url) == (url, old)
    node.end(signal.SIGKILL)
    assert with_own_token(url) == (url, None)

    _, new = page_of(machine.begin("ui", "shop.db", "--http", url.removeprefix("http://")))
    assert [status_of(f"{url}/ui/data/about", token) for token in ("", old, new)] == [401, 401, 200]
    assert with_own_token(url) == (url, new)


@pytest.mark.usefixtures("machine")
@pytest.mark.parametrize(("host", "other"), [("127.0.0.1", "[::1]"), ("[::1]", "127.0.0.1")])
def test_a_token_is_chosen_only_for_the_address_of_its_server(host: str, other: str) -> None:
    url = f"http://{host}:7400"
    with kept_for_owner(TOKEN, url):
        assert with_own_token(url) == with_own_token("http://localhost:7400") == (url, TOKEN)
        for place in (f"{other}:7400", "127.0.0.2:7400", f"{host}:7401", "shop.example:7400", "192.0.2.1:7400"):
            assert with_own_token(f"http://{place}") == (f"http://{place}", None)


def test_a_node_that_cannot_store_its_token_runs_and_admits_no_caller(machine: Machine) -> None:
    machine.environment["HOME"] = str(machine.folder / "missing")
    node = Service(machine.begin(*NODE, "127.0.0.1:0"))
    assert [status_of(node.url + path) for path in ("/events", "/health")] == [401, 200]
    node.process.terminate()
    assert node.process.stdout.read() == ""
    assert "Give a token with --http-token-file" in node.process.stderr.read()


def test_one_flag_admits_every_user_of_the_machine(machine: Machine) -> None:
    node = Service(machine.begin(*NODE, "127.0.0.1:0", "--no-http-token"))
    assert status_of(f"{node.url}/events") == 200
    assert not (machine.folder / ".calliope").exists()


@pytest.mark.parametrize("command", [NODE, ("ui", "shop.db", "--http")], ids=["node", "ui"])
@pytest.mark.parametrize("output", ["terminal", "pipe", "socket", "private file"])
def test_only_a_terminal_shows_the_token(machine: Machine, command: tuple[str, ...], output: str) -> None:
    async def create() -> None:
        async with Journal.open(machine.folder / "shop.db"):
            pass

    anyio.run(create)
    if output == "terminal":
        url, token = machine.page_in_terminal(*command, "127.0.0.1:0")[1].split("/ui#token=")
        assert status_of(f"{url}/ui/data/about", token) == 200
        return
    if output == "private file":
        log = machine.folder / "node.log"
        theirs, ours = os.open(log, os.O_CREAT | os.O_WRONLY, 0o600), os.open(log, os.O_RDONLY)
    else:
        ours, theirs = os.pipe() if output == "pipe" else (end.detach() for end in socket.socketpair())
    process = machine.begin(*command, "127.0.0.1:0", output=theirs)
    os.close(theirs)
    block_until(lambda: any(file.read_text() for file in machine.folder.glob(".calliope/*")))
    [file] = (machine.folder / ".calliope").iterdir()
    token = file.read_text().split()[-1]
    process.terminate()
    logged = process.communicate(timeout=PATIENCE_SECONDS)[1]
    with open(ours) as printed:
        logged += printed.read()
    assert (token in logged, f"its token is in {file}" in logged) == (False, True)
