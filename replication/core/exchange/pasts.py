"""`AwaitedPasts`: how long entries wait for a past that its writer should send.

Asking again at once would turn ordinary jitter into further round trips. Waiting for as long as the writer delivers
anything would let one lagging link slow the writes of all other replicas. So the limit depends on what is known:

    the writer has not reported the entry           a round trip and `JITTER_SECONDS`, from the arrival of the past
    it has, so the entry is behind its backlog      `THIN_LINK_SECONDS`, from the arrival of the past
    the same, but the waiting link has a backlog    half of `resend_after_seconds`, from the writer's last delivery

The last row is a replica that catches up from several peers. It would otherwise get each backlog from each of them.

Only the writer may supply a past. A wait then always leads to an earlier write, so waits form no circle.
"""

from math import inf

from calliope.stores.versioned import replica_of
from replication.core.holdings import Holdings
from replication.core.links.link import Link
from replication.core.links.neighbours import Neighbours
from replication.core.messages import Past
from replication.core.settings import Settings

JITTER_SECONDS = 0.05
"""How much longer than a round trip a past is awaited."""

THIN_LINK_SECONDS = 1.0
"""How long a link without a backlog waits for the backlog of another link, which can make progress for minutes."""


class AwaitedPasts:
    """Says whether a past has arrived, and until when it may.

    Args:
        holdings: what this journal holds.
        neighbours: the links.
        settings: times and limits.
    """

    def __init__(self, holdings: Holdings, neighbours: Neighbours, settings: Settings) -> None:
        self._holdings = holdings
        self._neighbours = neighbours
        self._settings = settings

    def missing(self, past: Past) -> list[tuple[str, int]]:
        """Return the last entries of a past that are neither stored nor waiting for the store."""
        return [(log_id, number) for log_id, number in past.vector.items() if number > self._holdings.promised(log_id)]

    def due(self, link: Link) -> tuple[float, Link | None]:
        """Return until when the first past of a link is awaited, and the link of the writer that is late then."""
        came_at, past = link.held_back.steps[0]
        assert isinstance(past, Past)
        earliest: tuple[float, Link | None] = inf, None
        for log_id, number in self.missing(past):
            writer = self._neighbours.get(replica_of(log_id))
            if writer is None or writer.late_since < inf:  # the peer has not heard yet that it must send these entries
                return came_at, None
            # A writer that is held back itself may have sent the entry already.
            is_behind_backlog = bool(writer.held_back.steps) or writer.holdings.vector[log_id] >= number
            if not is_behind_backlog:
                round_trip = max(link.delivery.pace.round_trip_seconds, writer.delivery.pace.round_trip_seconds)
                due_at = came_at + round_trip + JITTER_SECONDS
            elif self._has_backlog(link):
                due_at = max(came_at, writer.delivered_at) + self._settings.resend_after_seconds / 2
            else:
                due_at = came_at + THIN_LINK_SECONDS
            if due_at < earliest[0]:
                earliest = due_at, writer
        return earliest

    def _has_backlog(self, link: Link) -> bool:
        """Return whether a peer has reported entries of its own that are neither taken nor held back."""
        held_back, reported = link.held_back.last_numbers, link.holdings.vector
        return any(
            reported[log_id] > max(held_back.get(log_id, 0), self._holdings.promised(log_id))
            for log_id in reported.beyond(self._holdings.vector)
            if replica_of(log_id) == link.peer
        )
