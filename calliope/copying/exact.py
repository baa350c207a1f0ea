"""`ExactCopy`: the target takes the id and the positions of its source, so it is the same journal."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from msgspec import structs

from calliope.copying.errors import CopyError, CopyRefusedError
from calliope.copying.walking import Scope, Walk
from calliope.retention.ledger import LEDGER_ID, ledger_in
from calliope.retention.reader import WholeReader
from calliope.retention.stream_ends import last_removed
from calliope.runtime.submitting import submitted_in_order
from calliope.stores.protocol import head_of
from calliope.stores.record import StoredRecord, encode_plain
from calliope.stores.restoring import KeptRequest, fits_step
from calliope.stores.store import Store

MEMORY_POSITIONS_MAX = 2**24
"""A journal in memory needs eight bytes for each removed position, and NATS leaves out thousands for each message."""


async def can_keep_positions(source: Store, target: Store) -> bool:
    """Return whether a target can have the positions of all events of a source."""
    if target.is_in_memory:
        return await head_of(source) <= MEMORY_POSITIONS_MAX
    step, walk, before = target.position_step, Walk(source, Scope(), 0), None
    while step != source.position_step and step > 1 and (records := await walk.next_page()):
        for record in records:
            if not fits_step(step, before, record):
                return False
            before = record
    return before is not None or step in (1, source.position_step)  # an empty journal will get other positions


class ExactCopy:
    """Writes records with their positions.

    Args:
        source: reads the journal to copy.
        target: the copy.
    """

    keeps_all_snapshots = True

    def __init__(self, source: WholeReader, target: Store) -> None:
        self.scope = Scope(adapted=self._adapted)
        self._source = source
        self._target = target

    async def prepare(self) -> None:
        """Refuse a source whose snapshots may include lost events. Clean up after a copy that was killed."""
        await self._source.check_snapshots()
        if self._target.journal_id == self._source.journal_id:
            await self._target.restore(())

    async def begin(self, *, same_positions: bool) -> None:
        """Give the target its id. `same_positions`: whether the events that it holds have the source's positions."""
        if not same_positions:
            raise CopyRefusedError("the target holds the source's events at other positions; nothing was written")
        if self._target.journal_id != self._source.journal_id:
            await self._target.take_id(self._source.journal_id)

    async def write(self, requests: Sequence[Sequence[StoredRecord]]) -> Sequence[StoredRecord]:
        """Write requests durably; return their records in the target."""
        records = [record for request in requests for record in request]
        if replicated := next((record for record in records if record.kind != "plain"), None):
            raise CopyError(f"the source got the replicated stream {replicated.stream_id!r}, which cannot be copied")
        firsts = {request[0].stream_id: request[0] for request in reversed(requests)}
        starts: dict[int, int] = {}

        async def find_start(first: StoredRecord) -> None:
            if await self._target.stream(first.stream_id) is None:
                removed = await last_removed(self._source.journal_store, first.stream_id)
                starts[first.position] = min(removed.position or 0, first.position - 1) if removed else 0

        continuing = [first for first in firsts.values() if first.sequence_number > 1]
        await submitted_in_order([partial(find_start, first) for first in continuing])
        try:
            await self._target.restore([KeptRequest(each, starts.get(each[0].position, 0)) for each in requests])
        except ValueError as error:
            raise CopyError(f"{error}; if another writer uses the target, copy into an empty journal") from error
        return records

    async def finish(self) -> None:
        """Do nothing: the ledger of removed events was copied like any event."""

    def _adapted(self, records: Sequence[StoredRecord]) -> list[StoredRecord]:
        return [self._without_archive(each) if each.stream_id == LEDGER_ID else each for each in records]

    def _without_archive(self, record: StoredRecord) -> StoredRecord:
        """Return the ledger of a copy that contains the archived events too."""
        ledger, archive = ledger_in(record, self._source), self._source.archive
        if ledger is None or archive is None:
            return record
        ledger = replace(
            ledger,
            gaps=tuple(gap for gap in ledger.gaps if gap.archive_id != archive.id),
            archives={name: steps for name, steps in ledger.archives.items() if name != archive.id},
            step_times={name: step for name, step in ledger.step_times.items() if name != archive.id},
            deletions=tuple(each for each in ledger.deletions if each.archive_id != archive.id),
        )
        return structs.replace(record, payload=encode_plain(ledger))
