"""The promises that are checked after every step."""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, NoReturn

from crdts.causality.operation import Operation
from crdts.causality.version_vector import VersionVector
from crdts.testing import rules
from crdts.testing.history import TIDY, History, Issued
from crdts.testing.member import Member
from crdts.testing.order import Orders
from crdts.testing.rendering import rendered
from crdts.testing.states import difference, have_one_state
from crdts.testing.story import Story


class Witness(NamedTuple):
    """A copy of the first replica that saw a set of commands, and the line of the step that led there."""

    member: Member
    line: str


class Observer:
    """Compares the values that replicas show with the values that they must show.

    Invariant: the value is a function of the seen commands. The first replica that has seen a set of commands defines
    the value for this set. Every replica must show it for the same set, whatever the order and time of delivery.

    Args:
        story: the story that a broken promise ends.
        specification: the value as a pure function of the visible history, or a predicate on it.

    Attributes:
        witnesses: the witness for each set of commands.
        sent: the bytes of each operation when it was made.
        unspecified: the commands that the specification cannot know, as the bits of one integer.
        is_worth_specifying: whether to compute the specification for a set of commands.
    """

    def __init__(self, story: Story, specification: Callable[[History], Any] | None) -> None:
        self._story = story
        self._specification = specification
        self._issued: list[Issued] = []
        self._versions: dict[int, VersionVector] = {}
        self._specified: dict[int, Any] = {}
        self._orders = Orders()
        self.witnesses: dict[int, Witness] = {}
        self.sent: list[bytes] = []
        self.unspecified = 0
        self.is_worth_specifying: Callable[[int], bool] = lambda _: True

    def record(self, issued: Issued) -> None:
        """Add a command to future histories."""
        try:
            self.sent.append(issued.operation.to_bytes())
        except (TypeError, ValueError, OverflowError) as error:
            self._story.fail(f"an operation that can be encoded: {error}", rules.ARGUMENT)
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
            self._story.fail(f"{member}.version: {rendered(replica.version)} != {rendered(version)}", rules.CALL)
        member.shown = rendered(replica.value)
        if not self.is_as_specified(member):
            self._fail_specification(member)
        if member.seen not in self.witnesses:
            self._expect_order_kept(member)
            self.witnesses[member.seen] = Witness(member.kept(), self._story.last_line)
            return
        witness = self.witnesses[member.seen]
        if member.shown != witness.member.shown or not have_one_state(replica, witness.member.replica, stable_version):
            self._fail_sameness(member, witness)

    def is_as_specified(self, member: Member) -> bool:
        """Return whether the member shows the value of the specification, or none applies to its commands."""
        seen = member.seen
        if self._specification is None or seen & self.unspecified or not self.is_worth_specifying(seen):
            return True
        if seen not in self._specified:
            specified = self._specification(self.history(seen))
            self._specified[seen] = specified if callable(specified) else rendered(specified)
        expected = self._specified[seen]
        return member.shown == expected if isinstance(expected, str) else bool(expected(member.replica.value))

    def expect_as_before(self, before: Member, member: Member, *broken: str) -> None:
        """Check that a step changed nothing. If it did, one of the given rules is broken."""
        now, then = member.replica, before.replica
        if now.version != then.version:
            self._story.fail(
                f"{member}.version unchanged: {rendered(now.version)} != {rendered(then.version)}", *broken
            )
        if (shown := rendered(now.value)) != before.shown:
            if rendered(then.value) == shown:  # a copy from before the step differs too, as with an outdated cache
                broken = (rules.VALUE, *broken)
            self._story.fail(f"{member}.value unchanged: {shown} != {before.shown}", *broken)
        if now != then:
            self._expect_equal_copy(member)
            self._story.fail(f"{member} unchanged: {difference(now, then)}", *broken)

    def expect_bystanders(self, members: Iterable[Member], left_behind: Iterable[Member]) -> None:
        """Check that the step changed neither the other members nor the originals of copies."""
        for former, group in (("", members), ("former ", left_behind)):
            for member in group:
                if (shown := rendered(member.replica.value)) != member.shown:
                    self._expect_operations_unchanged()
                    self._story.fail(f"{former}{member}.value untouched: {shown} != {member.shown}", rules.SHARING)

    def _expect_order_kept(self, member: Member) -> None:
        if (earlier := self._orders.contradicted_by(member.replica, member.shown)) is not None:
            self._story.recall(member.origin)
            self._story.fail(
                f"{member}.value to keep the order of {earlier}, not {member.shown}", *self._blamed(member)
            )

    # What follows runs only after a failure, and looks for its cause.

    def _fail_specification(self, member: Member) -> NoReturn:
        self._expect_operations_unchanged()
        self._story.recall(member.origin)
        expected = self._specified[member.seen]
        wrong = f"== specification: {member.shown} != {expected}"
        if not isinstance(expected, str):
            wrong = f"as specified, not {member.shown}"
        broken = [member.suspected] if member.suspected else self._with_reset(rules.SPECIFICATION, member.seen)
        self._story.fail(f"{member}.value {wrong}", *broken)

    def _fail_sameness(self, member: Member, witness: Witness) -> NoReturn:
        other = witness.member
        self._expect_operations_unchanged()
        self._story.recall(other.origin + member.origin)
        self._expect_equal_copy(member)
        notes = [] if other.name == member.name else [f'{other} had seen the same calls after "{witness.line}"']
        broken = self._blamed(member, other)
        if member.shown == other.shown:
            wrong = f"{_sameness(member, other)} (state): {difference(member.replica, other.replica)}"
            self._story.fail(wrong, *broken, notes=[*notes, f"both show {member.shown}, but their states differ"])
        if member.replica != other.replica:
            notes.append(f"their states differ: {difference(member.replica, other.replica)}")
        else:
            notes.append("`_dump` returns equal states for both")
            # After a restart or a merge, the difference can also be in a field that `_dump` leaves out.
            broken = [member.suspected, other.suspected, rules.VALUE]
        wrong = f"{_sameness(member, other, '.value')}: {member.shown} != {other.shown}"
        self._story.fail(wrong, *broken, notes=notes)

    def _blamed(self, *members: Member) -> list[str]:
        """Return the rules for the steps that have led to these members, the likeliest cause first."""
        if suspected := [member.suspected for member in members if member.suspected]:
            return suspected
        seen = members[0].seen
        if any(_arrives_changed(each.operation) for each in self._seen(seen)):
            return [rules.ARGUMENT, rules.EFFECT]
        if any(map(self._did_more_than_its_operation, self._seen(seen & ~self.unspecified))):
            return [rules.CALL]
        return self._with_reset(rules.EFFECT, seen)

    def _did_more_than_its_operation(self, issued: Issued) -> bool:
        """Return whether a call left another state than its operation gives each time it is applied there."""
        before, after = (self.witnesses.get(seen) for seen in (issued.past, issued.past | 1 << issued.index))
        if after is None or (before is None and issued.past):
            return False
        source = after.member.replica
        start = type(source)(issued.replica_id) if before is None else before.member.replica
        one, other = start.copy(issued.replica_id), start.copy(issued.replica_id)
        for replica in (one, other):
            replica.apply(issued.operation)
        # A copy of another replica can hold its entries in another order, which only a faulty `_effect` would notice.
        is_own_copy = before is None or before.member.name == issued.replica_id
        return is_own_copy and bool(one == other != source)

    def _with_reset(self, rule: str, seen: int) -> list[str]:
        methods = [each.method for each in self._seen(seen)]
        if "clear" not in methods:
            return [rule]
        return [rules.RESET] if len(methods) <= 2 else [rule, rules.RESET]

    def _expect_equal_copy(self, member: Member) -> None:
        """Earlier states are kept as copies, so a faulty `copy` would look like the fault of any other step."""
        replica = member.replica
        if (copied := replica.copy(member.name)) != replica:
            self._story.fail(f"{member}.copy() == {member}: {difference(copied, replica)}", rules.JOIN)
        if (copied := replica.copy("other")) != replica:  # it numbers the writers differently in its dots
            wrong = f"{member}.copy('other') == {member}: {difference(copied, replica)}"
            self._story.fail(wrong, rules.BYTES, rules.JOIN, notes=["`==` compares what `_dump` returns"])

    def _expect_operations_unchanged(self) -> None:
        for issued in self._issued:
            if issued.operation.to_bytes() != self.sent[issued.index]:
                sent = type(issued.operation).from_bytes(self.sent[issued.index])
                wrong = f"the operation of {issued.command} unchanged: {issued.operation!r} != {sent!r}"
                self._story.fail(wrong, rules.UNCHANGED)


def _sameness(member: Member, witness: Member, part: str = "") -> str:
    return f"{member}{part} unchanged" if witness.name == member.name else f"{member}{part} == {witness}{part}"


def _arrives_changed(operation: Any) -> bool:
    if not isinstance(operation, Operation):
        return False
    return rendered(Operation.from_bytes(operation.to_bytes()).argument) != rendered(operation.argument)
