"""The streams of an archive. A *part* is a stream that contains consecutive events of one stream of the journal.

An archived event keeps its number, type, time, tags and payload. Its metadata also says where it was. The first
part has the id of its stream. A further part begins if the stream was deleted and its id used again, or if the events
in between went elsewhere.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from hashlib import blake2b
from itertools import groupby

from msgspec import structs

from calliope.errors import ArchiveError, ExpectedVersionError
from calliope.retention.stream_ends import records_left, version_of
from calliope.runtime.submitting import submitted_in_order
from calliope.stores.protocol import AppendRequest, EventStore
from calliope.stores.record import Attributes, NewEvent, ReplicatedAttributes, StoredRecord, minted_id

ORIGIN = "calliope:origin"
"""The metadata key for the stream id, the position and the caller's id that an event had in its journal. The caller's
id cannot be the id in the archive: the journal forgets it, so it may occur again. A replicated event has a list in the
place of that id: the id, its writer and its version."""

FURTHER_PARTS = "calliope:archive:part:"

_IDS_AT_ONCE = 256


class Parts:
    """Writes and reads the parts of an archive.

    Args:
        store: the archive.
        journal_id: the journal that the events come from.
    """

    def __init__(self, store: EventStore, journal_id: str) -> None:
        self._store = store
        self._journal_id = journal_id

    async def add(self, records: Sequence[StoredRecord], previous: int) -> tuple[str, int]:
        """Store consecutive records of one stream durably; return their part, and how many it had already.

        Args:
            records: the records.
            previous: the position of the event before them in their stream, or 0.

        Raises:
            ArchiveError: the archive has other events in their place.
        """
        while True:
            part = records[0].stream_id
            if version := await version_of(self._store, part):
                part = await self._part_for(records[0], previous)
                version = await version_of(self._store, part)
            known = [record for record in records if record.sequence_number <= version]
            if not await self._contains(part, known):
                raise ArchiveError(
                    f"the archive has other events of stream {records[0].stream_id!r} than the journal, which may be"
                    " a restored backup; they were not removed: keep this archive, and restore the one of the same"
                    " backup"
                )
            appends = [partial(self._append, each) for each in self._requests(part, records[len(known) :], version)]
            try:
                await submitted_in_order(appends)
            except ExpectedVersionError:
                continue  # another process archives the same events
            return part, len(known)

    async def read(self, part: str, after: int, limit: int) -> list[StoredRecord]:
        """Return the first records that a part has after a sequence number, as they were in their journal."""
        return [self._original(copy) for copy in await records_left(self._store, part, after, limit)]

    async def containing(self, stream_id: str, sequence_number: int, position: int) -> str | None:
        """Return the part that contains an event, or None."""
        if await self._has(stream_id, sequence_number, position):
            return stream_id
        for part in reversed(await self.further(stream_id)):
            if int(part.rpartition(":")[2]) <= position:  # the id ends with its first position
                return part if await self._has(part, sequence_number, position) else None
        return None

    async def further(self, stream_id: str) -> list[str]:
        """Return all parts of a stream except the one with its id, the oldest first."""
        prefix, parts = _prefix_of(stream_id), [""]
        while found := await self._store.streams(prefix=prefix, after=parts[-1], limit=_IDS_AT_ONCE):
            parts += [summary.stream_id for summary in found]
        return parts[1:]

    async def _part_for(self, first: StoredRecord, previous: int) -> str:
        stream_id, number = first.stream_id, first.sequence_number
        return (
            (await self.containing(stream_id, number - 1, previous) if previous else None)
            or await self.containing(stream_id, number, first.position)
            or f"{_prefix_of(stream_id)}{first.position:020}"
        )

    async def _has(self, part: str, sequence_number: int, position: int) -> bool:
        return [record.position for record in await self.read(part, sequence_number - 1, 1)] == [position]

    async def _contains(self, part: str, records: list[StoredRecord]) -> bool:
        while records:
            found = await self.read(part, records[0].sequence_number - 1, len(records))
            if not found or found != records[: len(found)]:
                return False
            records = records[len(found) :]
        return True

    def _requests(self, part: str, records: Sequence[StoredRecord], version: int) -> Iterator[AppendRequest]:
        for timestamp, grouped in groupby(records, lambda record: record.timestamp):
            group = list(grouped)
            before = group[0].sequence_number - 1
            expected, starts_after = (before, 0) if version else (0, before)
            yield AppendRequest(part, "plain", list(map(self._copy, group)), timestamp, expected, None, starts_after)
            version = group[-1].sequence_number

    async def _append(self, request: AppendRequest) -> None:
        await self._store.append(request)

    def _copy(self, record: StoredRecord) -> NewEvent:
        attributes = record.attributes
        event_id = minted_id(self._journal_id, record.position)
        earlier = [attributes.metadata[ORIGIN]] if ORIGIN in attributes.metadata else []  # imported from an archive
        identity = (
            attributes.event_id if record.kind == "plain" else [attributes.event_id, record.writer, record.version]
        )
        metadata = {**attributes.metadata, ORIGIN: [record.stream_id, record.position, identity, *earlier]}
        plain = attributes if record.kind == "plain" else Attributes(tags=attributes.tags)
        return NewEvent(record.type, record.payload, structs.replace(plain, event_id=event_id, metadata=metadata))

    def _original(self, copy: StoredRecord) -> StoredRecord:
        metadata = dict(copy.attributes.metadata)
        if ORIGIN not in metadata:
            raise ArchiveError(f"stream {copy.stream_id!r} of the archive has an event that another writer persisted")
        stream_id, position, identity, *earlier = metadata.pop(ORIGIN)
        if earlier:
            metadata[ORIGIN] = earlier[0]
        if isinstance(identity, list):
            attributes: Attributes = ReplicatedAttributes(identity[0], copy.attributes.tags, metadata, *identity[1:])
        else:
            attributes = structs.replace(copy.attributes, event_id=identity, metadata=metadata)
        return structs.replace(copy, stream_id=stream_id, position=position, attributes=attributes)


def _prefix_of(stream_id: str) -> str:
    return f"{FURTHER_PARTS}{blake2b(stream_id.encode(), digest_size=16).hexdigest()}:"
