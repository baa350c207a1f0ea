"""`Stage`: a cluster that plays the calls of a script as nodes would make them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from crdts.causality.version_vector import NOTHING_SEEN
from crdts.errors import InsufficientRightsError
from crdts.support.detaching import detached
from crdts.testing import rules
from crdts.testing.cluster import Cluster
from crdts.testing.command import Command
from crdts.testing.history import Issued
from crdts.testing.member import Member
from crdts.testing.scripts.script import DELETE, NEW_LOG, SAME_COMMAND, SAME_METHOD, Call, Script
from crdts.testing.scripts.subject import Subject

CommandFor = Callable[[Member], Command | None]
"""Draws a command for a replica; None if there is none."""

_DRAWS_MAX = 6

_SPECIFIED_MAX = 8
"""A specification often takes cubic time. Beyond this number of calls, it is computed only at the end of a script."""


class Stage(Cluster):
    """The writers of one script. Their operations always travel as bytes.

    Attributes:
        played: the calls so far, with their commands drawn.
        can_fold: whether `stabilize` can change a state of the type.
    """

    def __init__(self, subject: Subject, script: Script) -> None:
        names = sorted({"a", "b", *(call.writer for call in script)})
        # A function for commands may build unique elements from the ids that it expects, for its specification.
        is_specified = not subject.depends_on_replica or subject.names.issuperset(names)
        specification = subject.specification if is_specified else None
        super().__init__(subject.crdt_type, replicas=0, specification=specification, refusals=subject.refusals)
        self.members = [self.newcomer(name) for name in names]
        self.played: list[Call] = []
        self.can_fold = subject.can_fold
        self._script = script
        self._subject = subject
        self._time: float | None = None
        self._outdated: dict[str, Any] = {}
        self._observer.is_worth_specifying = lambda seen: not _SPECIFIED_MAX < seen.bit_count() < len(script)
        if NEW_LOG in names:
            self.story.add(f"{NEW_LOG} is the id under which the node a writes after a restore")
            self.story.special_rule = rules.NEW_LOG

    def play(self, command_for: CommandFor | None = None) -> None:
        """Make the calls of the script. Then check that all writers agree once they have all operations."""
        has_outdated = self._subject.fits_node and any(call.is_outdated for call in self._script)
        by_name = {member.name: member for member in self.members}
        for call in self._script:
            member = by_name[call.writer]
            for other in [by_name[name] for name in call.hears if name in by_name]:
                self._hear(member, other, merges=call.merges)
            if call.tidies:
                self._tidy_beside(member)
            if call.restarts:
                self.read_back(member)
            copy = self._outdated.pop(member.name, None) if call.is_outdated else None
            if has_outdated:
                self._outdated[member.name] = member.replica.copy()
            self._call(member, call, copy, command_for)
        with self.aside():
            for member in self.members:
                self.catch_up(member, lambda _: 0)

    @contextmanager
    def aside(self) -> Iterator[None]:
        """Take steps that the story forgets if they succeed. No later step is compared with them."""
        length, witnesses = len(self.story), dict(self._observer.witnesses)
        yield
        self.story.forget(len(self.story) - length)
        self._observer.witnesses = witnesses

    def received(self, issued: Issued) -> Any:
        """Return an operation as another node decodes it."""
        return type(issued.operation).from_bytes(self._observer.sent[issued.index])

    def has_witness(self, seen: int) -> bool:
        """Return whether the story already shows a replica with exactly these operations."""
        return seen in self._observer.witnesses

    def is_as_specified(self, member: Member) -> bool:
        """Return whether a replica shows the value of the specification, or none applies."""
        return self._observer.is_as_specified(member)

    def _transported(self, issued: Issued, *, as_bytes: bool) -> Any:
        return super()._transported(issued, as_bytes=True)

    def _hear(self, member: Member, other: Member, *, merges: bool) -> None:
        if not other.seen & ~member.seen:
            return
        if member.name == NEW_LOG and not member.seen:
            self._restore(member, other)
        elif merges:
            self.merge(member, other)
        else:
            for issued in self.seen(other):
                if not member.seen >> issued.index & 1:
                    self.deliver(member, issued)

    def _tidy_beside(self, member: Member) -> None:
        """Let another writer tidy, so that the member's next call is concurrent to that."""
        for each in self.members:
            self.catch_up(each, lambda _: 0)
        self._outdated.clear()  # a change of an older copy would make this `tidy` too early
        self.tidy(next(each for each in self.members if each is not member))

    def _restore(self, member: Member, other: Member) -> None:
        with self.story.tell(f"{member} from the bytes of {other}", rules.BYTES):
            member.replica = self._type.from_bytes(other.replica.to_bytes(), member.name)
            member.seen, member.suspected = other.seen, rules.BYTES
            self._check(member)

    def _call(self, member: Member, call: Call, copy: Any, command_for: CommandFor | None) -> None:
        command: Command | None = call.command
        if not call.command.method and command_for is not None:
            command = self._drawn(member if copy is None else Member.of(member.name, copy), call.command, command_for)
        if command is None:
            return
        self.played.append(call._replace(command=command))
        self._time = call.time
        if command is DELETE:
            self._leave_unspecified()
        if copy is None:
            self.issue(member, command)
        else:
            self._adopt(member, copy, command)

    def _drawn(self, member: Member, wish: Command, command_for: CommandFor) -> Command | None:
        """Draw a command, if necessary several times. An earlier command itself may not be valid for this replica."""
        for _ in range(_DRAWS_MAX):
            command = command_for(member)
            if command is None or self._fulfils(command, wish):
                break
        return command

    def _fulfils(self, command: Command, wish: Command) -> bool:
        if wish is SAME_COMMAND and self.played:
            return str(command) == str(self.played[-1].command)
        if wish is SAME_METHOD:
            methods = (call.command.method for call in self.played if call.command.method != "clear")
            return command.method == next(methods, command.method) != "clear"
        return True

    def _adopt(self, member: Member, copy: Any, command: Command) -> None:
        """Change an outdated copy and store it, as `update(key, value)` does."""
        self._leave_unspecified()
        self.story.special_rule = rules.ADOPTION
        before = Member(member.name, copy.copy(), member.seen, "")
        refusals: tuple[type[Exception], ...] = (*self._refusals, InsufficientRightsError)
        with self.story.tell(f"{member}: {command} on a copy from before its last call, which {member} then adopts"):
            try:
                operation = self._run(copy, command)
                made = [] if operation is None else [operation]
                adopted = member.replica._adopt_from(copy, made, NOTHING_SEEN)  # noqa: SLF001 - as a node does
            except refusals as refusal:
                self.story.amend(f" is refused ({type(refusal).__name__})")
                adopted = []
            for operation in adopted:
                self._record(member, command, operation, before)
            self._check(member)

    def _run(self, replica: Any, command: Command) -> Any:
        """Run a command. As on a node, the replica has a clock only meanwhile."""
        command = Command(command.method, detached(command.args))  # other scripts use the same command
        if not self._subject.fits_node or _clock_of(replica) is not None:  # the author has set a clock
            return command(replica)
        clock = self._now
        replica.use_time(clock)
        try:
            return command(replica)
        finally:
            if _clock_of(replica) is clock:  # unless the command has set its own
                replica.use_time(None)

    def _now(self) -> float | None:
        self._subject.reads_clock = True
        if self._time is not None and not self.story.last_line.endswith(remark := f" at time {self._time}"):
            self.story.amend(remark)
            self._leave_unspecified()
        return self._time

    def _leave_unspecified(self) -> None:
        """Keep the next operation from the specification, which knows only the author's commands and no times."""
        self._observer.unspecified |= 1 << len(self.issued)


def _clock_of(replica: Any) -> Any:
    return replica._root.time  # noqa: SLF001 - `use_time` has no getter
