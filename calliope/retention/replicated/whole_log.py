"""`WholeLog`: reads a replica's log as if no entry had been archived, or raises an error that says what is missing.

So peers cannot tell whether a replica archives, and the protocol needs no agreement about it. A saved state could not
replace the events: a replica that wrote before it joined brings events that belong before any such state.

An entry is first stored in the archive, then deleted and recorded in a fact. A reader looks in the opposite
order, so it misses no entry that moves meanwhile.
"""

from calliope.errors import ArchiveError
from calliope.retention.replicated.segments import Placed, Segment, Segments
from calliope.stores.protocol import EventStore
from calliope.stores.replica.archiving import ArchivedLog, archived_log
from calliope.stores.replica.log_pages import gathered_page
from calliope.stores.replica_store import LogPage, ReplicaStore
from crdts import VersionVector


class WholeLog:
    """The log of the node that holds a journal. Only that node moves entries, and only if it has an archive.

    Args:
        store: the journal.
        archived: the entries that have left its log.
        archive: the store of its archive, or None.
        archive_id: identifies that archive.

    Attributes:
        archived: as last seen.
        archive_id: as given.
    """

    def __init__(
        self, store: ReplicaStore, archived: ArchivedLog, archive: EventStore | None = None, archive_id: str = ""
    ) -> None:
        self.archived = archived
        self.archive_id = archive_id
        self._store = store
        self._archive = archive

    @property
    def has_archive(self) -> bool:
        """Whether entries can move to an archive."""
        return self._archive is not None

    def segments(self) -> Segments:
        """Return the segments; raise `ArchiveError` if the journal was not opened with the archive that has them."""
        if self._archive is None or self.archived.archive_id not in ("", self.archive_id):
            raise ArchiveError(
                f"old replicated events are in archive {self.archived.archive_id}: open their node with that archive"
            )
        return Segments(self._archive)

    async def check(self) -> None:
        """Raise `ArchiveError` unless the newest archived entries can be read."""
        if self.archived.through:
            await self.segments().required(self.archived.through - 1)

    async def read_log(self, *, have: VersionVector, after: int, bytes_max: int) -> LogPage:
        """Return a page as `ReplicaStore.read_log` does, or raise `ArchiveError`. Only old entries need the archive."""
        page = await self._store.read_log(have=have, after=after, bytes_max=bytes_max)
        if self._archive is not None:
            self.archived = archived_log(await self._store.remembered())
        archived = self.archived
        if after >= archived.through or have.descends(VersionVector.wrap(archived.numbers)):
            return page
        segment = await self._first_lacking(have, after, archived.through)
        through = min(page.through, segment.through, archived.through)
        # Operations stay in the journal. Peers need both kinds in the original order, because that order is causal.
        found = dict(segment.entries) | dict(placed_in(page))
        entries = [(position, found[position]) for position in sorted(found) if after < position <= through]
        end = LogPage([], through, page.head, page.floor)
        return gathered_page(entries, have, start=after, end=end, bytes_max=bytes_max)

    async def _first_lacking(self, have: VersionVector, after: int, through: int) -> Segment:
        """Return the first segment between two log positions that `have` does not cover. It must not cover the last."""
        segments, probed = self.segments(), after
        while True:
            segment = await segments.required(probed)
            if segment.through < through and have.descends(VersionVector.wrap(segment.numbers)):
                after = segment.through
            elif segment.after <= after:
                return segment
            else:
                through = segment.after + 1
            probed = (after + through - 1) // 2


def placed_in(page: LogPage) -> list[Placed]:
    """Return the entries of a page with their log positions."""
    return list(zip(page.positions, page.entries, strict=True))
