"""The story: a transcript of all steps, which is also the text of a failure."""

from __future__ import annotations

from collections import Counter
from contextlib import AbstractContextManager
from typing import NoReturn

from crdts.testing.command import Command


class Discrepancy(AssertionError):
    """The replicas broke a promise of CRDTs; the text is the story that led to it."""


class Story:
    """Records one line for each step, and ends with a `Discrepancy` if a promise is broken.

    Attributes:
        ended: whether a promise was broken, which ends the story.
    """

    def __init__(self) -> None:
        self.ended = False
        self._lines: list[str] = []
        self._told: Counter[tuple[str, str]] = Counter()

    def __str__(self) -> str:
        return "\n".join(self._lines)

    def name(self, replica_id: str, command: Command) -> str:
        """Return a name for a command in later lines. Repeated commands of one replica get a number."""
        text = str(command)
        self._told[replica_id, text] += 1
        number = self._told[replica_id, text]
        return text if number == 1 else f"{text} (no. {number})"

    def tell(self, line: str) -> AbstractContextManager[None]:
        """Add a line, and run a block. An error in the block becomes a `Discrepancy` with the story as its text."""
        self._lines.append(line)
        return self

    def __enter__(self) -> None:
        """Begin the block of `tell`. A generator with `contextmanager` would take longer than many steps."""

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, Exception) and not isinstance(error, AssertionError):
            self.ended = True
            self._lines[-1] += f" raised {type(error).__name__}: {error}"
            raise Discrepancy(str(self)) from error

    def forget(self) -> None:
        """Remove the last line: its step succeeded and changed nothing."""
        self._lines.pop()

    def fail(self, expectation: str) -> NoReturn:
        """End the story with an expectation that was not met."""
        self.ended = True
        raise Discrepancy(f"{self}\nexpect {expectation}")

    def amend(self, remark: str) -> None:
        """Add a remark to the last line."""
        self._lines[-1] += remark
