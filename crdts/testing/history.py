"""The visible history: the commands that a replica has seen, and which of them had seen which others."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from crdts.causality.version_vector import VersionVector
from crdts.testing.command import Command

TIDY = Command("tidy")
"""The command with which the tests call `tidy`. Histories leave it out, because it changes no value."""


@dataclass(frozen=True, slots=True, eq=False)
class Issued:
    """One command that a replica ran, with everything that the replica had seen before it.

    Attributes:
        index: its place in the order in which the commands ran (a legal causal order).
        replica_id: the replica that ran it.
        counter: the replica's own entry in its version vector afterwards; with `replica_id` it is the dot.
        command: the command.
        operation: the return value of the method.
        past: the indices of the commands that the replica had seen, as the bits of one integer.
        past_version: the version of the replica before.
        past_value: the value of the replica before; positions in a list refer to it.
    """

    index: int
    replica_id: str
    counter: int
    command: Command
    operation: Any
    past: int
    past_version: VersionVector
    past_value: Any

    @property
    def method(self) -> str:
        """The name of the method."""
        return self.command.method

    @property
    def args(self) -> tuple[Any, ...]:
        """The positional arguments of the method."""
        return self.command.args

    def saying(self, command: Command, **changes: Any) -> Issued:
        """Return a copy with another command at the same place in history, and with other attributes changed."""
        said = Issued(  # `replace` takes three times as long
            self.index,
            self.replica_id,
            self.counter,
            command,
            self.operation,
            self.past,
            self.past_version,
            changes.pop("past_value", self.past_value),
        )
        return replace(said, **changes) if changes else said


class History:
    """The commands visible to one replica, and the happened-before relation between them.

    A specification is a pure function from a history to the value. For the add-wins set::

        {add.args[0] for add in history.of("add") if not history.after(add, "remove", add.args[0])}

    Iteration yields the visible commands as `Issued` in a causal order: each after all commands that it had seen. This
    way to specify a type comes from Burckhardt, Gotsman, Yang and Zawirski, "Replicated data types: specification,
    verification, optimality" (POPL 2014).
    """

    def __init__(self, issued: Iterable[Issued]) -> None:
        self._issued = tuple(issued)

    def __iter__(self) -> Iterator[Issued]:
        return iter(self._issued)

    def __len__(self) -> int:
        return len(self._issued)

    def of(self, method: str, *args: object) -> list[Issued]:
        """Return the commands of one method whose first arguments are `args`.

        Arguments must also have the same type: `of("add", 1)` finds neither `add(True)` nor `add(1.0)`.
        """
        found = [each for each in self._issued if each.command.method == method]
        return [each for each in found if _starts_with(each.command.args, args)] if args else found

    def before(self, earlier: Issued, later: Issued) -> bool:
        """Return whether `later` was issued by a replica that had seen `earlier`."""
        return bool(later.past >> earlier.index & 1)

    def concurrent(self, one: Issued, other: Issued) -> bool:
        """Return whether neither command had seen the other."""
        return one.index != other.index and not self.before(one, other) and not self.before(other, one)

    def after(self, earlier: Issued, method: str, *args: object) -> list[Issued]:
        """Return those commands of `of(method, *args)` that had seen `earlier`."""
        return [each for each in self.of(method, *args) if self.before(earlier, each)]

    def latest(self, method: str, *args: object) -> list[Issued]:
        """Return those commands of `of(method, *args)` that no other one of them had seen."""
        return [each for each in self.of(method, *args) if not self.after(each, method, *args)]

    def past(self, issued: Issued) -> History:
        """Return the part of this history that had been seen when `issued` was issued."""
        return History(each for each in self._issued if self.before(each, issued))

    def uncleared(self) -> History:
        """Return the commands that no `clear` had seen, without the clears: a clear undoes exactly what it has seen."""
        cleared = 0
        for clear in self.of("clear"):
            cleared |= clear.past | 1 << clear.index
        return History([each for each in self._issued if not cleared >> each.index & 1])

    def translated(self, translate: Callable[[Issued], Issued | None]) -> History:
        """Return this history with each command translated; a command whose translation is None is left out.

        This turns the history of a map into that of a value in it; see `Issued.saying`.
        """
        translations = map(translate, self._issued)
        return History(each for each in translations if each is not None)


def _starts_with(args: tuple[Any, ...], prefix: tuple[Any, ...]) -> bool:
    return all(map(_same, args, prefix)) if len(args) >= len(prefix) else False


def _same(one: object, other: object) -> bool:
    return type(one) is type(other) and one == other
