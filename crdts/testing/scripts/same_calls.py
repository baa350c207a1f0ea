"""Make the same calls in two ways that must give the same value. This finds lost changes without a specification.

Replicas that all lose a change still agree. But a node must not change what calls mean when it puts them into a map,
runs them with a wrong clock or on an outdated copy, or forgets a deleted key.

A correct type may show its dots, its times or its writers, or draw random numbers for an argument. Then the two ways
differ rightly. So before a check fails, it varies only that detail, and passes if this alone changes the value.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import repeat
from typing import Any

from crdts.across_types import forgetting
from crdts.causality.operation import Operation
from crdts.causality.version_vector import NOTHING_SEEN
from crdts.errors import InsufficientRightsError
from crdts.maps.or_map import ORMap
from crdts.support.detaching import detached
from crdts.testing import rules
from crdts.testing.command import Command
from crdts.testing.rendering import rendered
from crdts.testing.scripts.in_map import KEY, Together
from crdts.testing.scripts.subject import Subject, refuses_maps
from crdts.testing.story import Discrepancy, Story

_REPETITIONS = 20
"""How often calls are repeated to see whether their result is random."""

_NOW = 1_800_000_000.0


class _UnfitError(Exception):
    """The commands were drawn for other states, or one is refused or does nothing. They say nothing about the type."""


class SameCalls:
    """The checks for some commands, which one writer makes in a row."""

    def __init__(self, subject: Subject, commands: Sequence[Command]) -> None:
        self._subject = subject
        self._type = subject.crdt_type
        self._commands = commands

    def check(self) -> None:
        """Run the checks that apply to the type."""
        subject, are_several = self._subject, len(self._commands) > 1
        for check, applies in (
            (self._check_deletion, subject.can_be_deleted),
            (self._check_reading, True),
            (self._check_one_update, subject.fits_map),
            (self._check_clock, subject.reads_clock and are_several),
            (self._check_adoption, are_several),
        ):
            if applies:
                with suppress(_UnfitError):
                    check()

    def _check_deletion(self) -> None:
        """A deleted key is empty. Joining an older state changes nothing, nor does forgetting the key's writer."""
        a, story = self._type("a"), self._story()
        operations = _run(a, self._commands)
        older = a.copy("b")
        with story.tell("a: clear, as when its key is deleted", rules.RESET):
            operations.append(a.clear())
            _expect(story, "a.value to be empty", a, _shown(self._type("a")), rules.RESET)
        b = older.copy()
        with suppress(_UnfitError):
            _run(b, self._commands[:1])
            story.add(f"b has seen all but the clear; b: {self._commands[0]}")
        with story.tell("deliver a→b clear"):
            b.apply(operations[-1])
            shown, kept = _shown(b), b.copy()
        with story.tell("b joins the state that a had before the clear", rules.JOIN):
            forgetting.join(b, older)
            # A join also brings back what a reset has removed without having seen it.
            _expect(story, "b.value unchanged", b, shown, rules.JOIN, rules.RESET)
        if forgetting.can_forget(a):
            self._check_forgetting(story, b, kept, forgetting.ending_of(a, "a"))

    def _check_forgetting(self, story: Story, b: Any, kept: Any, ending: forgetting.Ending) -> None:
        with story.tell("b forgets the writer a by joining an empty state that has seen a's calls, and restarts"):
            forgetting.forget(b, {"a": ending})
            b = self._type.from_bytes(b.to_bytes(), "b")
            _expect(story, "b.value unchanged", b, _shown(kept), rules.JOIN, rules.BYTES)
        a = self._type("a")
        forgetting.resume(a, "a", ending)
        operations = _run(a, self._commands)
        with story.tell("a begins with an empty state and repeats its calls; deliver them to b"):
            forgetting.resume(b, "a", ending)
            for replica in (b, kept):
                _apply(replica, operations)
            _expect(story, "the value that b would show had it not forgotten a", b, _shown(kept), rules.RESET)

    def _check_reading(self) -> None:
        """A node hands out a copy of its replica. A caller that changes the value of that copy changes nothing else."""
        a, story = self._type("a"), self._story()
        _run(a, self._commands)
        with story.tell("a caller reads the value of a copy of a, and empties the dicts, lists and sets in it"):
            shown = _shown(a)
            _empty(a.copy().value)
            _expect(story, "a.value unchanged", a, shown, rules.LENDING, rules.SHARING)

    def _check_one_update(self) -> None:
        expected, story = self._alone(), self._story()
        together = Together(self._commands, ())
        try:
            with story.tell(f"m is a new ORMap; m: update {KEY!r}, {self._type.__name__}, {together}", rules.IN_MAP):
                found = self._in_map([together])
        except Discrepancy as discrepancy:
            if refuses_maps(discrepancy):
                return
            raise
        if found == expected:
            return
        # With one update for each call and empty updates between them, only the numbers of the dots differ.
        apart = [Together(some, ()) for command in self._commands for some in ((), (command,))]
        if self._in_map(apart) == expected and _is_always(expected, self._alone):
            story.fail(f"m[{KEY!r}] == a.value: {found} != {expected}", rules.IN_MAP)

    def _in_map(self, updates: Iterable[Together]) -> str:
        holder: ORMap[str] = ORMap("a")
        for update in updates:
            holder.update(KEY, self._type, update)
        return rendered(holder.value[KEY])

    def _check_clock(self) -> None:
        def with_clock(start: float, pace: float) -> str:
            return self._alone([start + pace * place for place in range(len(self._commands))])

        expected = with_clock(_NOW, 100)
        for pace, how in ((-100, "goes back"), (0, "stands still")):
            found = with_clock(_NOW, pace)
            if found != expected and _is_always(expected, lambda: with_clock(_NOW + 1e7, 0.25)):
                if with_clock(_NOW, 1e6) != expected:  # the type measures how much time has passed
                    return
                story = self._story()
                story.add(f"b is a new replica, and makes the same calls with a clock that {how}")
                story.fail(f"b.value == a.value: {found} != {expected}", rules.TIME)

    def _check_adoption(self) -> None:
        """The changes of an outdated copy count as those of a concurrent writer."""
        first, later = self._commands[:1], self._commands[1:]
        a, copy = self._type("a"), self._type("a")
        sent, changes = _run(a, first), _run(copy, later)
        story = Story()
        for line in ("copy is a copy of a", f"a: {first[0]}", *(f"copy: {command}" for command in later)):
            story.add(line)
        with story.tell("a adopts the changes of copy, as `update(key, value)` does", rules.ADOPTION):
            try:
                sent += a._adopt_from(copy, changes, NOTHING_SEEN)  # noqa: SLF001 - as a node does
            except InsufficientRightsError:
                return
            found = _shown(a)
        expected = self._of_two_writers("b", is_concurrent=True)
        if found != expected and self._ignores_writers(expected):
            story.fail(
                f"the value that a would show if copy were another replica: {found} != {expected}", rules.ADOPTION
            )
        with story.tell("deliver all operations of a to a new replica b"):
            _expect(story, "b.value == a.value", _apply(self._type("b"), sent), found, rules.ADOPTION)
        with story.tell("copy reloads the state of a"):
            copy.reload(a)
            _expect(story, "copy.value == a.value", copy, found, rules.JOIN, rules.SHARING)

    def _ignores_writers(self, concurrent: str) -> bool:
        """Return whether the value depends neither on which writer makes the later calls, nor on the order of ids."""
        is_anonymous = self._of_two_writers("b", is_concurrent=False) == self._alone()
        return is_anonymous and _is_always(concurrent, lambda: self._of_two_writers("A", is_concurrent=True))

    def _of_two_writers(self, name: str, *, is_concurrent: bool) -> str:
        a = self._type("a")
        _run(a, self._commands[:1])
        other = self._type(name) if is_concurrent else a.copy(name)
        return _shown(_apply(a, _run(other, self._commands[1:])))

    def _alone(self, times: Iterable[float | None] | None = None) -> str:
        replica = self._type("a")
        for command, time in zip(self._commands, times or repeat(None), strict=False):
            if time is not None:
                replica.use_time(lambda time=time: time)
            _run(replica, [command])
        return _shown(replica)

    def _story(self) -> Story:
        story = Story()
        for command in self._commands:
            story.add(f"a: {command}")
        return story


def _run(replica: Any, commands: Iterable[Command]) -> list[Operation]:
    try:
        operations = [Command(command.method, detached(command.args))(replica) for command in commands]
    except Exception as error:
        raise _UnfitError from error
    if any(operation is None for operation in operations):
        raise _UnfitError
    return operations


def _apply(replica: Any, operations: Iterable[Operation]) -> Any:
    for operation in operations:
        replica.apply(Operation.from_bytes(operation.to_bytes()))
    return replica


def _empty(value: Any) -> None:
    if type(value) in (dict, list, tuple):
        for part in value.values() if type(value) is dict else value:
            _empty(part)
    if type(value) in (dict, list, set):
        value.clear()


def _shown(replica: Any) -> str:
    return rendered(replica.value)


def _expect(story: Story, what: str, replica: Any, expected: str, *broken: str) -> None:
    if (found := _shown(replica)) != expected:
        story.fail(f"{what}: {found} != {expected}", *broken)


def _is_always(expected: str, compute: Callable[[], str]) -> bool:
    return all(compute() == expected for _ in range(_REPETITIONS))
