"""Sending states to a peer that is new, or was away for so long that our log has been compacted meanwhile.

The peer asks for one chunk after another. Each request says where to continue, so this side remembers only the cut,
and a large state while its pieces are sent.
"""

from collections.abc import Sequence

from calliope.stores.replica_store import LogPage, StoredState
from crdts import VersionVector
from replication.core.effects import Effects, Read, ReadStates, Send
from replication.core.forks.checksums import Checksums
from replication.core.holdings import Holdings
from replication.core.links.link import Link
from replication.core.messages import Cursor, SnapshotChunk, SnapshotRequest
from replication.core.settings import Settings
from replication.core.snapshots.pieces import PieceSender


class SnapshotSource:
    """Reads and sends the chunks that peers ask for.

    Args:
        holdings: what this journal holds.
        checksums: those of our entries.
        settings: times and limits.

    Attributes:
        pieces: sends large states.
    """

    def __init__(self, holdings: Holdings, checksums: Checksums, settings: Settings) -> None:
        self._holdings = holdings
        self._checksums = checksums
        self._settings = settings
        self._cuts: dict[str, VersionVector] = {}
        self.pieces = PieceSender(settings.piece_bytes)

    def forget(self, peer: str) -> None:
        """Forget a peer whose connection is closed."""
        self._cuts.pop(peer, None)
        self.pieces.forget(peer)

    def asked(self, link: Link, request: SnapshotRequest, effects: Effects) -> None:
        """Have the chunk read that a peer asks for."""
        cut = request.cut if request.cut is not None else self._holdings.vector
        if not link.holdings.is_known or not self._can_go_on(cut):
            return  # no answer: after a while the peer asks again, or asks another peer
        self._cuts[link.peer] = cut
        link.delivery.fetch()
        cursor, bytes_max = request.cursor, self._settings.batch_bytes
        if cursor.after_key is not None:
            effects.read.append(ReadStates(link.peer, cursor.after_key, bytes_max, link.epoch, cut))
        else:
            effects.read.append(Read(link.peer, request.have, cursor.after_position, bytes_max, link.epoch, True))

    def send_states(
        self,
        link: Link,
        read: ReadStates,
        states: Sequence[StoredState],
        after_key: str,
        held: VersionVector,
        effects: Effects,
        *,
        complete: bool,
    ) -> None:
        """Send states that were read. They contain nothing beyond `held`. Entries follow after the last states."""
        link.delivery.fetched()
        cut = self._cuts.get(link.peer) if read.cut is None else read.cut
        if cut is None or not self._can_go_on(cut):
            return
        following = Cursor(None, 0) if complete else Cursor(after_key, 0)
        # Another peer, or this replica after a restore, may continue the snapshot with another branch of a log.
        checksums = self._checksums.through(held, since=cut) if read.after_key else self._checksums.through(held)
        chunk = SnapshotChunk(Cursor(read.after_key, 0), cut, tuple(states), (), following, held, checksums)
        effects.send.append(Send(link.peer, self.pieces.offer(link, chunk)))

    def send_entries(self, link: Link, read: Read, page: LogPage, effects: Effects) -> None:
        """Send those entries of a page that the states do not contain."""
        link.delivery.fetched()
        cut = self._cuts.get(link.peer)
        if cut is None or not self._can_go_on(cut):
            return
        entries = tuple([e for e in page.entries if e.kind == "events" or e.number > cut[e.log_id]])
        following = None if page.complete else Cursor(None, page.through)
        checksums = () if read.after else self._checksums.through(cut, since=cut)
        chunk = SnapshotChunk(Cursor(None, read.after), cut, (), entries, following, checksums=checksums)
        effects.send.append(Send(link.peer, chunk))

    def _can_go_on(self, cut: VersionVector) -> bool:
        """Return whether our vector covers our states, we hold everything up to a cut, and our log has the rest."""
        holdings = self._holdings
        return holdings.is_whole and holdings.vector.descends(cut) and cut.descends(holdings.floor)
