"""The line on standard error that shows what a command does now. It appears only on a terminal."""

import os
import stat
import sys
from typing import Any, TextIO

lazy import rich.console
lazy import rich.progress  # importing it takes longer than most commands run in a script

from calliope.runtime.terminal import without_controls

STEP = 1_000
"""After how many events or rows a command updates its progress."""


class ProgressLine:
    """Shows a spinner, a text and the time so far; also a bar if the total is known.

    A process has one terminal, so it has one instance. The group of all commands hides it when a command ends.
    """

    def __init__(self) -> None:
        self._display: Any = None
        self._task: Any = None
        self._total: int | None = None

    @property
    def is_shown(self) -> bool:
        """Whether the line is on the terminal now."""
        return self._display is not None

    def show(self, text: str, done: int = 0, total: int | None = None) -> None:
        """Show the line, or update it.

        Args:
            text: what the command does, or has done so far.
            done: how much of the total is done.
            total: how much there is to do; None or 0 if that is unknown.
        """
        if not sys.stderr.isatty():
            return
        text, total = without_controls(text), total or None
        if total != self._total:  # the columns differ, and so does the estimate of the remaining time
            self.hide()
        if self._display is None:
            self._start(text, done, total)
        if self._display is not None:
            self._display.update(self._task, description=text, completed=done)

    def hide(self) -> None:
        """Remove the line from the terminal."""
        display, self._display = self._display, None
        if display is not None:
            display.stop()

    def make_way_for(self, stream: TextIO) -> None:
        """Hide the line before a write that may reach the terminal, also through the reader of a pipe."""
        if self.is_shown and not _is_file(stream):
            self.hide()

    def _start(self, text: str, done: int, total: int | None) -> None:
        console = rich.console.Console(stderr=True)
        if not console.is_interactive:  # such as TERM=dumb
            return
        bar = (rich.progress.BarColumn(), rich.progress.TaskProgressColumn(), rich.progress.TimeRemainingColumn())
        self._display = rich.progress.Progress(
            rich.progress.SpinnerColumn(),
            rich.progress.TextColumn("{task.description}", markup=False),
            *(bar if total else [rich.progress.TimeElapsedColumn()]),
            console=console,
            transient=True,
            redirect_stdout=False,  # it would send the data to standard error
            redirect_stderr=False,
        )
        self._task, self._total = self._display.add_task(text, completed=done, total=total), total
        self._display.start()
        console.show_cursor()  # a command that is killed could not bring it back


def _is_file(stream: TextIO) -> bool:
    try:
        return stat.S_ISREG(os.fstat(stream.fileno()).st_mode)
    except OSError:  # the stream has no descriptor
        return False


progress = ProgressLine()
