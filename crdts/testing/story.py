"""The story: a transcript of all steps, which is also the text of a failure."""

from collections import Counter
from collections.abc import Iterable
from contextlib import AbstractContextManager
from typing import NoReturn

from crdts.errors import CausalityError, MalformedOperationError
from crdts.testing import rules
from crdts.testing.command import Command


class Discrepancy(AssertionError):
    """The replicas broke a promise of CRDTs; the text is the story that led to it."""


class Story:
    """Records one line for each step, and ends with a `Discrepancy` if a promise is broken.

    Attributes:
        ended: whether a promise was broken, which ends the story.
        special_rule: the rule for what is special in this story, such as a map. A failure names it first.
    """

    def __init__(self) -> None:
        self.ended = False
        self.special_rule = ""
        self._suspected: tuple[str, ...] = ()
        self._lines: list[str] = []
        self._told: Counter[tuple[str, str]] = Counter()

    def __str__(self) -> str:
        return "\n".join(self._lines)

    def __len__(self) -> int:
        return len(self._lines)

    @property
    def last_line(self) -> str:
        """The line of the latest step."""
        return self._lines[-1]

    def name(self, replica_id: str, command: Command) -> str:
        """Return a name for a command in later lines. Repeated commands of one replica get a number."""
        text = str(command)
        self._told[replica_id, text] += 1
        number = self._told[replica_id, text]
        return text if number == 1 else f"{text} (no. {number})"

    def tell(self, line: str, *suspected: str) -> AbstractContextManager[None]:
        """Add a line, and run a block. An error in the block becomes a `Discrepancy` with the story as its text.

        Args:
            line: describes the step.
            suspected: the rules to name after such an error.
        """
        self._suspected = suspected
        self._lines.append(line)
        return self

    def __enter__(self) -> None:
        """Begin the block of `tell`. A generator with `contextmanager` would take longer than many steps."""

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, Exception) and not isinstance(error, Discrepancy):
            self.ended = True
            self._lines[-1] += f" raised {type(error).__name__}: {error}"
            raise Discrepancy("\n".join([str(self), *self._named(self._blamed_for(error))])) from error

    def _blamed_for(self, error: Exception) -> Iterable[str]:
        """Return the rules to name after an error. `apply` raises two kinds of error before it calls `_effect`."""
        if isinstance(error, MalformedOperationError) and rules.EFFECT in self._suspected:
            return [rules.ACTIONS]
        if isinstance(error, CausalityError):  # a method has made an operation that it did not return
            return [rules.CALL if rule == rules.EFFECT else rule for rule in self._suspected]
        return self._suspected

    def add(self, line: str) -> None:
        """Add a line whose step cannot fail."""
        self._lines.append(line)

    def forget(self, count: int = 1) -> None:
        """Remove the last lines: their steps succeeded and changed nothing."""
        del self._lines[len(self._lines) - count :]

    def recall(self, lines: Iterable[str]) -> None:
        """Put forgotten lines back before the last line, because the failure depends on their steps."""
        self._lines[-1:-1] = [line for line in dict.fromkeys(lines) if line != self._lines[-1]]

    def fail(self, expectation: str, *broken: str, notes: Iterable[str] = ()) -> NoReturn:
        """End the story with an expectation that was not met, and name the rules of which one is broken."""
        self.ended = True
        lines = [str(self), f"expect {expectation}", *(f"note: {note}" for note in notes), *self._named(broken)]
        raise Discrepancy("\n".join(lines))

    def _named(self, broken: Iterable[str]) -> list[str]:
        named = filter(None, dict.fromkeys([self.special_rule, *broken]))
        return [f"{'or ' if place else ''}rule: {rule}" for place, rule in enumerate(named)]

    def amend(self, remark: str) -> None:
        """Add a remark to the last line."""
        self._lines[-1] += remark
