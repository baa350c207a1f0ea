"""`ClockEvidence`: decides whether enough clocks say that a key has expired. It reads no clock and has no state.

A deletion reaches all replicas and cannot be taken back. If the clock of one machine decided, a machine whose clock
is a year ahead would delete every key with a time, everywhere. So a replica deletes a key in the background only if
one of these conditions holds (`may_delete`):

* It is the only member. No other clock can be asked, so the key would otherwise stay for ever.
* It set the time in this run, and its monotonic clock shows that the period is over. Setting the wall clock does not
  move the monotonic clock, so a jump cannot shorten the period.
* It set the time, and the clock of another member agrees with its own. Without that witness, a clock that has jumped
  ahead since would end the key early.
* Another replica set the time, and all of the following hold:
    * The time passed a grace period ago, also on the setter's clock if that is known. Clocks that agree still differ a
      little, so without the grace period the faster one would end the key early.
    * The setter's clock is known, or the setter is not alive. Otherwise replicas whose clocks are wrong in the same way
      could overrule a setter that will delete the key by itself.
    * The setter's clock agrees with the clock here, or the clocks of a majority do. Without the majority, the keys
      of a setter that is gone, or whose clock is wrong, would stay for ever.

An update of an expired key deletes the old value first. Its caller is waiting, so it has no grace period and needs
only the known clocks (`may_replace`).
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from replication.clocks import agree


class Votes(NamedTuple):
    """How many known clocks of members agree with the clock here, which is one of them, and how many do not."""

    with_us: int
    against_us: int


NO_OTHER_CLOCK = Votes(with_us=1, against_us=0)


def count_votes(differences: Iterable[float]) -> Votes:
    """Return the votes, given by how many seconds each known clock of another member is ahead of the clock here."""
    agreements = [agree(difference) for difference in differences]
    return Votes(with_us=1 + agreements.count(True), against_us=agreements.count(False))


def may_judge_ages(votes: Votes, member_count: int) -> bool:
    """Return whether a rule may delete replicated events by this clock.

    It needs a witness, and most of the known clocks. It needs no majority of the members, because most devices of a hub
    are switched off.
    """
    return member_count == 1 or (votes.with_us >= 2 and votes.with_us > votes.against_us)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClockEvidence:
    """What this replica knows about one expiry time. All times are seconds since 1970 UTC.

    Attributes:
        expires_at: the expiry time.
        now: the time of this machine, which has passed `expires_at`.
        member_count: the number of members, this replica included; None if it does not know the members.
        is_own: whether this replica set the time.
        is_measured: whether it set the time in this run, and the period is over on its monotonic clock.
        at_setter: what the clock of the replica that set the time shows now; None if that is unknown.
        is_setter_alive: whether that replica was heard recently.
    """

    expires_at: float
    now: float
    member_count: int | None
    is_own: bool
    is_measured: bool
    at_setter: float | None
    is_setter_alive: bool

    @property
    def is_certain(self) -> bool:
        """Whether this replica needs no other clock to know that the time has passed."""
        # Without a list of members, a time that another replica has set proves that there are other clocks.
        is_only_member = self.is_own if self.member_count is None else self.member_count == 1
        return is_only_member or self.is_measured

    def may_delete(self, votes: Votes, grace_seconds: float) -> bool:
        """Return whether the clocks allow this replica to delete the key in the background."""
        if self.is_certain:
            return True
        has_witness = votes.with_us >= 2
        if self.is_own:
            return has_witness
        if self.member_count is None or (self.at_setter is None and self.is_setter_alive):
            return False
        slower_time = self.now if self.at_setter is None else min(self.now, self.at_setter)
        if slower_time < self.expires_at + grace_seconds:
            return False
        if self.at_setter is not None and agree(self.at_setter - self.now):
            return has_witness  # as for the setter, which may never learn that all members have answered its roll call
        return votes.with_us > self.member_count // 2

    def may_replace(self, votes: Votes, *, is_unrestored_hub: bool) -> bool:
        """Return whether the clocks allow an update to delete the expired value."""
        if is_unrestored_hub and votes == NO_OTHER_CLOCK:
            return True  # all devices are off, so it relies on its clock as an only member does
        return self.is_certain or (votes.with_us >= 2 and votes.with_us >= votes.against_us)
