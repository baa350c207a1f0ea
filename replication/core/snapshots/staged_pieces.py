"""`StagedPieces`: stores the pieces of a large state as they arrive, so that a restart does not lose them.

Without this, a device that runs only briefly would never receive a state that takes longer than one run. Consecutive
pieces are stored together, under the numbers 1, 2, 3 …. The pieces of the next state replace them.
"""

from replication.core.effects import Effects, ReadPiece, StagePiece
from replication.core.messages import Piece

PIECES_TOGETHER = 4
"""How many pieces share a commit."""

PAUSE_SECONDS = 0.5
"""On a slow connection, fewer pieces are stored together once this time has passed."""


class StagedPieces:
    """Knows how much of one body is stored.

    The stored pieces 1 to `_count` hold the first `_byte_count` bytes of the body. `_waiting` counts the pieces that
    have arrived from the peer since then. They will be stored together, as the piece `_count + 1`.

    Args:
        may_exist: whether an earlier run may have stored pieces.

    Attributes:
        is_reading: whether more of the body may be stored than was read.
    """

    def __init__(self, *, may_exist: bool) -> None:
        self._may_exist = may_exist
        self.is_reading = False
        self._count = self._byte_count = self._waiting = 0
        self._stored_at = 0.0

    def begin(self, now: float) -> None:
        """Note that another body arrives. Only the first body of a run can continue what an earlier run has stored."""
        self.is_reading, self._may_exist = self._may_exist, False
        self._count = self._byte_count = self._waiting = 0
        self._stored_at = now

    def read(self, effects: Effects) -> None:
        """Have the next stored piece read."""
        effects.read.append(ReadPiece(self._count + 1))

    def found(self, piece: Piece) -> None:
        """Note that a stored piece continues the body."""
        self._count += 1
        self._byte_count += len(piece.content)

    def arrived(self, now: float, checksum: int, body: bytearray, effects: Effects) -> None:
        """Note that a piece from the peer was added to the body, and store the end of the body if that is due."""
        self.is_reading = False
        self._waiting += 1
        if self._waiting >= PIECES_TOGETHER or now - self._stored_at >= PAUSE_SECONDS:
            piece = Piece(checksum, self._byte_count, bytes(body[self._byte_count :]))
            self.found(piece)
            self._waiting, self._stored_at = 0, now
            effects.persist.append(StagePiece(self._count, piece))
