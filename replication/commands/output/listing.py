"""Lists: a table with a header on a terminal, plain lines in a pipe, or JSON lines."""

import sys
from collections.abc import Callable, Sequence
from itertools import zip_longest

import click

from replication.commands.output.lines import counted, echo, note
from replication.commands.output.progress import STEP, progress

PADDED_MAX = 40
"""Characters. A longer cell shifts only its own row."""

format_option = click.option(
    "--format",
    "form",
    type=click.Choice(["text", "jsonl"]),
    default="text",
    show_default=True,
    help="jsonl: a line of JSON for each item.",
)


class Listing[T]:
    """Prints items as they arrive.

    Args:
        noun: what an item is, in the singular.
        headers: the names of the columns.
        cells_of: returns the cells of an item, each a printable line.
        json_of: returns an item as JSON.
        form: the value of `format_option`.
    """

    def __init__(
        self,
        noun: str,
        headers: Sequence[str],
        cells_of: Callable[[T], Sequence[str]],
        json_of: Callable[[T], str | bytes],
        form: str,
    ) -> None:
        self._noun = noun
        self._headers = headers
        self._cells_of = cells_of
        self._json_of = json_of if form == "jsonl" else None
        self._is_table = sys.stdout.isatty()
        self._widths = [len(header) for header in headers]
        self._count = 0

    def add(self, item: T) -> None:
        """Print an item."""
        if self._json_of is not None:
            echo(self._json_of(item))
        elif self._is_table:
            self._fit(cells := self._cells_of(item))
            if not self._count:
                echo(self._aligned(self._headers))
            echo(self._aligned(cells))
        else:
            echo("  ".join(self._cells_of(item)))
        self._count += 1
        if self._count % STEP == 0 and progress.is_shown:
            progress.show(f"{counted(self._count, self._noun)} listed")

    def end(self) -> None:
        """Say how many items there were."""
        note(counted(self._count, self._noun))

    def show(self, items: Sequence[T], below: Callable[[T], Sequence[str]] = lambda item: ()) -> None:
        """Print a whole list. In the text form, each item is followed by the lines that `below` returns."""
        for item in items:
            self._fit(self._cells_of(item))
        for item in items:
            self.add(item)
            for line in below(item) if self._json_of is None else ():
                echo(f"    {line}")
        self.end()

    def _fit(self, cells: Sequence[str]) -> None:
        lengths = [min(len(cell), PADDED_MAX) for cell in cells]
        self._widths = [max(pair) for pair in zip_longest(self._widths, lengths, fillvalue=0)]

    def _aligned(self, cells: Sequence[str]) -> str:
        return "  ".join(cell.ljust(width) for cell, width in zip(cells, self._widths, strict=False)).rstrip()
