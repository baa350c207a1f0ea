"""Finds *twins*: two running nodes with one replica id. The handshake finds them only if they connect directly.

Each start of a node is a *run* with a random id. Another run of our replica id proves nothing: it may have ended before
a restart or a restore. The proof is a `Sighting` in which another run says that it has heard of ours. It sent that
after our start and before now, so both ran at the same time. No clock is involved, and no late message misleads.

Two things begin an exchange of sightings:

* A peer connects in another run than last time. It is handed the sighting of that run, and answers. If the earlier run
  connects again, it is handed that answer. So twins are found that push each other's connection away.
* A node receives an entry of a log of its own replica id that it does not write. It sends a sighting that all members
  pass on. So twins are found at any distance, once one of them writes.
"""

import logging
import secrets
from collections.abc import Callable, Collection, Iterable
from itertools import count

from calliope.runtime.recent import Recent
from replication.complaints import QUIET_SECONDS, printable
from replication.core.effects import Send
from replication.core.messages import Sighting

REMEMBERED_MAX = 4096
"""How many peers' runs, sightings and reports are remembered, of each kind."""

ASKING_SECONDS = 2.0
"""The shortest time between two searches for a twin. A restored replica receives many entries of its earlier logs."""

REPORTED_SECONDS = 600.0
"""How long a replica id stays in `reported` after the last proof."""

_log = logging.getLogger("calliope.replication")


class Twins:
    """Exchanges sightings, and reports the replica ids that two nodes have.

    Args:
        replica_id: this replica.
        peers: the connected peers; a live view.
        send: sends a message to a peer.
        clock: a monotonic clock, in seconds.

    Attributes:
        run: the id of this run, for the greeting.
    """

    def __init__(
        self, replica_id: str, peers: Collection[str], send: Callable[[Send], None], clock: Callable[[], float]
    ) -> None:
        self.run = secrets.randbits(62) + 1
        self._replica_id = replica_id
        self._own_logs = f"{replica_id}~"
        self._peers = peers
        self._send = send
        self._clock = clock
        self._numbers = count()
        self._asked_at = float("-inf")
        self._latest: Recent[str, Sighting] = Recent(REMEMBERED_MAX)
        self._passed_on: Recent[tuple[int, int], None] = Recent(REMEMBERED_MAX)
        self._proven_at: Recent[str, float] = Recent(REMEMBERED_MAX)

    @property
    def reported(self) -> list[str]:
        """The replica ids that two nodes were recently found to have."""
        return sorted(name for name, at in self._proven_at.items() if self._clock() - at < REPORTED_SECONDS)

    def meet(self, peer: str, run: int) -> None:
        """Note the run that a peer's greeting names; 0 if it names none."""
        latest = self._latest.get(peer)
        if not run or (latest is not None and latest.run == run):
            return
        if latest is not None:
            self._send(Send(peer, latest))
        self._latest[peer] = Sighting(peer, run)

    def stored(self, log_ids: Iterable[str], own_log_id: str) -> None:
        """Search for a twin if new entries belong to another log of this replica."""
        is_suspect = any(log_id != own_log_id and log_id.startswith(self._own_logs) for log_id in log_ids)
        if is_suspect and self._peers and self._clock() - self._asked_at >= ASKING_SECONDS:
            self._asked_at = self._clock()
            self._say(0, spreads=True)

    def hear(self, peer: str, sighting: Sighting) -> None:
        """Handle a sighting from a peer."""
        if sighting.run == self.run:
            return
        if sighting.spreads:
            if (sighting.run, sighting.number) in self._passed_on:
                return
            self._passed_on[sighting.run, sighting.number] = None
            self._send_all(sighting, but=peer)
        if sighting.replica_id == peer:  # kept as no proof, because the run that is handed it may be a later one
            self._latest[peer] = Sighting(peer, sighting.run, heard=sighting.heard)
        if sighting.is_proof:
            self._report(sighting.replica_id)
        elif sighting.replica_id == self._replica_id and sighting.heard == self.run:
            self._say(sighting.run, spreads=self._report(self._replica_id), is_proof=True)
        elif sighting.replica_id == self._replica_id:
            self._say(sighting.run, spreads=sighting.spreads)

    def _say(self, heard: int, *, spreads: bool, is_proof: bool = False) -> None:
        self._send_all(Sighting(self._replica_id, self.run, next(self._numbers), heard, spreads, is_proof))

    def _send_all(self, sighting: Sighting, but: str = "") -> None:
        for peer in self._peers:
            if peer != but:
                self._send(Send(peer, sighting))

    def _report(self, replica_id: str) -> bool:
        """Report a replica id unless it was just reported; return whether this call has reported it."""
        if self._clock() - self._proven_at.get(replica_id, float("-inf")) < QUIET_SECONDS:
            return False
        self._proven_at[replica_id] = self._clock()
        _log.error(
            "two running nodes have the replica id '%s': quorums count them as one, and they can take each other's "
            "connections away; stop one, and start it with a replica_id of its own",
            printable(replica_id),
        )
        return True
