"""`Window`: keeps only a few seconds of a large message on its way, on lines whose ends have agreed on that.

An ASGI server pings its clients, and closes a connection whose pong is 20 seconds late. A ping or a pong waits behind
everything that was sent before it. So on a slow link a large message would never arrive.

The receiver confirms large frames with *receipts*: frames with one byte, which is their number. No other frame has
one byte. The sender waits while more frames are unconfirmed than were confirmed in the last `QUEUE_SECONDS`.
"""

from collections import deque

QUEUE_SECONDS = 5.0

FRAMES_MIN = 2
"""How many large frames may always be unconfirmed."""

FRAMES_MAX = 4096
"""And how many at most."""

LARGE_BYTES = 4096
"""From which size of its payload on a frame is confirmed."""

RECEIPT_BYTES = 1


class Window:
    """Counts the large frames of one connection, in both directions."""

    def __init__(self) -> None:
        self._unconfirmed = self._owed = 0
        self._confirmed_at: deque[float] = deque(maxlen=FRAMES_MAX)

    def is_full(self, now: float) -> bool:
        """Return whether the next frame must wait for a receipt."""
        while self._confirmed_at and self._confirmed_at[0] < now - QUEUE_SECONDS:
            self._confirmed_at.popleft()
        return self._unconfirmed >= max(FRAMES_MIN, len(self._confirmed_at))

    def note_sent(self, payload: bytes) -> None:
        """Count a frame that is sent."""
        self._unconfirmed += len(payload) >= LARGE_BYTES

    def note_arrived(self, payload: bytes | memoryview, now: float) -> bool:
        """Count a frame that has arrived. Return whether it is a receipt, or needs one."""
        if len(payload) == RECEIPT_BYTES:
            count = min(payload[0], self._unconfirmed)
            self._unconfirmed -= count
            self._confirmed_at.extend([now] * count)
            return True
        self._owed += len(payload) >= LARGE_BYTES
        return self._owed > 0

    def next_receipt(self) -> bytes:
        """Return the payload of a receipt that is to be sent now; empty if none is owed."""
        count = min(self._owed, 255)
        self._owed -= count
        return bytes([count]) if count else b""
