"""`Rivals`: removed replicas that have removed this replica too. The cluster is then split in two.

Neither side can tell which one is right, so neither gives way: both accept writes, and both report the split.
Rivals keep their connection, and exchange nothing on it. The report ends when a new member holds all that the rival
held, which is its journal under a new id, or when the rival has been gone for a while.
"""

from dataclasses import dataclass
from math import inf

from crdts import VersionVector
from replication.core.members.members import Members

GONE_SECONDS = 30.0
"""How long a rival is reported after its connection has ended. This spans several attempts to connect again."""


@dataclass(slots=True)
class _Rival:
    vector: VersionVector  # what the rival held when we met it
    members: frozenset[str]  # our members at that time; only a later member can be the rival under a new id
    gone_at: float = inf  # when its connection ended; infinite while it is connected


class Rivals:
    """Remembers the rivals that this replica has met.

    Args:
        members: the other replicas.
    """

    def __init__(self, members: Members) -> None:
        self._members = members
        self._rivals: dict[str, _Rival] = {}

    @property
    def ids(self) -> list[str]:
        """The rivals, in order."""
        return sorted(self._rivals)

    def meet(self, peer: str, vector: VersionVector) -> None:
        """Note a connected rival, and what it holds."""
        self._rivals[peer] = _Rival(vector, frozenset(self._members))

    def disconnected(self, peer: str, now: float) -> None:
        """Note that the connection to a peer has ended."""
        if peer in self._rivals:
            self._rivals[peer].gone_at = min(now, self._rivals[peer].gone_at)

    def tick(self, now: float) -> None:
        """Forget the rivals that have returned under a new id, or are gone."""
        for peer, rival in list(self._rivals.items()):
            if rival.gone_at < inf and (now - rival.gone_at > GONE_SECONDS or self._has_returned(rival)):
                del self._rivals[peer]

    def _has_returned(self, rival: _Rival) -> bool:
        new = [each for each in self._members if each not in rival.members]
        return any(self._members.get(each).vector.descends(rival.vector) for each in new)
