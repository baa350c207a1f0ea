"""`RoundTrips`: how long a peer takes to answer, and so when a message to it counts as lost (RFC 6298).

Only transports that lose messages need it. The time includes the peer's commit, because a replica acknowledges what is
durable. The answer to a repeated message is not measured: it may belong to the first one (Karn's rule).
"""

FIRST_SECONDS = 1.0
"""The timeout before any round trip was measured."""

SHORTEST_SECONDS = 0.02
"""The shortest timeout: scheduling alone can take this long."""

DOUBLINGS_MAX = 16
"""After this many losses in a row the timeout no longer grows."""


class RoundTrips:
    """Estimates a timeout from measured times."""

    def __init__(self) -> None:
        self._mean: float | None = None  # SRTT in the RFC; None before the first measurement
        self._deviation = 0.0  # RTTVAR in the RFC
        self._losses = 0  # since the last measurement; each one doubles the timeout
        self._timeout: float | None = None  # computed on request, and kept until the next answer or loss

    def measure(self, seconds: float) -> None:
        """Add the measured time of an answer."""
        self._losses = 0
        self._timeout = None
        if self._mean is None:
            self._mean, self._deviation = seconds, seconds / 2
        else:
            self._deviation += (abs(self._mean - seconds) - self._deviation) / 4
            self._mean += (seconds - self._mean) / 8

    def lose(self) -> None:
        """Note that a message counts as lost, and double the next timeout."""
        self._losses += 1
        self._timeout = None

    def timeout(self, longest_seconds: float) -> float:
        """Return after how many seconds without an answer a message counts as lost."""
        if self._timeout is None:
            first = FIRST_SECONDS if self._mean is None else self._mean + 4 * self._deviation
            self._timeout = max(first, SHORTEST_SECONDS) * 2.0 ** min(self._losses, DOUBLINGS_MAX)
        return self._timeout if self._timeout < longest_seconds else longest_seconds
