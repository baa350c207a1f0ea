"""`ReadOnlyStore`: the store of a journal opened with `read_only=True`. It forwards reads, and rejects writes.

It inherits only those defaults of `Store` that say "this store cannot write that". So no caller needs the store behind
it. `tests/unit/calliope/stores/test_store.py` lists these defaults, and compares the two classes.
"""

from collections.abc import Sequence

from calliope.errors import ReadOnlyJournalError
from calliope.stores.conditions import JointAppend, repeated
from calliope.stores.faults import Faults
from calliope.stores.protocol import AppendRequest, Page, StoredSnapshot, StreamKind, StreamSummary
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.replica_store import Appended, LogPage, StoredState, Writing
from calliope.stores.rows.placing import check_may_follow
from calliope.stores.searching import BackwardPage
from calliope.stores.store import Store
from calliope.stores.versioned import LogEntry, Versioned
from crdts import VersionVector


class ReadOnlyStore(Store):
    """A store that rejects writes with `ReadOnlyJournalError`.

    Args:
        store: the store to read from. Closing this store closes it.
        url: the name of the journal in error messages.
    """

    def __init__(self, store: Store, url: str) -> None:
        self.journal_id = store.journal_id
        self.tail = store.tail
        self.can_search = store.can_search
        self.can_replicate = store.can_replicate
        if store.can_replicate:
            self.log_tail = store.log_tail
        self.position_step = store.position_step
        self.standby = store.standby
        self._store = store
        self._url = url

    @property
    def places_in_order(self) -> bool:
        """See `EventStore`."""
        return self._store.places_in_order

    async def append(self, request: AppendRequest) -> list[StoredRecord]:
        """Return the records of a request that was written earlier; reject a new request.

        Raises:
            ExpectedVersionError, StreamKindError: a writable journal would reject the request too.
            ReadOnlyJournalError: a writable journal would accept the request.
        """
        if request.event_id is not None:
            earlier = await self._store.request(request.stream_id, request.event_id)
            if earlier is not None:
                return earlier
            stream = await self.stream(request.stream_id, kind=request.kind)
            check_may_follow(request, request.kind, stream.sequence_number if stream else 0)
        raise self._refusal("no event was persisted")

    async def append_jointly(self, request: JointAppend) -> list[list[StoredRecord]]:
        """Return the records of a request that was written earlier; reject a new request."""
        if request.parts[0].event_id is not None:
            earlier = [await self._store.request(part.stream_id, part.event_id or "") for part in request.parts]
            if reply := repeated(request, earlier):
                return reply
        raise self._refusal("no event was persisted")

    async def read_stream(self, stream_id: str, *, after: int, limit: int, kind: StreamKind | None = None) -> Page:
        """See `EventStore`."""
        return await self._store.read_stream(stream_id, after=after, limit=limit, kind=kind)

    async def read_all(self, selection: Selection, *, after: int, limit: int) -> Page:
        """See `EventStore`."""
        return await self._store.read_all(selection, after=after, limit=limit)

    async def stream(self, stream_id: str, *, kind: StreamKind | None = None) -> StreamSummary | None:
        """See `EventStore`."""
        return await self._store.stream(stream_id, kind=kind)

    async def streams(self, *, prefix: str, after: str, limit: int) -> list[StreamSummary]:
        """See `EventStore`."""
        return await self._store.streams(prefix=prefix, after=after, limit=limit)

    async def save_snapshot(self, snapshot: StoredSnapshot) -> None:
        """Raise `ReadOnlyJournalError`."""
        raise self._refusal("no snapshot was saved")

    async def load_snapshot(self, snapshot_id: str, *, through: int) -> StoredSnapshot | None:
        """See `EventStore`."""
        return await self._store.load_snapshot(snapshot_id, through=through)

    async def read_since_snapshot(
        self, stream_id: str, *, through: int, limit: int
    ) -> tuple[StoredSnapshot | None, Page]:
        """See `EventStore`."""
        return await self._store.read_since_snapshot(stream_id, through=through, limit=limit)

    async def list_snapshots(self, snapshot_id: str) -> list[StoredSnapshot]:
        """See `EventStore`."""
        return await self._store.list_snapshots(snapshot_id)

    async def snapshot_ids(self, *, after: str, limit: int) -> list[str]:
        """See `EventStore`."""
        return await self._store.snapshot_ids(after=after, limit=limit)

    async def delete_snapshots(self, snapshot_id: str, *, keep: int) -> int:
        """Raise `ReadOnlyJournalError`."""
        raise self._refusal("no snapshot was deleted")

    async def aclose(self) -> None:
        """See `EventStore`."""
        await self._store.aclose()

    async def read_backwards(self, selection: Selection, *, before: int, limit: int) -> BackwardPage:
        """See `Store`."""
        return await self._store.read_backwards(selection, before=before, limit=limit)

    async def request(self, stream_id: str, event_id: str) -> list[StoredRecord] | None:
        """See `Store`."""
        return await self._store.request(stream_id, event_id)

    async def read_replicated(self, asked: Sequence[tuple[str, int, int]]) -> list[Page]:
        """See `Store`."""
        return await self._store.read_replicated(asked)

    async def type_names(self) -> set[str]:
        """See `Store`."""
        return await self._store.type_names()

    async def snapshot_ids_with(self, prefix: str, *, after: str, limit: int) -> list[str]:
        """See `Store`."""
        return await self._store.snapshot_ids_with(prefix, after=after, limit=limit)

    async def check_snapshots(self) -> None:
        """See `Store`."""
        await self._store.check_snapshots()

    def locate_journal(self) -> object:
        """See `Store`."""
        return self._store.locate_journal()

    def mark_place(self) -> str:
        """See `Store`."""
        return self._store.mark_place()

    def file_loss(self) -> str:
        """See `Store`."""
        return self._store.file_loss()

    def disk_faults(self) -> Faults:
        """See `Store`."""
        return self._store.disk_faults()

    def check_can_remove(self) -> None:
        """Raise `ReadOnlyJournalError`."""
        raise ReadOnlyJournalError(f"journal {self.journal_id} is open for reading only; nothing was removed")

    @property
    def log_id(self) -> str:
        """See `ReplicaStore`."""
        return self._store.log_id

    @property
    def first_log_id(self) -> str:
        """See `Store`."""
        return self._store.first_log_id

    @property
    def vector(self) -> VersionVector:
        """See `ReplicaStore`."""
        return self._store.vector

    @property
    def floor(self) -> VersionVector:
        """See `ReplicaStore`."""
        return self._store.floor

    @property
    def checkpoint(self) -> int:
        """See `ReplicaStore`."""
        return self._store.checkpoint

    async def use_log(self, log_id: str) -> None:
        """Raise `ReadOnlyJournalError`."""
        raise self._refusal("no new log was started")

    async def append_replicated(self, request: AppendRequest, writing: Writing) -> Appended:
        """Raise `ReadOnlyJournalError`."""
        raise self._refusal("no event was persisted")

    async def stream_version(self, stream_id: str) -> VersionVector:
        """See `ReplicaStore`."""
        return await self._store.stream_version(stream_id)

    async def append_operations(self, changes: Sequence[Versioned]) -> tuple[str, int]:
        """Raise `ReadOnlyJournalError`."""
        raise self._refusal("no operation was stored")

    async def receive(self, entries: Sequence[LogEntry], *, snapshot: VersionVector | None = None) -> None:
        """Raise `ReadOnlyJournalError`."""
        raise self._refusal("no entry of another replica was stored")

    async def read_log(self, *, have: VersionVector, after: int, bytes_max: int) -> LogPage:
        """See `ReplicaStore`."""
        return await self._store.read_log(have=have, after=after, bytes_max=bytes_max)

    async def load_state(self, key: str) -> StoredState | None:
        """See `ReplicaStore`."""
        return await self._store.load_state(key)

    async def states(self, *, prefix: str = "", after: str = "", limit: int, bodies: bool = True) -> list[StoredState]:
        """See `ReplicaStore`."""
        return await self._store.states(prefix=prefix, after=after, limit=limit, bodies=bodies)

    async def read_states_ahead(self, keys: Sequence[str], bytes_max: int) -> dict[str, StoredState]:
        """See `Store`."""
        return await self._store.read_states_ahead(keys, bytes_max)

    async def save_states(self, states: Sequence[StoredState], *, checkpoint: int | None = None) -> None:
        """Raise `ReadOnlyJournalError`."""
        raise self._refusal("no state was saved")

    async def forget_operations(self, *, through: int) -> None:
        """Raise `ReadOnlyJournalError`."""
        raise self._refusal("no operation was deleted")

    async def install_snapshot(self, vector: VersionVector) -> None:
        """Raise `ReadOnlyJournalError`."""
        raise self._refusal("the journal's version did not change")

    async def remember(self, name: str, fact: bytes | None) -> None:
        """Raise `ReadOnlyJournalError`."""
        raise self._refusal("no fact was stored")

    async def remembered(self) -> dict[str, bytes]:
        """See `ReplicaStore`."""
        return await self._store.remembered()

    def _refusal(self, consequence: str) -> ReadOnlyJournalError:
        return ReadOnlyJournalError(f"the journal {self._url} was opened with read_only=True; {consequence}")
