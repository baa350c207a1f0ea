"""A command that gets a file where it expects an address says so, before it creates or dials anything."""

from pathlib import Path

import anyio
import pytest
from click.testing import CliRunner

from replication.commands.application import application
from replication.commands.node_api import checked_url

NODE_FLAGS = ("--http", "--listen", "--peer", "--listen 127.0.0.1:0 --announce", "--proxy", "--http-origin")
COMMANDS = (
    "status",
    "ui shop.db --http",
    "ui shop.db --http-origin",
    "hub serve --data hub --listen",
    *(f"node --data new.db --replica-id a {flag}" for flag in NODE_FLAGS),
)


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(anyio, "run", lambda *_: pytest.fail("the command accepted the address"))
    Path("shop.db").write_bytes(b"SQLite format 3\0")


@pytest.mark.parametrize("file", ["shop.db", "./missing.db", "sqlite:///shop.db"])
@pytest.mark.parametrize("command", COMMANDS)
def test_a_file_is_no_address(command, file):
    result = CliRunner().invoke(application, [*command.split(), file])
    assert (result.exit_code, f"{file!r} is a file" in result.output) == (2, True), result.output
    assert list(Path().iterdir()) == [Path("shop.db")]


def test_a_host_may_have_the_name_of_a_folder_or_of_another_file():
    Path("berlin").mkdir()
    Path("paris").write_text("a token")
    assert [checked_url("berlin"), checked_url("paris")] == ["http://berlin:7400", "http://paris:7400"]
