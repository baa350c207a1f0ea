"""Follows the guide to TLS between nodes: its script, its program and its commands."""

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import pytest

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs/replicas/tls.md").read_text()
SCRIPT, PROGRAM, COMMANDS = re.findall(r"^```\w+[^\n]*\n(.*?)^```", PAGE, re.DOTALL | re.MULTILINE)
ENVIRONMENT = {"PYTHONPATH": str(ROOT), "PATH": ""}

pytestmark = [pytest.mark.soak, pytest.mark.skipif(not shutil.which("openssl"), reason="needs OpenSSL")]


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    subprocess.run(["/bin/sh", "-ec", SCRIPT], cwd=tmp_path, check=True, timeout=60)
    return tmp_path


@contextmanager
def node_of(command: str, folder: Path) -> Iterator[str]:
    """Run a `calliope node` of the page with HTTP on a free port, and yield its first line."""
    arguments = [sys.executable, "-m", "replication.cli", *command.split(), "--http", "127.0.0.1:0"]
    arguments.append("--no-http-token")
    with subprocess.Popen(arguments, cwd=folder, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as node:
        try:
            yield node.stdout.readline()
        finally:
            node.kill()


def test_the_program_replicates(folder: Path) -> None:
    arguments = [sys.executable, "-W", "error", "-c", PROGRAM]
    done = subprocess.run(
        arguments, cwd=folder, env=ENVIRONMENT, capture_output=True, text=True, timeout=120, check=False
    )
    assert (done.returncode, done.stderr, done.stdout) == (0, "", "1\n")


def test_the_commands_replicate(folder: Path) -> None:
    first, second = re.findall(r"^\$ calliope (.*)", COMMANDS.replace("\\\n", ""), re.MULTILINE)
    with node_of(first.replace(":7401", ":0"), folder) as berlin:
        address = re.search(r"listens at (\S+),", berlin)[1]
        with node_of(second.replace("127.0.0.1:7401", address), folder) as lisbon:
            url = re.search(r"http://\S+", lisbon)[0]
            change = b'{"type": "GCounter", "method": "increment", "replicas": 2}'
            with urlopen(f"{url}/keys/visits", change, timeout=60) as answer:
                assert answer.status == 200
