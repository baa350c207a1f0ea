"""What commands print. It contains text of users and peers, which must not control the terminal."""

import logging

import click

from calliope.runtime.terminal import without_controls


def echo(line: object, *, err: bool = False) -> None:
    """Print a line of text or JSON, with its control characters escaped."""
    click.echo(without_controls(line.decode() if isinstance(line, bytes) else str(line)), err=err)


def log_to_terminal(level: str) -> None:
    """Print the log to standard error, with its control characters escaped."""
    handler = logging.StreamHandler()
    handler.setFormatter(_Escaping("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    logging.basicConfig(level=level, handlers=[handler])


class _Escaping(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        return without_controls(super().format(record))
