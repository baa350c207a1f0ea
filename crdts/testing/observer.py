"""The promises that are checked after every step."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, NoReturn

from crdts.causality.version_vector import VersionVector
from crdts.testing.history import TIDY, History, Issued
from crdts.testing.member import Member
from crdts.testing.order import Orders
from crdts.testing.rendering import rendered
from crdts.testing.story import Story


class Observer:
    """Compares the values that replicas show with the values that they must show.

    Invariant: the value is a function of the seen commands. The first replica that has seen a set of commands defines
    the value for this set. Every replica must show it for the same set, whatever the order and time of delivery.

    Args:
        story: the story that a broken promise ends.
        specification: the value as a pure function of the visible history, or a predicate on it.
    """

    def __init__(self, story: Story, specification: Callable[[History], Any] | None) -> None:
        self._story = story
        self._specification = specification
        self._issued: list[Issued] = []
        self._versions: dict[int, VersionVector] = {}
        self._specified: dict[int, Any] = {}
        self._witnesses: dict[int, Member] = {}
        self._orders = Orders()

    def record(self, issued: Issued) -> None:
        """Add a command to future histories."""
        self._issued.append(issued)

    def history(self, seen: int) -> History:
        """Return the visible history of a replica that has seen `seen`."""
        return History([each for each in self._seen(seen) if each.command is not TIDY])

    def _seen(self, seen: int) -> list[Issued]:
        return [each for each in self._issued if seen >> each.index & 1]

    def version(self, seen: int) -> VersionVector:
        """Return the version of a replica that has seen `seen`."""
        if seen not in self._versions:
            counters: dict[str, int] = {}
            for each in self._seen(seen):
                counters[each.replica_id] = max(each.counter, counters.get(each.replica_id, 0))
            self._versions[seen] = VersionVector(counters)
        return self._versions[seen]

    def observe(self, member: Member, stable_version: Callable[[], VersionVector]) -> None:
        """Check the version, the value and the state of the member that took a step.

        If two states differ, this stabilizes copies of both and compares them again. Only then it calls
        `stable_version`.
        """
        replica, version = member.replica, self.version(member.seen)
        if replica.version != version:
            self._fail(f"{member}.version", rendered(replica.version), rendered(version))
        member.shown = rendered(replica.value)
        self._expect_specified(member)
        witness = self._witnesses.get(member.seen)
        if witness is None:
            self._expect_order_kept(member)
            self._witnesses[member.seen] = member.kept()
        elif member.shown != witness.shown:
            self._fail(_sameness(member, witness, ".value"), member.shown, witness.shown)
        elif not _have_one_state(replica, witness.replica, stable_version):
            self._fail(f"{_sameness(member, witness)} (state)", repr(replica), repr(witness.replica))

    def expect_as_before(self, before: Member, member: Member) -> None:
        """Check that a step changed nothing."""
        now, then = member.replica, before.replica
        if now.version != then.version:
            self._fail(f"{member}.version unchanged", rendered(now.version), rendered(then.version))
        if (shown := rendered(now.value)) != before.shown:
            self._fail(f"{member}.value unchanged", shown, before.shown)
        if now != then:
            self._fail(f"{member} unchanged", repr(now), repr(then))

    def expect_bystanders(self, members: Iterable[Member]) -> None:
        """Check that the step did not change the other members."""
        for member in members:
            shown = rendered(member.replica.value)
            if shown != member.shown:
                self._fail(f"{member}.value untouched", shown, member.shown)

    def _fail(self, expectation: str, found: str, expected: str) -> NoReturn:
        self._story.fail(f"{expectation}: {found} != {expected}")

    def _expect_order_kept(self, member: Member) -> None:
        if (earlier := self._orders.contradicted_by(member.replica, member.shown)) is not None:
            self._story.fail(f"{member}.value to keep the order of {earlier}, not {member.shown}")

    def _expect_specified(self, member: Member) -> None:
        if self._specification is None:
            return
        if member.seen not in self._specified:
            specified = self._specification(self.history(member.seen))
            self._specified[member.seen] = specified if callable(specified) else rendered(specified)
        expected = self._specified[member.seen]
        if isinstance(expected, str):
            if member.shown != expected:
                self._fail(f"{member}.value == specification", member.shown, expected)
        elif not expected(member.replica.value):
            self._story.fail(f"{member}.value as specified, not {member.shown}")


def _sameness(member: Member, witness: Member, part: str = "") -> str:
    return f"{member}{part} unchanged" if witness.name == member.name else f"{member}{part} == {witness}{part}"


def _have_one_state(one: Any, other: Any, stable_version: Callable[[], VersionVector]) -> bool:
    if one == other:
        return True
    stable = stable_version()
    return bool(_stabilized(one, stable) == _stabilized(other, stable))


def _stabilized(replica: Any, stable_version: VersionVector) -> Any:
    copied = replica.copy("copy")
    copied.stabilize(stable_version)
    return copied
