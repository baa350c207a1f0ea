"""Runs the `calliope` command as a process, as a shell does."""

import os
import subprocess
import sys
from contextlib import chdir
from pathlib import Path

import anyio
from click.testing import CliRunner

from calliope import Journal, UntypedEvent
from replication.commands.application import application

ROOT = Path(__file__).parents[3]
COMMAND = [sys.executable, "-m", "replication.cli"]

Completed = subprocess.CompletedProcess[str]


def environment(folder: Path) -> dict[str, str]:
    return {"PYTHONPATH": str(ROOT), "PATH": os.environ["PATH"], "HOME": str(folder), "PYTHONWARNINGS": "error"}


class Shell:
    """Runs commands in their own folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.environment = environment(folder)

    def write(self, name: str, text: str | bytes) -> str:
        (self.folder / name).write_bytes(text.encode() if isinstance(text, str) else text)
        return name

    def run(self, *arguments: str, stdin: str | None = None) -> Completed:
        """Run a command in this process, because starting Python takes longer than most commands."""
        with chdir(self.folder):
            result = CliRunner(env=self.environment).invoke(
                application, arguments, input=stdin, prog_name="calliope", catch_exceptions=False
            )
        return Completed(arguments, result.exit_code, result.stdout, result.stderr)

    def succeed(self, *arguments: str, stdin: str | None = None) -> str:
        completed = self.run(*arguments, stdin=stdin)
        assert (completed.returncode, completed.stderr) == (0, "")
        return completed.stdout

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [*COMMAND, *arguments],
            cwd=self.folder,
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def events(self, journal: str = "j.db") -> list[tuple[str, str, object]]:
        """Return stream, type and data of every event, read with the library."""

        async def read() -> list[tuple[str, str, object]]:
            async with Journal.open(self.folder / journal) as opened:
                records = await opened.records(event_type=UntypedEvent).run_collect()
                return [(record.stream_id, record.type, record.data.data) for record in records]

        return anyio.run(read)
