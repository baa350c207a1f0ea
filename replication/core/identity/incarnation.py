"""Numbers the starts of this replica, so that a later report replaces an earlier one (SWIM, section 4.2)."""

from crdts import VersionVector
from replication.core.effects import Effects, Remember
from replication.core.members.members import Members
from replication.core.members.roster import INCARNATION_MAX
from replication.core.messages import Row


class Incarnation:
    """Numbers our starts, each higher than the one before.

    Args:
        replica_id: our replica id.
        number: the incarnation of the last start; 0 if there was none.
        address: where we listen; empty if nowhere.
        members: its roster contains our incarnation too.

    Attributes:
        number: the incarnation of this start.
    """

    def __init__(self, replica_id: str, number: int, address: str, members: Members) -> None:
        self.replica_id = replica_id
        self.address = address
        self.number = number
        self._members = members

    def begin(self, effects: Effects) -> None:
        """Count this start."""
        self._count(self.number + 1, effects)

    def speak(self, log_id: str, vector: VersionVector) -> Row:
        """Return our own row. It replaces what other replicas have heard of us."""
        return Row(self.replica_id, self.number, log_id, vector, self.address)

    def outdo(self, incarnation: int, effects: Effects) -> None:
        """Begin an incarnation later than the given one, so that our row replaces what other replicas know of us.

        This is needed after our disk was restored from an older copy. Other replicas then report an incarnation that
        we do not know, or report that we hold entries in this incarnation which we lack.
        """
        if incarnation <= INCARNATION_MAX:
            self._count(incarnation + 1, effects)

    def _count(self, number: int, effects: Effects) -> None:
        self.number = number
        self._members.speak(number)
        effects.persist.append(Remember("incarnation", b"+%d" % number))  # the stored form has a sign
