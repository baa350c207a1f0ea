"""`Presences`: who is in a document. This does no I/O and reads no clock.

y-websocket sends every presence that it receives back to the server. So only a higher clock makes a connection the
owner of a client, and only the owner can end that client's presence.
"""

from collections.abc import Iterable
from itertools import accumulate
from typing import NamedTuple

from calliope.web.documents.messages import ABSENT, Presence

CLIENTS_MAX = 64
"""For how many clients one connection may speak. The tabs of a browser pass on each other's presence."""

SHARED_BYTES_MAX = 256 * 1024
"""How much presence of one document a process shares with others. The largest presences are left out."""

SILENCE_SECONDS = 30.0
"""A presence is forgotten after this time without a change, as in Yjs. Clients renew theirs every 15 seconds."""


class _Known(NamedTuple):
    presence: Presence
    owner: object
    heard_at: float


class Presences:
    """The newest presence of each client. An owner is a connection, or None for another process.

    Attributes:
        has_news: whether `own` has changed; the caller resets it.
    """

    def __init__(self) -> None:
        self.has_news = False
        self._known: dict[int, _Known] = {}

    def present(self) -> list[Presence]:
        """Return the presences to show to a newcomer."""
        return [each.presence for each in self._known.values() if each.presence.state != ABSENT]

    def own(self) -> list[Presence]:
        """Return what other processes must know: the clients of this one, and those that have just left it."""
        owned = [each.presence for each in self._known.values() if each.owner is not None]
        owned.sort(key=lambda each: len(each.state))
        sizes = accumulate(len(each.state) for each in owned)
        return [each for each, size in zip(owned, sizes, strict=True) if size <= SHARED_BYTES_MAX]

    def take(self, presences: Iterable[Presence], owner: object, now: float) -> list[Presence]:
        """Note presences, and return those that are new. A connection's clients above `CLIENTS_MAX` are left out."""
        new = {each.client: each for each in presences if self._is_new(each, owner)}
        if new and owner is not None:
            owned = {client for client, each in self._known.items() if each.owner is owner}
            for client in [each for each in new if each not in owned][CLIENTS_MAX - len(owned) :]:
                del new[client]
            self.has_news = True
        self._known.update({client: _Known(each, owner, now) for client, each in new.items()})
        return list(new.values())

    def ended(self, presences: Iterable[Presence]) -> list[Presence]:
        """Return the departures that hide presences. A client that has reconnected answers with a higher clock."""
        known = [self._known.get(each.client) for each in presences if each.state != ABSENT]
        return [each.presence for each in known if each is not None and each.presence.state == ABSENT]

    def leave(self, owner: object, now: float) -> list[Presence]:
        """End the presences of a connection, and return their departures."""
        owned = [each.presence for each in self._known.values() if each.owner is owner]
        return self.take([each._replace(state=ABSENT) for each in owned], owner, now)

    def forget_silent(self, now: float) -> None:
        """Forget old presences. Clients do the same by themselves."""
        self._known = {client: each for client, each in self._known.items() if now - each.heard_at < SILENCE_SECONDS}

    def _is_new(self, presence: Presence, owner: object) -> bool:
        known = self._known.get(presence.client)
        if known is None:
            return presence.state != ABSENT
        if presence.clock != known.presence.clock:
            return presence.clock > known.presence.clock
        # With the same clock, a client of another process may have been heard here first, through another tab.
        may_end = owner is None or owner is known.owner
        return may_end and presence.state == ABSENT != known.presence.state
