"""Waiting until enough replicas hold an entry, by what each replica itself has reported.

An acknowledgement is a member's vector: the member holds everything up to it durably. So one number acknowledges all
entries of a log up to it. An acknowledgement that arrives twice is not counted twice, because members are counted, not
messages.
"""

from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass, field

from crdts import VersionVector
from crdts.causality.version_vector import NOTHING_SEEN
from replication.core.agreement import Replicas

QUESTIONS_MAX = 8
"""How many questions of one inquiry are remembered. Answers to older ones no longer count."""

RECOVERY = "recovery"
"""The token of the inquiries with which a replica catches up after it has lost entries; see `recovery.py`."""


def checked_replicas(replicas: object) -> Replicas:
    """Return `replicas` if it is a number of replicas, "majority" or "all".

    Raises:
        ValueError: it is not.
    """
    if replicas == "majority":
        return "majority"
    if replicas == "all":
        return "all"
    if type(replicas) is not int or replicas < 1:
        raise ValueError(f"replicas must be a number from 1 on, 'majority' or 'all', not {replicas!r}")
    return replicas


def required(replicas: Replicas, members: int) -> int:
    """Return how many replicas are required, out of a cluster of `members`, this one included.

    Raises:
        ValueError: `replicas` is not a positive number, "majority" or "all".
    """
    if type(replicas) is int and replicas >= 1:
        return replicas
    return members // 2 + 1 if checked_replicas(replicas) == "majority" else members


@dataclass(frozen=True, slots=True)
class Wait:
    """A caller waits until this many replicas hold an entry."""

    token: Hashable
    log_id: str
    number: int
    replicas: Replicas


@dataclass(slots=True)
class Inquiry:
    """A caller waits until we hold what this many replicas held when they were asked.

    Attributes:
        token: identifies the caller's wait.
        replicas: how many replicas must answer, this one included.
        target: what we held when we asked.
        answers: what each replica that answered held.
        asked_at: when the question was last asked.
        number: the number under which it was last asked.
        repetitions: how often it was asked again.
        or_hub: whether the answer of the hub is enough.
    """

    token: Hashable
    replicas: Replicas
    target: VersionVector = NOTHING_SEEN
    answers: dict[str, VersionVector] = field(default_factory=dict)
    asked_at: float = 0.0
    number: int = 0
    repetitions: int = 0
    or_hub: bool = False

    def is_short(self, members: int, asker: str = "", uncounted: Collection[str] = ()) -> bool:
        """Return whether too few replicas have answered. Some are no part of a majority, unless all have answered."""
        needed = required(self.replicas, members)
        if uncounted and self.replicas == "majority":
            needed = min(needed + sum(each in uncounted for each in (asker, *self.answers)), members)
        return len(self.answers) + 1 < needed


class Quorums:
    """Everything that callers wait for.

    Attributes:
        waits: for each log, the waits for its entries, by their tokens.
        inquiries: each inquiry, by the numbers of its questions. An answer to any of them counts.
    """

    def __init__(self) -> None:
        self.waits: dict[str, dict[Hashable, Wait]] = {}
        self.inquiries: dict[int, Inquiry] = {}

    def wait_for(self, wait: Wait) -> None:
        """Add a wait."""
        self.waits.setdefault(wait.log_id, {})[wait.token] = wait

    def give_up(self, token: Hashable) -> None:
        """Forget the waits and inquiries of a caller that no longer waits."""
        for log_id, waits in list(self.waits.items()):
            waits.pop(token, None)
            if not waits:
                del self.waits[log_id]
        if self.inquiries:
            self.inquiries = {number: other for number, other in self.inquiries.items() if other.token != token}

    def reached(self, log_ids: Iterable[str], numbers: Callable[[str], Sequence[int]], members: int) -> list[Hashable]:
        """Return and forget the waits for entries of some logs that are now fulfilled.

        Args:
            log_ids: the logs of which some replica has acknowledged more.
            numbers: returns the highest number of a log that each replica holds, in descending order.
            members: how many replicas there are.
        """
        tokens: list[Hashable] = []
        for log_id in log_ids:
            waits = self.waits.get(log_id)
            if waits:
                held = [0, *numbers(log_id)]  # held[n]: the highest number that at least n replicas hold
                for wait in list(waits.values()):
                    count = required(wait.replicas, members)
                    if count < len(held) and held[count] >= wait.number:
                        del waits[wait.token]
                        tokens.append(wait.token)
                if not waits:
                    del self.waits[log_id]
        return tokens

    def answered(self, held: VersionVector, is_short: Callable[[Inquiry], bool]) -> list[Inquiry]:
        """Return and forget the fulfilled inquiries: enough replicas have answered, and we hold what they held."""
        found: dict[Hashable, Inquiry] = {}
        for number, inquiry in list(self.inquiries.items()):
            enough = not is_short(inquiry)
            if enough and held.descends(inquiry.target) and all(map(held.descends, inquiry.answers.values())):
                del self.inquiries[number]
                found[inquiry.token] = inquiry
        return list(found.values())

    def ask(self, number: int, inquiry: Inquiry) -> None:
        """Note that a question was asked for an inquiry. Beyond `QUESTIONS_MAX`, its oldest question is forgotten."""
        numbers = [earlier for earlier, other in self.inquiries.items() if other is inquiry]
        if len(numbers) >= QUESTIONS_MAX:
            del self.inquiries[numbers[0]]
        self.inquiries[number] = inquiry

    def forget(self, replica_id: str) -> None:
        """Discard the answers of a removed replica: what it held may be lost with it."""
        for inquiry in self.inquiries.values():
            inquiry.answers.pop(replica_id, None)

    @property
    def open_questions(self) -> list[int]:
        """The question that was asked last for each inquiry."""
        return list({id(inquiry): number for number, inquiry in self.inquiries.items()}.values())

    @property
    def logs(self) -> list[str]:
        """The logs for whose entries a caller waits."""
        return list(self.waits)
