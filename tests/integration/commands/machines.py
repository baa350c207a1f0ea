"""Starts `calliope node` as a service, and sends requests to it."""

import os
import re
import select
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import trustme

ROOT = Path(__file__).parents[3]
COMMAND = [sys.executable, "-m", "replication.cli"]
PATIENCE_SECONDS = 90
"""A timeout that only serves to end a hanging test."""

READY = re.compile(r"(\S+) listens (?:at (\S+)|nowhere), HTTP at (http://\S+)\n")


class Service:
    """A running `calliope node`.

    Attributes:
        process: the process.
        replica_id: the id that it reports.
        address: the address for other replicas.
        url: the URL of its HTTP API.
    """

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        assert process.stdout is not None
        ready, _, _ = select.select([process.stdout], [], [], PATIENCE_SECONDS)
        line = process.stdout.readline() if ready else "it did not say that it is ready\n"
        found = READY.fullmatch(line)
        if found is None:
            process.kill()
            raise AssertionError(f"{line}{process.communicate()[1]}")
        self.replica_id, self.address, self.url = found.groups()

    def end(self, number: signal.Signals) -> tuple[int, str]:
        """Send a signal; return the exit code and the log."""
        self.process.send_signal(number)
        logged = self.process.communicate(timeout=PATIENCE_SECONDS)[1]
        return self.process.returncode, logged


class Machine:
    """Starts processes in a folder, and ends all of them."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        environment = {"PYTHONPATH": str(ROOT), "PATH": os.environ["PATH"], "HOME": str(folder)}
        self.environment = {**environment, "PYTHONWARNINGS": "error", "COLUMNS": "120"}
        self.processes: list[subprocess.Popen[str]] = []
        self._terminals: list[int] = []

    def begin(self, *arguments: str, output: int = subprocess.PIPE) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            [*COMMAND, *arguments],
            cwd=self.folder,
            env=self.environment,
            stdout=output,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.processes.append(process)
        return process

    def page_in_terminal(self, *arguments: str) -> tuple[subprocess.Popen[str], str]:
        """Start a command whose output is a terminal; return it, and the address of its page."""
        ours, theirs = os.openpty()
        self._terminals.append(ours)
        try:
            process = self.begin(*arguments, output=theirs)
        finally:
            os.close(theirs)
        shown = ""
        while (found := re.search(r"The page is at (\S+).*\n", shown)) is None:
            assert select.select([ours], [], [], PATIENCE_SECONDS)[0], shown
            shown += os.read(ours, 4096).decode()
        return process, found[1]

    def run(self, *arguments: str) -> tuple[int, str, str]:
        process = self.begin(*arguments)
        output, errors = process.communicate(timeout=PATIENCE_SECONDS)
        return process.returncode, output, errors

    def end(self) -> None:
        for process in self.processes:
            if process.poll() is None:
                process.kill()
            process.communicate()
        while self._terminals:
            os.close(self._terminals.pop())


def write_certificate(folder: Path) -> None:
    """Write a certificate for the loopback interface, its key, and the certificate of the authority."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(folder / "ca.pem")
    issued = authority.issue_cert("127.0.0.1")
    issued.private_key_pem.write_to_path(folder / "key.pem")
    issued.cert_chain_pems[0].write_to_path(folder / "certificate.pem")


async def asked(request: Any) -> Any:
    """Return the response to a request."""
    async with request as response:
        content = await response.json()
        assert response.status == 200, content
        return content
