"""What is left to send and to receive, for people and applications. Nothing here changes what replicas do.

Replicas tell each other how many entries they hold, but not their size. So what is left is counted in entries.
"""

from dataclasses import dataclass
from typing import Literal

from crdts import VersionVector
from crdts.causality.large_vector import total_of
from replication.core.holdings import Holdings
from replication.core.links.link import Link
from replication.core.links.meter import Meter
from replication.core.links.neighbours import Neighbours
from replication.core.members.members import Members
from replication.core.snapshots.progress import SnapshotProgress
from replication.core.snapshots.target import SnapshotTarget


@dataclass(frozen=True, slots=True)
class Transfer:
    """One direction of the connection with a peer.

    Attributes:
        entries_left: how many log entries the receiver lacks. They differ in size. None if the
            peer has not said yet what it holds. During a snapshot the number falls only at the end.
        is_slow: whether a backlog has been moving for more than five seconds, at less than 32 KiB a second.
        bytes_per_second: the rate of a slow backlog, before compression; None if it is not slow or not measured yet.
    """

    entries_left: int | None
    is_slow: bool = False
    bytes_per_second: int | None = None

    def __str__(self) -> str:
        left = "an unknown number of entries" if self.entries_left is None else _entries(self.entries_left)
        rate = "" if self.bytes_per_second is None else f" at {self.bytes_per_second:,} bytes a second"
        return f"{left} left{rate}"


@dataclass(frozen=True, slots=True)
class CatchUp:
    """How far a replica is in getting what its peers hold.

    Attributes:
        phase: "waiting" for a peer to connect and say what it holds; receiving "entries"; receiving or applying a
            "snapshot"; "done": it holds all that its connected peers, and the living members, are known to hold.
        entries_held: how many log entries it holds.
        entries_left: how many more it is known to lack; None if no peer has said that yet.
        is_slow: whether they arrive over a slow link.
        snapshot: how far the snapshot is, in that phase.
    """

    phase: Literal["waiting", "entries", "snapshot", "done"]
    entries_held: int
    entries_left: int | None
    is_slow: bool = False
    snapshot: SnapshotProgress | None = None

    @property
    def percent(self) -> int | None:
        """How many of 100 entries are here. It is 100 only when "done", and None while the total is not known."""
        if self.phase == "entries" and self.entries_left:
            return 100 * self.entries_held // (self.entries_held + self.entries_left)
        return 100 if self.phase == "done" else None

    def __str__(self) -> str:
        slow = ", over a slow link" if self.is_slow else ""
        if self.snapshot is not None:
            return f"{self.snapshot}{slow}"
        if self.entries_left:
            return f"receiving entries: {self.percent}%, {_entries(self.entries_left)} left{slow}"
        if self.phase == "entries":
            return f"receiving entries{slow}"
        return "up to date" if self.phase == "done" else "waiting for a peer"


class Transfers:
    """Reports on the links.

    Args:
        holdings: what this journal holds.
        members: the other replicas.
        neighbours: the links.
        snapshot: knows how far a snapshot is.
    """

    def __init__(self, holdings: Holdings, members: Members, neighbours: Neighbours, snapshot: SnapshotTarget) -> None:
        self._holdings = holdings
        self._members = members
        self._neighbours = neighbours
        self._snapshot = snapshot

    def tick(self, now: float) -> None:
        """Judge which links are slow."""
        ours = self._holdings.vector
        for link in self._neighbours.links:
            delivery, theirs = link.delivery, link.holdings.vector
            if delivery.on_the_way:
                delivery.outgoing.move(now)
            delivery.outgoing.judge(now, theirs, ours, delivery.pace.round_trip_seconds)
            delivery.incoming.judge(now, ours, theirs, delivery.pace.round_trip_seconds)

    def of(self, peer: str) -> tuple[Transfer, Transfer] | None:
        """Return what is sent to a peer and what is received from it; None without a link."""
        link = self._neighbours.get(peer)
        return None if link is None else (self._sending(link), self._receiving(link))

    @property
    def slow(self) -> dict[tuple[str, str], Transfer]:
        """The slow transfers, by "to" or "from" and the peer."""
        links = self._neighbours.links
        sent = {("to", link.peer): self._sending(link) for link in links if link.delivery.outgoing.is_slow}
        return sent | {("from", link.peer): self._receiving(link) for link in links if link.delivery.incoming.is_slow}

    @property
    def catch_up(self) -> CatchUp:
        """How far this replica is in getting what its peers hold."""
        ours, members = self._holdings.vector, self._members
        links = [link for link in self._neighbours.links if not link.is_guest]
        offered = ours
        for link in links:
            offered = offered.merge(link.holdings.vector)
        for replica_id in filter(members.is_alive, members):  # a peer may still be catching up itself
            offered = offered.merge(members.get(replica_id).vector)
        held, left = total_of(ours), _lacking(ours, offered)
        are_known = [link.holdings.is_known for link in links]
        is_slow = any(link.delivery.incoming.is_slow for link in links)
        if (snapshot := self._snapshot.progress) is not None:
            return CatchUp("snapshot", held, left if any(are_known) and left else None, is_slow, snapshot)
        if left and any(are_known):
            return CatchUp("entries", held, left, is_slow)
        if any(link.holdings.is_known and link.delivery.incoming.is_amid_message for link in links):
            return CatchUp("entries", held, None, is_slow)
        if all(are_known) and any(members.is_alive(link.peer) for link in links) and not members.are_we_removed:
            return CatchUp("done", held, 0)
        return CatchUp("waiting", held, None)

    def _sending(self, link: Link) -> Transfer:
        left = _lacking(link.holdings.vector, self._holdings.vector)
        return _transfer(left if link.holdings.is_known else None, link.delivery.outgoing)

    def _receiving(self, link: Link) -> Transfer:
        left = _lacking(self._holdings.vector, link.holdings.vector)
        is_known = link.holdings.is_known and (left or not link.delivery.incoming.is_amid_message)
        return _transfer(left if is_known else None, link.delivery.incoming)


def _transfer(entries_left: int | None, meter: Meter) -> Transfer:
    is_slow = meter.is_slow and entries_left != 0
    return Transfer(entries_left, is_slow, meter.bytes_per_second if is_slow else None)


def _lacking(held: VersionVector, offered: VersionVector) -> int:
    return sum([number - held[log_id] for log_id, number in offered.beyond(held).items()])


def _entries(count: int) -> str:
    return "1 entry" if count == 1 else f"{count:,} entries"
