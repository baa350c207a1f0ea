"""A few replicas in one process, and every step that a network could cause.

After each step, the replica that took it must show the value that belongs to the operations it has seen. Every other
replica must show the same value as before, because replicas, operations and states share nothing.
"""

from collections.abc import Callable
from functools import reduce
from string import ascii_lowercase
from typing import Any

from crdts.causality.version_vector import VersionVector
from crdts.errors import CausalityError
from crdts.testing import rules
from crdts.testing.command import Command
from crdts.testing.history import TIDY, History, Issued
from crdts.testing.member import Member
from crdts.testing.observer import Observer
from crdts.testing.rendering import rendered
from crdts.testing.story import Story


class Cluster:
    """Replicas of one type, the operations under way between them, and the story of all steps.

    Every step checks the promises of a CRDT, and raises `Discrepancy` with the story as its text if one is broken.

    Args:
        crdt_type: the type under test.
        replicas: the number of replicas; their names are a, b, c ….
        specification: the value as a pure function of the visible history.
        refusals: the exceptions that a command may raise if it is not possible for the current value. It must then
            change nothing.
    """

    def __init__(
        self,
        crdt_type: type[Any],
        *,
        replicas: int = 3,
        specification: Callable[[History], Any] | None = None,
        refusals: tuple[type[Exception], ...] = (),
    ) -> None:
        self.story = Story()
        self.members = [Member.of(name, crdt_type(name)) for name in ascii_lowercase[:replicas]]
        self.left_behind: list[Member] = []
        self.issued: list[Issued] = []
        self._names: dict[int, str] = {}
        self._type = crdt_type
        self._refusals = refusals
        self._observer = Observer(self.story, specification)

    def newcomer(self, name: str) -> Member:
        """Return a new replica that is not a member: it takes part only in the steps to which it is passed."""
        return Member.of(name, self._type(name))

    # What can be done

    def deliverable(self, member: Member) -> list[Issued]:
        """Return the operations that the member has not seen, but whose past it has seen."""
        unseen = ~member.seen
        return [each for each in self.issued if unseen >> each.index & 1 and not each.past & unseen]

    def premature(self, member: Member) -> list[Issued]:
        """Return the operations whose past the member has not seen."""
        unseen = ~member.seen
        return [each for each in self.issued if unseen >> each.index & 1 and each.past & unseen]

    def seen(self, member: Member) -> list[Issued]:
        """Return the operations that the member has seen, its own included."""
        return [each for each in self.issued if member.seen >> each.index & 1]

    def history(self, member: Member) -> History:
        """Return the member's visible history, as a specification gets it."""
        return self._observer.history(member.seen)

    # Steps

    def issue(self, member: Member, command: Command) -> None:
        """Run a command on a replica; its operation is then under way to all other replicas."""
        before = member.kept()
        with self.story.tell(f"{member.name}: {command}", member.suspected):
            try:
                operation = self._run(member.replica, command)
            except self._refusals as refusal:
                self.story.amend(f" is refused ({type(refusal).__name__})")
                operation = None
            if operation is None:
                self._observer.expect_as_before(before, member, rules.CALL)
            else:
                self._record(member, command, operation, before)
            self._check(member)

    def _run(self, replica: Any, command: Command) -> Any:
        return command(replica)

    def _record(self, member: Member, command: Command, operation: Any, before: Member) -> None:
        counter = member.replica.version[member.name]
        if counter <= before.replica.version[member.name]:
            version = rendered(before.replica.version)
            self.story.fail(f"the operation to be counted: {member.name}.version is still {version}", rules.CALL)
        issued = Issued(
            index=len(self.issued),
            replica_id=member.name,
            counter=counter,
            command=command,
            operation=operation,
            past=before.seen,
            past_version=before.replica.version,
            past_value=before.replica.value,
        )
        self.issued.append(issued)
        self._observer.record(issued)
        self._names[issued.index] = self.story.name(member.name, command)
        member.seen |= 1 << issued.index

    def deliver(self, member: Member, issued: Issued, *, as_bytes: bool = False) -> None:
        """Apply a new operation whose past the member has seen."""
        line = self._delivery(member, issued, " as bytes" if as_bytes else "")
        with self.story.tell(line, member.suspected, rules.EFFECT):
            operation = self._transported(issued, as_bytes=as_bytes)
            if member.replica.apply(operation) is not True:
                self.story.fail("apply to return True: the operation is new")
            member.seen |= 1 << issued.index
            self._check(member)

    def _transported(self, issued: Issued, *, as_bytes: bool) -> Any:
        if not as_bytes:
            return issued.operation
        operation = type(issued.operation).from_bytes(issued.operation.to_bytes())
        if operation != issued.operation:
            self.story.fail(f"the operation from its bytes: {operation!r} != {issued.operation!r}", rules.ARGUMENT)
        return operation

    def deliver_again(self, member: Member, issued: Issued) -> None:
        """Apply an operation again. `apply` must return False and change nothing."""
        before = member.kept()
        with self.story.tell(self._delivery(member, issued, " again")):
            if member.replica.apply(issued.operation) is not False:
                self.story.fail("apply to return False: the operation is a duplicate")
            self._observer.expect_as_before(before, member)
            self._check(member)

    def deliver_early(self, member: Member, issued: Issued) -> None:
        """Apply an operation before its past. `apply` must raise `CausalityError` and change nothing."""
        before = member.kept()
        with self.story.tell(self._delivery(member, issued, " before its past")):
            try:
                member.replica.apply(issued.operation)
            except CausalityError:
                self._observer.expect_as_before(before, member)
            else:
                self.story.fail("a CausalityError: the operation's past is missing")
            self._check(member)

    def merge(self, member: Member, other: Member) -> None:
        """Join the present or a former state of another replica into this one."""
        former = "former " if other in self.left_behind else ""
        with self.story.tell(f"merge {member.name}←{former}{other}", rules.JOIN):
            member.replica.merge(other.replica)
            member.seen |= other.seen
            member.suspected = rules.JOIN
            self._check(member)

    def tidy(self, member: Member) -> None:
        """Let a replica forget removed things, if every replica has seen its version; the value must not change."""
        if hasattr(member.replica, "tidy") and self.stable_version(member.seen) == member.replica.version:
            if not getattr(member.replica, "is_tidy", False):
                member.suspected = rules.FOLD
            self.issue(member, TIDY)

    def stabilize(self, member: Member, version: VersionVector | None = None) -> None:
        """Call `stabilize` with a stable version, by default the highest; the value must not change."""
        stable_version = self.stable_version(member.seen)
        if version is not None:
            stable_version = stable_version.meet(version)
        with self.story.tell(f"stabilize {member.name} at {rendered(stable_version)}", rules.FOLD):
            member.replica.stabilize(stable_version)
            member.suspected = rules.FOLD
            self._check(member)

    def read_back(self, member: Member) -> None:
        """Replace a replica by one read from its bytes."""
        with self.story.tell(f"{member.name} from its bytes", rules.BYTES):
            before = member.kept()
            member.replica = self._type.from_bytes(member.replica.to_bytes(), member.name)
            member.suspected = rules.BYTES
            self._observer.expect_as_before(before, member, rules.BYTES)
            self._check(member)

    def leave_behind(self, member: Member) -> None:
        """Replace a replica by its copy. The original must not change any more, and may be merged later."""
        with self.story.tell(f"{member.name} becomes its copy", rules.JOIN):
            before = Member(member.name, member.replica, member.seen, member.shown)
            member.replica = before.replica.copy(member.name)
            member.suspected = rules.JOIN
            self._observer.expect_as_before(before, member, rules.JOIN)
            self.left_behind.append(before)
            self._check(member)

    def catch_up(self, member: Member, choose: Callable[[int], int]) -> None:
        """Deliver everything that is under way to a member, in a causal order that `choose` picks."""
        while ready := self.deliverable(member):
            self.deliver(member, ready[choose(len(ready)) if len(ready) > 1 else 0])

    def stable_version(self, seen: int) -> VersionVector:
        """Return the highest version that is causally stable for a replica that has seen `seen`.

        Every operation that this replica has yet to receive has seen this version: future operations, because every
        member has reached it, and operations under way, because it is limited to what they have seen. The minimum of
        the members' versions alone is not stable: a member may have reached it after it issued an operation that is
        still under way (Baquero, Almeida and Shoker, "Pure operation-based replicated data types", 2017, section 5).
        """
        reached: list[VersionVector] = [each.replica.version for each in self.members]
        under_way = [each.past_version for each in self.issued if not seen >> each.index & 1]
        return reduce(VersionVector.meet, reached + under_way)

    def join(self, one: Member, other: Member) -> Member:
        """Merge copies of two replicas, and return the result. It must equal any replica that has seen the same."""
        name = "|".join(f"({each})" if each.origin else each.name for each in (one, other))
        line = f"merge copies: {name}"
        origin = (*one.origin, *other.origin, line)
        joined = Member(name, one.replica.copy("joined"), one.seen | other.seen, "", rules.JOIN, origin)
        with self.story.tell(line, rules.JOIN):
            joined.replica.merge(other.replica)
            self._check(joined)
        self.story.forget()
        return joined

    def _delivery(self, member: Member, issued: Issued, how: str) -> str:
        return f"deliver {issued.replica_id}→{member.name} {self._names[issued.index]}{how}"

    def _check(self, member: Member) -> None:
        """Check all replicas after a step of one member."""
        # The others come first: if replicas share a part of their state, that explains any other difference.
        self._observer.expect_bystanders([each for each in self.members if each is not member], self.left_behind)
        self._observer.observe(member, lambda: self.stable_version(member.seen))
