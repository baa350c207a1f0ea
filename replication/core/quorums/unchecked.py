"""`Unchecked`: warns if reads at a majority keep relying on a replica whose start nobody could check.

A disk image looks like a restart, and an empty disk like a first start. Only the other members can show what such a
replica has lost (`recovery.py`). A write at a majority is also in any majority without that replica. So the replica is
*unchecked* until such a majority, or all members, have been heard since its start.

It counts meanwhile: otherwise an ordinary restart would end all reads while another member is away.
"""

from replication.core.effects import Doubted, Effects
from replication.core.members.members import Members
from replication.core.quorums.quorum import required

PATIENCE_SECONDS = 10.0
"""How long after such a read the missing members may take. Replicas that start together cause no warning."""


class Unchecked:
    """The unchecked replicas: at first this one, and later each peer that does not check itself.

    Args:
        replica_id: our replica id.
        members: the other replicas.
    """

    def __init__(self, replica_id: str, members: Members) -> None:
        self._replica_id = replica_id
        self._members = members
        self._heard: dict[str, set[str]] = {replica_id: set()}
        self._warn_at: dict[str, float | None] = {}
        self._warned: set[str] = set()

    def add(self, peer: str) -> None:
        """Note that a peer may have started again."""
        self._heard[peer] = {self._replica_id}

    def rely_on(self, replica_id: str) -> None:
        """Note that a read at a majority needs the answer of a replica."""
        if replica_id in self._heard and replica_id not in self._warned:
            self._warn_at.setdefault(replica_id, None)

    def tick(self, now: float, member_count: int, effects: Effects) -> None:
        """Note which members are there, and warn once of each replica that stays unchecked after a read."""
        self._note_present(member_count)
        for replica_id, warn_at in list(self._warn_at.items()):
            if warn_at is None:
                self._warn_at[replica_id] = now + PATIENCE_SECONDS
            elif warn_at <= now:
                del self._warn_at[replica_id]
                self._warned.add(replica_id)
                effects.announce.append(Doubted(replica_id, "unchecked"))

    def pending(self, member_count: int) -> list[Doubted]:
        """Return the warnings whose time has not come yet."""
        self._note_present(member_count)
        return [Doubted(replica_id, "unchecked") for replica_id in self._warn_at]

    def _note_present(self, member_count: int) -> None:
        present = list(filter(self._members.is_present, self._members)) if self._heard else []
        needed = min(required("majority", member_count), member_count - 1)
        for replica_id, heard in list(self._heard.items()):
            heard.update(present)
            is_member = replica_id == self._replica_id or replica_id in self._members
            if len(heard - {replica_id}) >= needed or not is_member:
                del self._heard[replica_id]
                self._warn_at.pop(replica_id, None)
