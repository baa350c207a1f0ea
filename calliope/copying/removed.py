"""Copy a journal that has removed events: streams keep their numbers, and the copy knows what it lacks."""

from collections.abc import Sequence
from dataclasses import replace

from msgspec import structs

from calliope.copying.errors import CopyError
from calliope.copying.requests import CopyRequest
from calliope.retention.archive import STEPS_ID
from calliope.retention.ledger import LEDGER_ID, Ledger, change_ledger, ledger_of
from calliope.retention.reader import WholeReader
from calliope.retention.stream_ends import version_of
from calliope.stores.protocol import EventStore, head_of
from calliope.stores.removing import checked_removing
from calliope.streams.event_stream import system_clock

REMOVED_MEANWHILE = (
    "the source has archived or deleted events since this copy began: stop its retention and copy into an empty journal"
)


class RemovedEvents:
    """The part of a copy that concerns removed events.

    Args:
        source: reads the journal to copy.
        target: the copy.
    """

    def __init__(self, source: WholeReader, target: EventStore) -> None:
        self._source = source
        self._target = target
        self._has_any: bool | None = None

    async def check_unchanged(self, removals: int) -> None:
        """Raise `CopyError` unless the source's ledger still has this version."""
        if await version_of(self._source, LEDGER_ID) != removals:
            raise CopyError(REMOVED_MEANWHILE)

    async def start_streams(self, requests: Sequence[CopyRequest]) -> None:
        """Let each request that begins a stream in the target start after the removed events.

        Raises:
            CopyError: the source and its archive do not add up to one stream for each id.
        """
        if self._has_any is None:
            self._has_any = any([await version_of(self._source, own) for own in (LEDGER_ID, STEPS_ID)])
        versions: dict[str, int] = {}
        for each in requests if self._has_any else ():
            stream_id, before = each.request.stream_id, each.records[0].sequence_number - 1
            version = versions.get(stream_id) or await version_of(self._target, stream_id)
            if before and not version:
                checked_removing(self._target)
                each.request = structs.replace(each.request, expected_version=0, starts_after=before)
            elif before != version and self._source.archive is not None:
                raise CopyError(
                    f"event {before + 1} of stream {stream_id!r} follows event {version}: its id was used again, or the"
                    " events in between are gone; copy the journal without its archive into an empty journal"
                )
            versions[stream_id] = each.records[-1].sequence_number

    async def note_in_target(self) -> None:
        """Give the target a ledger. Positions differ, so each gap ends where the copied events end."""
        ledger, archive = await ledger_of(self._source), self._source.archive
        if ledger is None:
            return
        head = await head_of(self._target)
        gaps = [
            replace(gap, archive_id="", is_traceless=True, position=head)
            for gap in ledger.gaps
            if gap.kind == "plain" and (archive is None or gap.archive_id != archive.id)  # replication brings the rest
        ]
        copied = Ledger(self._target.journal_id, tags=dict.fromkeys(ledger.tags, head)).with_gaps(gaps)
        # Twice: the second event removes the first, and that makes the store send readers to the ledger.
        for _ in range(2 if gaps else 0):
            await change_ledger(checked_removing(self._target), lambda _: copied, system_clock(), always=True)
