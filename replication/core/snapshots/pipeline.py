"""`Pipeline`: the parts of a snapshot that are sent before the peer asks for them.

The peer asks for the next part as soon as it has stored one, whether or not that part is already on its way. So each
request confirms the part before it, and no message differs from those of an exchange that stops and waits.

Any other request begins a new pipeline with a single part. Otherwise each stale request would release a whole window.
"""

from collections import deque
from typing import NamedTuple

from crdts import VersionVector
from replication.core.messages import Cursor, LargeChunk, Piece, PieceRequest, SnapshotChunk

Part = SnapshotChunk | LargeChunk | Piece

Place = Cursor | PieceRequest
"""Where a part begins."""

GROWTH = 3
"""How many more parts may be on their way after each confirmed one."""

_FIRST_ENTRIES = Cursor(None, 0)


class Sent(NamedTuple):
    """A part on its way.

    Attributes:
        following: the place whose request confirms it; None for the last part.
        at: the time of the last request before it was sent.
        byte_count: its size.
        queued_bytes: the size of all that was on its way then, including this part.
    """

    following: Place | None
    at: float
    byte_count: int
    queued_bytes: int


class Pipeline:
    """Keeps the books of one peer; `SnapshotSource` reads and sends.

    Attributes:
        have: the entries that the peer does not need, by its latest request for a chunk.
        byte_count: the size of the parts on their way.
    """

    def __init__(self) -> None:
        self.have = VersionVector()
        self.byte_count = 0
        self._sent: deque[Sent] = deque()
        self._next: Place | None = None
        self._allowed_count = 1
        self._asked_at = 0.0
        self._large: LargeChunk | None = None  # the last one sent; it says what follows its last piece

    @property
    def is_empty(self) -> bool:
        """Whether no part is on its way."""
        return not self._sent

    @property
    def next(self) -> Place | None:
        """The part that may be sent now without a request, if the link has room."""
        return self._next if len(self._sent) < self._allowed_count else None

    def confirm(self, now: float, place: Place) -> Sent | None:
        """Return the oldest part on its way, if a request for this place confirms it."""
        if not self._sent or self._sent[0].following != place:
            return None
        self._asked_at = now
        self._allowed_count += GROWTH
        self.byte_count -= self._sent[0].byte_count
        return self._sent.popleft()

    def begin(self, now: float, place: Place, *, keeps_width: bool) -> None:
        """Forget what is on its way, because the answer to a request is the next part."""
        self._sent.clear()
        self._next, self._asked_at, self.byte_count = place, now, 0
        if not keeps_width:
            self._allowed_count = 1

    def note_sent(self, part: Part, byte_count: int) -> None:
        """Note that a part is sent. One that was read before the pipeline began again does not count."""
        place, following = self._places_of(part)
        if place == self._next:
            self.byte_count += byte_count
            self._sent.append(Sent(following, self._asked_at, byte_count, self.byte_count))
            self._next = None if following == _FIRST_ENTRIES else following  # only a request says what the peer holds

    def _places_of(self, part: Part) -> tuple[Place, Place | None]:
        """Return where a part begins, and where the next one does."""
        if isinstance(part, SnapshotChunk):
            return part.cursor, part.following
        if isinstance(part, LargeChunk):
            self._large = part
            return part.chunk.cursor, PieceRequest(part.checksum, 0)
        assert self._large is not None
        end = part.offset + len(part.content)
        following = PieceRequest(part.checksum, end) if end < self._large.byte_count else self._large.chunk.following
        return PieceRequest(part.checksum, part.offset), following


def bodies_of(part: Part) -> list[bytes]:
    """Return what makes up nearly all bytes of a part of a snapshot."""
    if isinstance(part, Piece):
        return [part.content]
    chunk = part.chunk if isinstance(part, LargeChunk) else part
    states = [each for state in chunk.states for each in (state.key.encode(), state.body)]
    return states + [entry.body for entry in chunk.entries] + [run.checksums for run in chunk.checksums]
