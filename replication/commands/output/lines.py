"""The lines that commands print. They contain text of users and peers, which must not control the terminal."""

import logging
import sys

import click

from calliope.runtime.shown_url import without_passwords
from calliope.runtime.terminal import without_controls
from replication.commands.output.progress import progress


def echo(line: object, *, err: bool = False) -> None:
    """Print a line of text or JSON, with its control characters escaped."""
    progress.make_way_for(sys.stderr if err else sys.stdout)
    click.echo(without_controls(line.decode() if isinstance(line, bytes) else str(line)), err=err)


def note(line: str) -> None:
    """Print a line for a person to standard error, if that is a terminal. Cron would mail it as a failure."""
    if sys.stderr.isatty():
        echo(safe(line), err=True)


def safe(message: str) -> str:
    """Return a message without control characters, and without the passwords of the URLs that it quotes."""
    return without_controls(without_passwords(message))


def counted(count: int, noun: str) -> str:
    """Return a number with its noun: 1 event, 2,000 events."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def log_to_terminal(level: str) -> None:
    """Print the log to standard error, without control characters and passwords."""
    handler = logging.StreamHandler()
    handler.setFormatter(_Escaping("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    logging.basicConfig(level=level, handlers=[handler])


class _Escaping(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        progress.make_way_for(sys.stderr)
        return safe(super().format(record))
