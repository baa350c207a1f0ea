"""`ReadPace`: how much of its files a peer is asked for at once, so that no write waits long behind them."""

from math import inf

from replication.engine.files.messages import PIECE_BYTES

PIECE_SECONDS = 0.25
"""About how long the pieces that are asked for keep the link busy."""

_SMALLEST_PIECE_BYTES = 2048


class ReadPace:
    """Estimates what one link carries in `PIECE_SECONDS`.

    Attributes:
        piece_bytes: how large a piece may be.
        window_bytes: how large all pieces that are on their way may be together.
    """

    def __init__(self) -> None:
        self.piece_bytes = self.window_bytes = _SMALLEST_PIECE_BYTES
        self._fastest_seconds = inf  # about the latency, which holds up no write

    def measure(self, queued_bytes: int, seconds: float) -> None:
        """Note how long a piece took. `queued_bytes` were asked for when it was, including this piece."""
        self._fastest_seconds = min(self._fastest_seconds, seconds)
        busy_seconds = seconds - self._fastest_seconds
        growth = PIECE_SECONDS / max(busy_seconds, PIECE_SECONDS / 2)  # at most twofold
        # A few bytes that arrive in time do not show that the link is slow.
        if queued_bytes * growth > self.window_bytes or busy_seconds > PIECE_SECONDS:
            self.window_bytes = int(queued_bytes * growth)

        self.piece_bytes = min(max(self.window_bytes, _SMALLEST_PIECE_BYTES), PIECE_BYTES)
