"""`SnapshotDeletions`: carries out the deletions in a peer's snapshot, while the snapshot is applied.

The states come first, so the deletions are known before any entry. The older rows leave then. Deleted changes are taken
out of the entries, because their source may still have had them. Each step can be repeated, as the snapshot's can.

This is the only way in which a replica misses events. Its readers must then stop as if the events had been here.
"""

import logging
from collections.abc import Iterable, Sequence

from calliope.journal import Journal
from calliope.retention.everywhere.deleted_rows import note_missed
from calliope.retention.ledger import MISSED, Gap
from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication.deleting.blocks import Block, Span, block_at, key_of, last_entries, places_through, start_of
from replication.deleting.rows import Rows
from replication.engine.engine import Engine
from replication.keys.key_space import KeySpace

_logger = logging.getLogger("calliope.replication")


class SnapshotDeletions:
    """Follows the application of one snapshot. Hold the lock of the rows for each method.

    Args:
        journal: the journal of the node. It has none of the snapshot's entries yet, unless a killed run stored them.
        keys: has the blocks.
        rows: knows the keys that the snapshot has changed.
        cut: the snapshot's states contain every operation up to it.

    Attributes:
        cut: as given.
    """

    def __init__(self, journal: Journal, keys: KeySpace, rows: Rows, cut: VersionVector) -> None:
        self._journal, self._keys, self._rows = journal, keys, rows
        self._held = journal.store.vector
        self._filters: bool | None = None
        self.cut = cut

    async def without_deleted(self, entries: Sequence[LogEntry]) -> Sequence[LogEntry]:
        """Return the next entries without their deleted changes. The first call removes the older rows."""
        if any(entry.is_thinned for entry in entries):  # their deletion can be a later entry
            await self._rows.begin()
        if not await self._start():
            return entries
        blocks, kept = dict[str, Block](), []
        for entry in entries:
            key, rest = key_of(entry.log_id, entry.number)[0], entry
            if key in self._rows.changing and entry.kind == "events" and entry.number <= self.cut[entry.log_id]:
                block = blocks[key] = blocks.get(key) or await block_at(self._keys, key)
                if (thinned := entry.without(block.mask_of(entry))) is None:
                    continue
                rest = thinned
            kept.append(rest)
        return kept

    async def finish(self, engine: Engine) -> None:
        """Carry out all deletions, when all entries are stored."""
        await self._start()
        if self._rows.changing:
            _, places = await self._rows.news()
            await engine.raise_floor(VersionVector(last_entries(places.items())))  # these entries may have come thinned
            await self._rows.remove()

    async def note_missed(self, keys: Iterable[str]) -> None:
        """Tell readers of the events that some blocks name, and that this journal had not received."""
        cuts, wholes, count = list[Gap](), list[Gap](), 0
        await self._keys.reach()
        for key in list(keys):
            block, held = await block_at(self._keys, key), self._held[start_of(key)[0]]
            count += (block.places & ~places_through(key, held)).bit_count()
            cuts += [_gap(name, span) for name, span in block.cuts.items() if span.number > held]
            wholes += [_gap(name, span) for name, span in block.wholes.items() if span.number > held]
        if cuts or wholes:
            await note_missed(self._journal.reader, cuts, wholes, self._journal.now())
        if count:  # that is normal for a replica that was away, and the readers that it concerns raise an error
            _logger.info("events of %d log entries were deleted before this replica had received them", count)

    async def _start(self) -> bool:
        """Return whether the states have whole deletions, so that these can be carried out before the entries."""
        if self._filters is None and self._rows.changing:
            # The states are read one after the other. So they can have a part of a deletion that follows the cut.
            deletions = VersionVector()
            for key in list(self._rows.changing):
                deletions = deletions.merge(VersionVector((await self._keys.look(key)).entries))
            are_whole = self.cut.merge(self._journal.store.vector).descends(deletions)
            await self.note_missed(self._rows.changing)
            if are_whole:
                await self._rows.remove(is_final=False)
            self._filters = are_whole
        return bool(self._filters)


def _gap(type_name: str, span: Span) -> Gap:
    place = 0, span.lowest_id, 0
    return Gap(type_name, MISSED, True, *place, span.timestamp, span.lowest_id, span.highest_id, "replicated")
