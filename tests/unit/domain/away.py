"""A journal in memory that can be unavailable, like a server that restarts."""

from collections.abc import Callable

from anyio.lowlevel import checkpoint

from calliope import Journal
from calliope.errors import StorageError
from calliope.stores.memory import MemoryStore
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import StoredRecord
from calliope.stores.tail import Tail


class AwayStore(MemoryStore):
    """Keeps events in memory, and raises `StorageError` while it is unavailable.

    Attributes:
        away: whether it is unavailable.
        answers_lost: the number of further requests that are written although their callers get an error.
    """

    def __init__(self) -> None:
        super().__init__()
        self.away = False
        self.answers_lost = 0

    def copied(self) -> AwayStore:
        """Return a store with the current contents of this one, like a copy of its files."""
        copy = AwayStore()
        copy.journal_id = self.journal_id
        copy.tail = Tail(len(self._records))
        copy._records = list(self._records)
        copy._streams = {
            stream_id: {kind: list(records) for kind, records in kinds.items()}
            for stream_id, kinds in self._streams.items()
        }
        copy._named = dict(self._named)
        copy._snapshots.update({snapshot_id: dict(kept) for snapshot_id, kept in self._snapshots.items()})
        return copy

    async def _turn(self) -> None:
        if self.away:
            await checkpoint()
            raise StorageError("the server is away")
        await super()._turn()

    async def append(self, request: AppendRequest) -> list[StoredRecord]:
        records = await super().append(request)
        if self.answers_lost:
            self.answers_lost -= 1
            raise StorageError("the connection was lost during the commit")
        return records


def journal_on(store: AwayStore, clock: Callable[[], int]) -> Journal:
    """Return a journal on a store that can be unavailable."""

    async def opened() -> AwayStore:
        return store

    return Journal(opened, clock)
