"""Runs a command in this process, with or without a terminal."""

import io
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass

import pytest

from replication.commands.application import application


class Screen(io.BytesIO):
    def isatty(self) -> bool:
        return True


@dataclass
class Ran:
    code: object
    out: str
    err: str


def run(line: str, *, terminals: tuple[str, ...] = ()) -> Ran:
    """Run a command in this process. `terminals` has "out" or "err" for a stream that is a terminal."""
    files = [Screen() if name in terminals else io.BytesIO() for name in ("out", "err")]
    out, err = (io.TextIOWrapper(file, "utf-8", "backslashreplace", write_through=True) for file in files)
    with redirect_stdout(out), redirect_stderr(err), pytest.raises(SystemExit) as ended:
        application.main(line.split(), prog_name="calliope", terminal_width=78)
    return Ran(ended.value.code, *(file.getvalue().decode() for file in files))
