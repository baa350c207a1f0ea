"""`Archive`: a journal that keeps the old events of exactly one other journal.

Each step of archiving ends with an event in the archive's stream `calliope:archive`, and the journal's ledger counts
these steps. So a wrong archive is recognised, and so is an old backup of the right one.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import msgspec

from calliope.errors import ArchiveError, ExpectedVersionError
from calliope.event import event
from calliope.retention.index import Entry, add_entries, entries_after
from calliope.retention.ledger import Ledger
from calliope.retention.parts import FURTHER_PARTS, Parts
from calliope.retention.stream_ends import last_record, records_left
from calliope.runtime.submitting import submitted_in_order
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import NewEvent, Selection, StoredRecord, StoredType, encode_plain
from calliope.stores.store import Store

STEPS_ID = "calliope:archive"

PAGE_BYTES = 8 * 1024 * 1024
"""A page across streams ends when its payloads are larger than this."""

_TYPE = StoredType("calliope.archive.step", 1)


@event(_TYPE.name)
@dataclass(frozen=True)
class ArchiveStep:
    """An archive was begun or changed.

    Attributes:
        journal_id: the journal whose events it keeps.
        archive_id: identifies the archive and its copies.
    """

    journal_id: str
    archive_id: str


class Archive:
    """Stores, finds and deletes the archived events of a journal.

    Args:
        store: the archive.
        journal: the journal whose events it keeps.

    Attributes:
        id: identifies the archive, after `check`.
        steps: the number of its steps, as last seen.
        step_time: the timestamp of the last of these.
        parts: its streams.
        store: as given.
    """

    def __init__(self, store: Store, journal: Store) -> None:
        self.id = store.journal_id
        self.steps = self.step_time = 0
        self.parts = Parts(store, journal.journal_id)
        self.store = store
        self._journal = journal

    async def check(self, ledger: Ledger | None) -> None:
        """Check that this is an empty journal, or an archive with all that the ledger expects of it.

        Raises:
            ArchiveError: it is not.
        """
        has_streams = await self.store.streams(prefix="", after="", limit=1)  # first: another process may begin it
        last, journal_id = await last_record(self.store, STEPS_ID), self._journal.journal_id
        if self.store.journal_id == journal_id:
            raise ArchiveError(f"journal {journal_id} cannot be its own archive")
        if last is None and has_streams:
            raise ArchiveError(f"journal {self.id} is not an archive; a new archive must be empty")
        if last is not None:
            step = msgspec.msgpack.decode(last.payload, type=ArchiveStep)
            if step.journal_id != journal_id:
                raise ArchiveError(f"this is the archive of journal {step.journal_id}, not of journal {journal_id}")
            self.id = step.archive_id
            self._note(last)
        expected = 0 if ledger is None else ledger.archives.get(self.id, 0)
        if self.steps < expected:
            raise ArchiveError(
                f"archive {self.id} lacks events: it has {self.steps} steps, not {expected}; it may be an old backup"
            )
        if ledger is not None and self.id in ledger.step_times:
            number, timestamp = ledger.step_times[self.id]
            if [each.timestamp for each in await records_left(self.store, STEPS_ID, number - 1, 1)] != [timestamp]:
                raise ArchiveError(
                    f"this copy of archive {self.id} has other events than the journal has archived, as after a"
                    " restore: keep it, and name the copy that the journal has used since"
                )

    def check_writable(self) -> None:
        """Raise the errors of `Store.check_can_remove`."""
        self.store.check_can_remove()

    async def add(self, runs: Sequence[tuple[Sequence[StoredRecord], int]], timestamp: int) -> None:
        """Store records durably; each run has the arguments of `Parts.add`. Adding them again changes nothing."""
        if not self.steps:
            with suppress(ExpectedVersionError):
                await self._step(timestamp, expected_version=0)
            await self.check(None)
        entries, known = list[Entry](), list[int]()

        async def add(records: Sequence[StoredRecord], previous: int) -> None:
            part, count = await self.parts.add(records, previous)
            entries.extend((record.position, part, record.sequence_number) for record in records)
            known.append(count)

        await submitted_in_order([partial(add, *run) for run in runs])
        step = self._journal.position_step
        await add_entries(self.store, entries, step, timestamp, may_exist=any(known))
        if sum(known) < len(entries):
            await self._step(timestamp)

    async def read_all(
        self, selection: Selection, after: int, until: int, limit: int
    ) -> tuple[list[StoredRecord], int]:
        """Return matching records between two positions, unordered, and the position up to which these are all."""
        entries, through = await entries_after(self.store, after, until)
        entries = [entry for entry in entries if entry[1].startswith((selection.prefix, FURTHER_PARTS))]
        if len(entries) > limit:
            entries, through = entries[:limit], entries[limit - 1][0]
        last_numbers = {part: number for _, part, number in entries}
        found, byte_count = dict[int, StoredRecord](), 0
        for position, part, number in entries:
            if position in found:
                continue
            if byte_count > PAGE_BYTES:
                through = position - 1
                break
            # The entries of a deleted stream stay, and lead to nothing or to a newer stream with this id.
            records = await self.parts.read(part, number - 1, max(last_numbers[part] - number, 0) + 1)
            found |= {record.position: record for record in records}
            byte_count += sum(len(record.payload) for record in records)
        return [record for record in selection.among(found.values()) if after < record.position <= through], through

    async def delete_stream(self, stream_id: str, last_position: int, timestamp: int) -> bool:
        """Delete the parts of a stream that begin up to a position; return whether there were any."""
        self.store.check_can_remove()
        store, existed = self.store, False
        for part in [*await self.parts.further(stream_id), stream_id]:
            first = await self.parts.read(part, 0, 1)
            if first and first[0].position <= last_position:
                existed = True
                while not await store.delete_stream(part):
                    await self._step(timestamp)  # the newest event of a journal cannot be deleted
        return existed

    async def _step(self, timestamp: int, expected_version: int | None = None) -> None:
        step = NewEvent(_TYPE, encode_plain(ArchiveStep(self._journal.journal_id, self.id)))
        (record,) = await self.store.append(AppendRequest(STEPS_ID, "plain", [step], timestamp, expected_version))
        self._note(record)

    def _note(self, step: StoredRecord) -> None:
        if step.sequence_number >= self.steps:
            self.steps, self.step_time = step.sequence_number, step.timestamp
