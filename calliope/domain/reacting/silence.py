"""`Silence`: tells a worker that has stopped renewing its note from a journal that has stopped accepting writes.

During a stall, every renewal waits for the journal's lock while reads go on. Time alone would then make a living worker
look dead. So the watcher also counts its own renewals, which wait for the same lock and are as far apart as those that
it expects. If several of them have been stored and the watched note is still the same, the journal is not the cause.

Invariant: however long a stall lasts, it adds at most one to the count.
"""

from dataclasses import dataclass

RENEWALS_MIN = 4
"""How many of its own renewals a watcher needs. One can precede a stall and one ends with it. The other two give the
watched worker the time to repeat a renewal that has failed."""


@dataclass
class Silence:
    """The period in which the note of another worker has stayed the same.

    Attributes:
        sign: what the last look at the note has found.
        since: when that was first found, by the watcher's measure of time.
        own_renewals: how many renewals the watcher has stored since.
    """

    sign: object
    since: float
    own_renewals: int = 0

    def see(self, sign: object, now: float) -> None:
        """Note what a look has found. A change ends the silence."""
        if sign != self.sign:
            self.sign, self.since, self.own_renewals = sign, now, 0

    def exceeds(self, limit: float, now: float) -> bool:
        """Return whether the worker has been silent for longer than a limit, although it could have written."""
        return now - self.since > limit and self.own_renewals >= RENEWALS_MIN
