"""`LogStretches`: knows which entries each part of the log contains, to delete old operations.

The stretches are stored as a fact, so that the operations of earlier runs count towards the bytes that stay. The fact
can be old or missing. Operations are then deleted later, and never before stored states contain them.
"""

from collections import deque
from contextlib import suppress
from typing import Annotated

import msgspec

from crdts import VersionVector

STRETCH_BYTES = 256 * 1024
"""About how many bytes a stretch has. Operations are deleted in whole stretches."""

LOG_KEPT_BYTES = 4 * 1024 * 1024
"""How many bytes of the newest operations stay in the log, for peers that are slightly behind."""

STRETCHES = "log_stretches"
"""The name of the fact: a msgpack array of stretches, oldest first."""

SAVED_NUMBERS_MAX = 4_096
"""About how many entry numbers the fact contains. If there are more, it joins stretches."""

SAVED_STRETCHES_MIN = 8
"""Into about how many stretches the fact divides the log at least, however many logs there are. A single stretch would
never be deleted: each start would join the newest operations to it, and those must stay."""


class _Stretch(msgspec.Struct, array_like=True, gc=False):
    """Consecutive entries with operations.

    Attributes:
        through: the position of the log at which they end.
        numbers: for each log, a number that none of them exceeds. It can lack what earlier stretches already cover.
        byte_count: the size of their bodies.
    """

    through: int
    numbers: dict[str, Annotated[int, msgspec.Meta(ge=1)]]
    byte_count: int = 0


class LogStretches:
    """The part of the log that was not deleted, in stretches. Each takes a few bytes of memory.

    Args:
        through: a position of the log.
        vector: covers the entries up to that position. It may lack the logs that the floor covers in full.

    Attributes:
        is_recalled: whether the stretches of earlier runs were added.
    """

    def __init__(self, through: int, vector: VersionVector) -> None:
        self._stretches: deque[_Stretch] = deque([_Stretch(through, dict(vector.items()))])
        self._byte_count = 0
        self._start = through
        self._added_bytes = self._saved_bytes = 0
        self.is_recalled = False

    @property
    def byte_count(self) -> int:
        """The size of the operations in the log."""
        return self._byte_count

    @property
    def is_unsaved(self) -> bool:
        """Whether the fact lacks a whole stretch, or half of the bytes of this run. So it is rarely written."""
        return self._added_bytes - self._saved_bytes > min(self._saved_bytes, STRETCH_BYTES)

    def saved(self) -> bytes:
        """Return the fact to store."""
        self._saved_bytes = self._added_bytes
        log_count = len({log_id for stretch in self._stretches for log_id in stretch.numbers})
        stretch_count = max(SAVED_STRETCHES_MIN, SAVED_NUMBERS_MAX // max(log_count, 1))
        bytes_max = max(STRETCH_BYTES, self._byte_count // stretch_count)
        joined: list[_Stretch] = []
        for stretch in self._stretches:
            if joined and joined[-1].byte_count < bytes_max:
                last = joined.pop()
                numbers = {**last.numbers, **stretch.numbers}
                joined.append(_Stretch(stretch.through, numbers, last.byte_count + stretch.byte_count))
            else:
                joined.append(stretch)
        return msgspec.msgpack.encode(_without_repeated_numbers(joined))

    def recall(self, fact: bytes | None) -> None:
        """Add the stretches of earlier runs, from the fact that one of them has stored."""
        self.is_recalled = True
        earlier: list[_Stretch] = []
        with suppress(msgspec.DecodeError):  # then they count as empty, like those of a release without the fact
            earlier = msgspec.msgpack.decode(fact or b"", type=list[_Stretch])
        reaching = [index for index, stretch in enumerate(earlier) if stretch.through >= self._start]
        if reaching:  # this run has read the later entries again
            del earlier[reaching[0] + 1 :]
            earlier[-1].through = self._start
            if self._stretches and not self._stretches[0].byte_count and self._stretches[0].through == self._start:
                self._stretches.popleft()
        self._stretches.extendleft(reversed(earlier))
        self._byte_count += sum(stretch.byte_count for stretch in earlier)

    def add(self, log_id: str, number: int, byte_count: int) -> None:
        """Add the next entry of the log that contains operations."""
        if not self._stretches or self._stretches[-1].byte_count >= STRETCH_BYTES or not self._byte_count:
            self._stretches.append(_Stretch(0, {}))
        stretch = self._stretches[-1]
        stretch.numbers[log_id] = number
        stretch.byte_count += byte_count
        self._byte_count += byte_count
        self._added_bytes += byte_count

    def extend(self, through: int) -> None:
        """Note that all entries up to a position were added."""
        if self._stretches:
            self._stretches[-1].through = through

    def forgettable(self, stable: VersionVector, through: int, kept_bytes: int) -> int:
        """Return the position up to which all operations are within a version.

        Args:
            stable: the entries that no peer needs from the log.
            through: an upper limit for the result.
            kept_bytes: how many bytes of operations to keep in any case.
        """
        found, left = 0, self._byte_count
        for stretch in self._stretches:
            left -= stretch.byte_count
            if stretch.through > through or left < kept_bytes:
                break
            if not stable.descends(VersionVector.wrap(stretch.numbers)):
                break
            found = stretch.through
        return found

    def forget(self, through: int) -> None:
        """Remove the stretches up to a position."""
        while self._stretches and self._stretches[0].through <= through:
            self._byte_count -= self._stretches.popleft().byte_count


def _without_repeated_numbers(stretches: list[_Stretch]) -> list[_Stretch]:
    """Leave out the numbers that an earlier stretch covers, because a stretch is deleted only after the earlier ones.

    A start can add a stretch with all logs of the journal, and most of them have ended long ago.
    """
    covered: dict[str, int] = {}
    shortened = []
    for stretch in stretches:
        new = {log_id: number for log_id, number in stretch.numbers.items() if number > covered.get(log_id, 0)}
        covered.update(new)
        shortened.append(_Stretch(stretch.through, new, stretch.byte_count))
    return shortened
