"""`Dialling`: which members the shell should dial, at the addresses that other replicas have reported.

Not all replicas need a connection to each other: entries reach every replica along any path. So a member that is heard,
directly or through others, is not dialled. A member that is not heard may be dead. Or the replica between it and us is
dead, and the member can still be reached at its address. So it is dialled, a few members at a time.
"""

from collections.abc import Sequence

from replication.core.effects import Dial, Effects
from replication.core.links.neighbours import Neighbours
from replication.core.members.members import Members
from replication.core.settings import Settings

DIALLED_MAX = 8
"""How many silent members are dialled at a time."""


class Dialling:
    """Chooses silent members.

    Args:
        members: the other replicas.
        neighbours: the connected ones.
        settings: when a member counts as silent.
    """

    def __init__(self, members: Members, neighbours: Neighbours, settings: Settings) -> None:
        self._members = members
        self._neighbours = neighbours
        self._settings = settings
        self._dialled: tuple[str, ...] = ()
        self._chosen_at = float("-inf")

    def tick(self, now: float, effects: Effects) -> None:
        """Announce which addresses to dial, if they have changed."""
        silent = [] if self._members.are_we_removed else self._silent(now)
        if not silent and not self._dialled:
            return
        dialled = tuple([address for address in self._dialled if address in silent])
        if len(silent) > len(dialled) and (not dialled or now - self._chosen_at > self._settings.dead_after_seconds):
            dialled = self._next(silent)
            self._chosen_at = now
        if dialled != self._dialled:
            self._dialled = dialled
            effects.announce.append(Dial(dialled))

    def _silent(self, now: float) -> list[str]:
        """Return the addresses of members that have been silent for a while, in order."""
        unheard, addresses = self._members.unheard(now), self._members.addresses
        if not unheard:
            return []
        return sorted({addresses[member] for member in unheard if addresses[member] and member not in self._neighbours})

    def _next(self, silent: Sequence[str]) -> tuple[str, ...]:
        """Return the next few addresses after those that were dialled last."""
        last = self._dialled[-1] if self._dialled else ""
        later = [address for address in silent if address > last]
        return tuple([*later, *silent][: min(DIALLED_MAX, len(silent))])
