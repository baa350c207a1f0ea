"""`VersionWaits`: the callers that wait for an entry of a log. A commit wakes only those whose entry has arrived."""

from bisect import bisect_left, insort
from itertools import count

import anyio

from crdts import VersionVector
from replication.keys.version_token import VersionToken

_Wait = tuple[int, int, anyio.Event]
"""The number of the awaited entry, a serial number that makes the order unique, and the event that ends the wait."""


class VersionWaits:
    """The waits for entries, by log."""

    def __init__(self) -> None:
        self._waits: dict[str, list[_Wait]] = {}  # each list is sorted, and not empty
        self._serial_numbers = count()

    async def wait(self, token: VersionToken) -> None:
        """Wait until a vector with the entry of a token is announced, or until `wake_all`."""
        arrived = anyio.Event()
        wait = token.number, next(self._serial_numbers), arrived
        waits = self._waits.setdefault(token.log_id, [])
        insort(waits, wait)
        try:
            await arrived.wait()
        finally:
            del waits[bisect_left(waits, wait)]
            if not waits:
                del self._waits[token.log_id]

    def announce(self, vector: VersionVector) -> None:
        """Wake the callers whose entries a vector contains."""
        for log_id, waits in self._waits.items():
            held = vector[log_id]
            for number, _, arrived in waits:
                if number > held:
                    break
                arrived.set()

    def wake_all(self) -> None:
        """Wake all callers."""
        for waits in self._waits.values():
            for _, _, arrived in waits:
                arrived.set()
