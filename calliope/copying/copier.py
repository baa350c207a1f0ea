"""`copy_journal`: copy a whole journal into another one."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from calliope.copying.comparing import checked_copy
from calliope.copying.copied_snapshots import SnapshotCopier
from calliope.copying.errors import CopyError, CopyRefusedError
from calliope.copying.exact import ExactCopy, can_keep_positions
from calliope.copying.place import NOTE_ID, REMOVED_MEANWHILE, Place, event_count, found_place, note
from calliope.copying.renumbered import RenumberedCopy
from calliope.copying.requests import requests_of
from calliope.copying.summary import CopyProgress, CopySummary
from calliope.copying.walking import Walk
from calliope.errors import CorruptJournalError, ExpectedVersionError
from calliope.journal import Journal
from calliope.retention.ledger import LEDGER_ID
from calliope.retention.reader import WholeReader
from calliope.retention.stream_ends import version_of
from calliope.runtime.submitting import submitted_in_order
from calliope.stores.protocol import head_of
from calliope.stores.record import StoredRecord
from calliope.stores.store import Store

Tell = Callable[[CopyProgress], None]

Requests = list[Sequence[StoredRecord]]


async def copy_journal(
    source: Journal,
    target: Journal,
    *,
    plain_only: bool = False,
    renumber: bool = False,
    verify: bool = True,
    on_progress: Tell = lambda progress: None,
) -> CopySummary:
    """Copy the current contents of a journal into another one; return when the copy is durable and compared.

    The target takes the id and the positions of the source. So offsets, parked and skipped events, views and the
    archive stay valid. Get handles on the target's streams only afterwards, because a handle keeps the id that it saw.
    NATS can have only positions that were given on NATS; otherwise the target is a new journal with its own positions.

    A repeated copy adds only new events. So to resume an interrupted copy, or to update a copy of a journal that is
    in use, copy again. Only the copy may write to the target.

    If the source was opened with its archive, the copy contains the archived events too. Other removed events count as
    removed in the copy. The source must not remove events from the start of the first copy to the end of the last.

    If the target is a restored backup of a damaged source, the copy continues after the target's end. A warning says
    which older events it could not compare. Pass `verify=False`, or the final comparison raises `CorruptJournalError`.

    Args:
        source: the journal to copy; other writers may use it.
        target: an empty journal, or one that holds a beginning of the source and nothing else.
        plain_only: ignore replicated streams and keys in both journals. Replication transfers them: open the target
            with a `Node` with its own replica id, and it receives them. The target is a new journal.
        renumber: make the target a new journal, and leave out what refers to the source's positions. Its followers
            start again, its skipped events are forgotten, and it cannot use the archive.
        verify: read both journals at the end, and compare them.
        on_progress: called after each batch.

    Raises:
        CopyRefusedError: the target holds other events, one of the journals belongs to a replica, or positions would
            change although followers or an archive refer to them; nothing was written.
        CopyDiffersError: the comparison found differences.
        CopyError: another writer wrote to the target, or the source removed events meanwhile.
        CalliopeError: one of the journals failed; copy again to continue.

    After a cancellation, the target holds a beginning of the source, with each request as a whole; copy again to
    continue.
    """
    _check_pair(source.store, target.store, plain_only=plain_only)
    way: ExactCopy | RenumberedCopy
    store = target.store
    if not (plain_only or renumber) and store.can_restore and await _is_exact(source.reader, store):
        way = ExactCopy(source.reader, store)
    elif store.journal_id == source.id:
        raise CopyRefusedError(
            f"the target has the source's id, {source.id}, so it cannot get other positions: copy into an empty"
            " journal; nothing was written"
        )
    else:
        way = RenumberedCopy(source.reader, store, plain_only=plain_only, renumber=renumber)
    try:
        return await Copier(source.reader, store, way, on_progress).run(verify=verify)
    finally:
        target.reader.journal_id = store.journal_id


class Copier:
    """Copies from one store to another.

    Args:
        source: reads the journal to copy.
        target: the copy.
        way: writes the records.
        tell: receives the progress.
    """

    def __init__(self, source: WholeReader, target: Store, way: ExactCopy | RenumberedCopy, tell: Tell) -> None:
        self._place = Place(source.journal_id)
        self._through = 0
        self._source = source
        self._target = target
        self._way = way
        self._tell = tell

    async def run(self, *, verify: bool) -> CopySummary:
        """Do the steps that this package describes; see `copy_journal`."""
        self._tell(CopyProgress("looking", 0, await head_of(self._source)))
        await self._way.prepare()
        self._place = await found_place(self._source, self._target, self._way.scope)
        known, earlier = self._place.events, await self._target.list_snapshots(NOTE_ID)
        await self._way.begin(same_positions=self._place.same_positions)
        await note(self._target, self._place)
        await self._copy_events()
        of_streams_only = not (self._way.keeps_all_snapshots and self._place.same_positions)
        snapshots = SnapshotCopier(self._source, self._target, of_streams_only=of_streams_only, verify=verify)
        if earlier and isinstance(self._way, ExactCopy):
            await snapshots.drop_outdated(earlier[0].timestamp)
        with self._explaining_damage("not all snapshots and offsets were copied"):
            await snapshots.run(lambda count: self._tell(CopyProgress("snapshots", count, 0)))
        await self._copy_events()  # the events that the copied snapshots may include
        await self._check_no_removal()
        await self._way.finish()
        with self._explaining_damage("the comparison of both journals could not be finished"):
            checksum = await self._compare() if verify else None
        return CopySummary(
            added=self._place.events - known,
            known=known,
            snapshots=snapshots.copied,
            snapshots_left_out=snapshots.left_out,
            same_positions=self._place.same_positions,
            through=self._through,
            checksum=checksum,
        )

    @contextmanager
    def _explaining_damage(self, consequence: str) -> Iterator[None]:
        """Add to an error about damage that the events are across, since the operator would take them for lost."""
        try:
            yield
        except CorruptJournalError as error:
            error.args = (f"{error}. All {self._place.events:,} events were copied, but {consequence}",)
            raise

    async def _copy_events(self) -> None:
        self._through = await head_of(self._source)
        requests = await self._requests_after(self._place.source)
        while requests:
            requests = await self._copy(requests)
            self._tell(CopyProgress("events", self._place.source, self._through))
        await note(self._target, self._place)

    async def _compare(self) -> str:
        return await checked_copy(
            self._source,
            self._target,
            self._way.scope,
            through=self._through,
            same_positions=self._place.same_positions,
            on_progress=lambda position: self._tell(CopyProgress("comparing", position, self._through)),
        )

    async def _check_no_removal(self) -> None:
        if await version_of(self._source, LEDGER_ID) != self._place.removals:
            raise CopyError(REMOVED_MEANWHILE)

    async def _requests_after(self, position: int) -> Requests:
        """Return about a page of requests. For an exact copy on NATS, they end where a message ends."""
        step = self._target.position_step if isinstance(self._way, ExactCopy) else 1
        requests, through = Requests(), self._through
        while position < through and (page := await Walk(self._source, self._way.scope, position, through).next_page()):
            requests += await requests_of(self._source.journal_store, page)
            position = requests[-1][-1].position
            through = (position // step + 1) * step - 1
        return requests

    async def _copy(self, requests: Requests) -> Requests:
        """Write requests; meanwhile, store the place before them and read the next requests, which are returned."""
        await self._check_no_removal()
        copies, following = list[StoredRecord](), Requests()

        async def write() -> None:
            copies.extend(await self._way.write(requests))

        async def read_ahead() -> None:
            following.extend(await self._requests_after(requests[-1][-1].position))

        try:
            await submitted_in_order([write, lambda: note(self._target, self._place), read_ahead])
        except ExpectedVersionError as error:
            await self._check_no_removal()
            raise CopyError(self._explained(error)) from error
        self._place = self._moved([record for request in requests for record in request], copies)
        return following

    def _explained(self, error: ExpectedVersionError) -> str:
        found = f"stream {error.stream_id!r} of the target is at version {error.actual}, not {error.expected}"
        if self._source.archive is None:
            return f"{found}: another writer uses it; stop it and copy again"
        return (
            f"{found}: its id was used again, or the events in between are gone; copy the journal without its archive"
            " into an empty journal"
        )

    def _moved(self, records: Sequence[StoredRecord], copies: Sequence[StoredRecord]) -> Place:
        positions = [copy.position for copy in copies]
        if [copy.sequence_number for copy in copies] != [record.sequence_number for record in records]:
            raise CopyError("the target already holds some of the events: another writer uses it")
        if [self._place.target, *positions] != sorted([*positions, self._place.target]):
            raise CopyError("the target assigned positions out of order; copy into an empty journal")
        same = positions == [record.position for record in records]
        return self._place.moved(records[-1], copies[-1], event_count(records), same_positions=same)


def is_of_replica(store: Store) -> bool:
    """Return whether a journal has replicated streams or keys."""
    return store.can_replicate and bool(store.vector)


async def _is_exact(source: WholeReader, target: Store) -> bool:
    """Return whether an exact copy has begun, or can begin. A copy with its own id continues as it began."""
    if target.journal_id == source.journal_id:
        return True
    return await head_of(target) == 0 and await can_keep_positions(source, target)


def _check_pair(source: Store, target: Store, *, plain_only: bool) -> None:
    """Check that two stores can be source and target.

    Raises:
        CopyRefusedError: they cannot.
    """
    if source.journal_id == target.journal_id and source.locate_journal() == target.locate_journal():
        raise CopyRefusedError(f"source and target are the same journal, {source.journal_id}; nothing was written")
    for name, store in (("source", source), ("target", target)):
        if is_of_replica(store) and not plain_only:
            raise CopyRefusedError(
                f"the {name} belongs to a replica: replicated streams and keys cannot be copied, because two"
                " journals would continue one log. Replication transfers them: open the new journal as a node"
                " with its own replica id, and it receives them. To copy only the plain streams, use"
                " plain_only (on the command line: --plain-only); nothing was written"
            )
