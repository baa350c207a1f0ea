"""`Meter`: notices that a backlog moves slowly in one direction of a link. It only measures; `Pace` decides."""

from math import inf

from crdts import VersionVector

SLOW_AFTER_SECONDS = 5.0
"""A backlog that arrives within this time is never slow."""

SLOW_BYTES_PER_SECOND = 32 * 1024
"""A backlog is slow below this rate, which is about 256 kbit/s."""

RESTING_SECONDS = 10.0
"""A link that has moved nothing for this long, and some round trips, carries no backlog."""

REMEMBERED_SECONDS = 60.0
"""About how far back the rate looks."""


class Meter:
    """Measures the backlog in one direction of a link.

    Attributes:
        is_slow: whether a backlog has been moving for some seconds, at a low rate.
        is_amid_message: whether a part of a message has arrived. It may have entries that no vector has named yet.
        moved_bytes: how many bytes the link has delivered since it was opened.
    """

    def __init__(self) -> None:
        self.is_slow = self.is_amid_message = False
        self.moved_bytes = 0
        self._moved_at = -inf
        self._awaited: VersionVector | None = None  # what the sender had at `_awaited_at`; None without a backlog
        self._awaited_at = self._since = 0.0
        self._byte_count = 0  # delivered from `_since` on; the two give the rate

    @property
    def bytes_per_second(self) -> int | None:
        """The rate of a slow backlog; None if there is none, or if nothing of it has arrived completely."""
        seconds = self._moved_at - self._since
        return round(self._byte_count / seconds) if self.is_slow and self._byte_count and seconds > 0 else None

    def move(self, now: float, byte_count: int = 0) -> None:
        """Note that the link is at work, and that it has delivered so many more bytes."""
        self._moved_at = now
        self.moved_bytes += byte_count
        self._byte_count += byte_count
        if byte_count and now - self._since > REMEMBERED_SECONDS:
            # Halving both the time and the bytes keeps the rate, and lets newer bytes weigh more.
            self._since, self._byte_count = (self._since + now) / 2, self._byte_count // 2

    def hear_part(self, now: float) -> None:
        """Note that a part of a message has arrived."""
        self._moved_at, self.is_amid_message = now, True

    def hear_whole(self) -> None:
        """Note that a message has arrived completely."""
        self.is_amid_message = False

    def judge(self, now: float, held: VersionVector, offered: VersionVector, round_trip_seconds: float) -> None:
        """Compare what the receiver holds with what the sender has. Each gossip round calls this."""
        is_resting = now - self._moved_at > RESTING_SECONDS + 4 * round_trip_seconds
        if is_resting:
            self.is_amid_message = False
        if is_resting or (held.descends(offered) and not self.is_amid_message):
            self._awaited, self.is_slow = None, False
            return
        # Under steady writes something is always on its way. So what counts is how long the oldest part waits.
        if self._awaited is None or (held.descends(self._awaited) and not self.is_amid_message):
            if self._awaited is None or now - self._awaited_at <= SLOW_AFTER_SECONDS:
                self._since, self._byte_count = now, 0
            self._awaited, self._awaited_at = offered, now
        seconds = now - self._since
        self.is_slow = seconds > SLOW_AFTER_SECONDS and self._byte_count < SLOW_BYTES_PER_SECOND * seconds
