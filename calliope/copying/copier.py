"""`copy_journal`: copy a whole journal into another one."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from calliope.copying.comparing import checked_copy
from calliope.copying.copied_snapshots import SnapshotCopier
from calliope.copying.errors import CopyError, CopyRefusedError
from calliope.copying.place import Place, found_place, note
from calliope.copying.removed import RemovedEvents
from calliope.copying.requests import CopyRequest, requests_of
from calliope.copying.summary import CopyProgress, CopySummary
from calliope.copying.walking import Walk
from calliope.errors import ExpectedVersionError
from calliope.journal import Journal
from calliope.retention.reader import WholeReader
from calliope.runtime.submitting import submitted_in_order
from calliope.stores.protocol import EventStore, head_of
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.replica_store import ReplicaStore

Call = Callable[[], Awaitable[None]]
Tell = Callable[[CopyProgress], None]


async def copy_journal(
    source: Journal,
    target: Journal,
    *,
    plain_only: bool = False,
    verify: bool = True,
    on_progress: Tell = lambda progress: None,
) -> CopySummary:
    """Copy the current contents of a journal into another one; return when the copy is durable and compared.

    A repeated copy adds only new events. So to resume an interrupted copy, or to update a copy of a journal that is
    in use, copy again. Only the copy may write to the target.

    If the source was opened with its archive, the copy contains the archived events too. Other removed events count as
    removed in the copy. The source must not remove events from the start of the first copy to the end of the last.

    Args:
        source: the journal to copy; other writers may use it.
        target: an empty journal, or one that holds a beginning of the source and nothing else.
        plain_only: ignore replicated streams and keys in both journals. Replication transfers them: open the target
            with a `Node` with its own replica id, and it receives them.
        verify: read both journals at the end, and compare them.
        on_progress: called after each batch.

    Raises:
        CopyRefusedError: the target holds other events, or one of the journals belongs to a replica; nothing was
            written.
        CopyDiffersError: the comparison found differences.
        CopyError: another writer wrote to the target, or the source removed events meanwhile.
        CalliopeError: one of the journals failed; copy again to continue.

    After a cancellation, the target holds a beginning of the source, with each request as a whole; copy again to
    continue.
    """
    copier = _Copier(source.store, source.reader, target.store, plain_only=plain_only, tell=on_progress)
    await copier.begin()
    await copier.copy_events()
    snapshots = await copier.copy_snapshots(verify=verify)
    await copier.copy_events()  # the events that the copied snapshots may include
    await copier.copy_ledger()
    checksum = await copier.compare() if verify else None
    known, place = copier.known, copier.place
    return CopySummary(
        added=place.events - known,
        known=known,
        snapshots=snapshots.copied,
        snapshots_left_out=snapshots.left_out,
        same_positions=place.same_positions,
        through=copier.through,
        checksum=checksum,
    )


class _Copier:
    """Copies from one store to another.

    Attributes:
        place: how far the copy has come.
        known: the number of events that the target held at the beginning.
        through: everything up to this position of the source is copied.
    """

    def __init__(
        self, source: EventStore, reader: WholeReader, target: EventStore, *, plain_only: bool, tell: Tell
    ) -> None:
        self.place = Place(source.journal_id)
        self.known = 0
        self.through = 0
        self._source = source
        self._target = target
        self._plain_only = plain_only
        self._selection = Selection(kind="plain" if plain_only else None, skip_removed=True)
        self._reader = reader
        self._removed = RemovedEvents(reader, target)
        self._tell = tell

    async def begin(self) -> None:
        """Find out how far the target is, and store this place."""
        _check_pair(self._source, self._target, plain_only=self._plain_only)
        self._tell(CopyProgress("looking", 0, await head_of(self._source)))
        self.place = await found_place(self._reader, self._target, self._selection)
        self.known = self.place.events
        await note(self._target, self.place)

    async def copy_events(self) -> None:
        """Copy the current events of the source."""
        self.through = await head_of(self._source)
        requests = await self._requests_after(self.place.source)
        while requests:
            requests = await self._copy(requests)
            self._tell(CopyProgress("events", self.place.source, self.through))
        await note(self._target, self.place)

    async def copy_ledger(self) -> None:
        """Record in the target which events it lacks."""
        await self._removed.check_unchanged(self.place.removals)
        await self._removed.note_in_target()

    async def copy_snapshots(self, *, verify: bool) -> SnapshotCopier:
        """Copy the current snapshots of the source; return the copier with its counts."""
        of_streams_only = self._plain_only or not self.place.same_positions
        copier = SnapshotCopier(self._source, self._target, of_streams_only=of_streams_only, verify=verify)
        await copier.run(lambda count: self._tell(CopyProgress("snapshots", count, 0)))
        return copier

    async def compare(self) -> str:
        """Return the checksum of both journals.

        Raises:
            CopyDiffersError: they differ.
        """
        return await checked_copy(
            self._reader,
            self._target,
            self._selection,
            through=self.through,
            same_positions=self.place.same_positions,
            on_progress=lambda position: self._tell(CopyProgress("comparing", position, self.through)),
        )

    async def _requests_after(self, position: int) -> list[CopyRequest]:
        walk = Walk(self._reader, self._selection, position, self.through)
        return await requests_of(self._source, await walk.next_page())

    async def _copy(self, requests: Sequence[CopyRequest]) -> list[CopyRequest]:
        """Write requests; meanwhile, store the place before them and read the next requests, which are returned."""
        await self._removed.check_unchanged(self.place.removals)
        await self._removed.start_streams(requests)
        replies: list[list[StoredRecord]] = [[] for _ in requests]
        following: list[CopyRequest] = []

        async def append(number: int) -> None:
            replies[number] = await self._target.append(requests[number].request)

        async def read_ahead() -> None:
            following.extend(await self._requests_after(requests[-1].records[-1].position))

        calls: list[Call] = [partial(append, number) for number in range(len(requests))]
        others: list[Call] = [partial(note, self._target, self.place), read_ahead]
        try:
            if self._target.places_in_order:
                await submitted_in_order([*calls, *others])
            else:
                await submitted_in_order([partial(submitted_in_order, calls, one_by_one=True), *others])
        except ExpectedVersionError as error:
            raise CopyError(
                f"stream {error.stream_id!r} of the target is at version {error.actual}, not {error.expected}:"
                " another writer uses it; stop it and copy again"
            ) from error
        self.place = self._moved(requests, replies)
        return following

    def _moved(self, requests: Sequence[CopyRequest], replies: Sequence[Sequence[StoredRecord]]) -> Place:
        records = [record for request in requests for record in request.records]
        copies = [record for reply in replies for record in reply]
        positions = [copy.position for copy in copies]
        if [copy.sequence_number for copy in copies] != [record.sequence_number for record in records]:
            raise CopyError("the target already holds some of the events: another writer uses it")
        if [self.place.target, *positions] != sorted([*positions, self.place.target]):
            raise CopyError("the target assigned positions out of order; copy into an empty journal")
        same = positions == [record.position for record in records]
        return self.place.moved(records[-1], copies[-1], len(records), same_positions=same)


def _check_pair(source: EventStore, target: EventStore, *, plain_only: bool) -> None:
    """Check that two stores can be source and target.

    Raises:
        CopyRefusedError: they cannot.
    """
    if source.journal_id == target.journal_id:
        raise CopyRefusedError(f"source and target are the same journal, {source.journal_id}; nothing was written")
    if plain_only:
        return
    for name, store in (("source", source), ("target", target)):
        if isinstance(store, ReplicaStore) and store.vector:
            raise CopyRefusedError(
                f"the {name} belongs to a replica: replicated streams and keys cannot be copied, because two"
                " journals would continue one log. Replication transfers them: open the new journal as a node"
                " with its own replica id, and it receives them. To copy only the plain streams, use"
                " plain_only (on the command line: --plain-only); nothing was written"
            )
