"""`Forgotten`: all that a replica keeps of the keys that it has forgotten: two numbers."""

from contextlib import suppress

from calliope.stores.replica_store import ABSENT, ReplicaStore, StoredState
from calliope.stores.versioned import Versioned, replica_of
from crdts import CrdtError
from crdts.across_types.forgetting import Ending
from replication.keys.states.endings import Endings, endings_in, forgetting_in
from replication.keys.states.record import DELETED

FORGOTTEN = "forgotten"
"""The name of the fact: the counter and the total, as decimal numbers."""

COUNTER_STEP = 2**40
TOTAL_STEP = COUNTER_STEP * 2**63
"""No writer gets further than this in one key. So a wrong ending from a peer does not use up our counters or totals."""


class Forgotten:
    """Knows which counters and totals this replica had used in forgotten keys.

    Args:
        store: stores both as a fact.

    Attributes:
        counter: no forgotten operation of this replica has a higher counter.
        total: this replica had no higher total in a forgotten counter.
    """

    def __init__(self, store: ReplicaStore) -> None:
        self.counter = self.total = 0
        self._store = store
        self._stored = 0, 0

    def recall(self, fact: bytes | None) -> None:
        """Take in what an earlier run has stored."""
        if fact is not None:
            self._raise_to(*map(int, fact.split()))
            self._stored = self.counter, self.total

    async def save(self) -> None:
        """Store what is known. Call it before states that lack forgotten operations are stored."""
        known = self.counter, self.total
        if known != self._stored:
            await self._store.remember(FORGOTTEN, b"%d %d" % known)
            self._stored = known

    def follow(self, change: Versioned) -> None:
        """Learn from a change in the log that forgets."""
        with suppress(CrdtError):  # the key sets it aside and reports it
            self.cover(endings_in(forgetting_in(change)))

    def cover(self, endings: Endings) -> None:
        """Note that the operations of some writers are forgotten up to their endings."""
        own = replica_of(self._store.log_id)
        for writer, ending in endings.items():
            if replica_of(writer) == own:
                total = max(ending.totals, default=0)
                self._raise_to(min(ending.counter, self.counter + COUNTER_STEP), min(total, self.total + TOTAL_STEP))

    def ending(self, like: Ending) -> Ending:
        """Return the ending after which this replica goes on in a key, with as many totals as the key's type has."""
        return Ending(self.counter, (self.total,) * len(like.totals))

    def _raise_to(self, counter: int, total: int) -> None:
        self.counter, self.total = max(self.counter, counter), max(self.total, total)


def is_deleted(stored: StoredState) -> bool:
    """Return whether a stored state, of which only the names need to be read, is that of a deleted key."""
    return stored.type_name.startswith(DELETED) and stored.type_name != ABSENT
