"""`UnknownTypes`: finds events that have the tags of a query, and a type that this program does not know.

A query by type cannot meet them, but they may be of a renamed class, or of a subclass that only a newer program has.
So the journal's type names are listed, and a query also looks for the unknown ones, if there are any.

A type can be new while a write waits for the journal's lock. The store then refuses the write: see `Listed`.
"""

import logging
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import anyio

from calliope.errors import EventsRemovedError, UnknownEventTypeError
from calliope.events.codec import stored_names
from calliope.events.known_types import AllClasses, KnownTypes
from calliope.limits import POSITION_MAX, RESERVED_TYPES
from calliope.stores.conditions import Listed
from calliope.stores.protocol import EventStore
from calliope.stores.read_only import ReadOnlyStore
from calliope.stores.record import Selection, StoredRecord, StoredType
from calliope.streams.backwards import page_backwards
from calliope.streams.conditional.query import Query
from calliope.streams.conditional.untagged import PAGE_RECORDS
from calliope.streams.conditional.whole_journal import WholeJournal

QUERIES_REMEMBERED_MAX = 1_024
"""For how many combinations of types the suspects are remembered."""

_EVERYTHING = Selection(skip_removed=True)
_logger = logging.getLogger(__name__)


class _Met(NamedTuple):
    """An unknown type that a query has met and passed.

    Attributes:
        bases: the stored names of its base classes.
        has_class: whether the program has a class for it, which the journal was not used with.
    """

    bases: frozenset[str]
    has_class: bool


class UnknownTypes:
    """Knows the types of one open journal that have no class.

    Args:
        reader: reads the journal and its archive.
        known: the classes of the program.

    Attributes:
        listed: the type names of the journal; its position is -1 before the first listing.
        bases: the stored names of the base classes of those that are subclasses, as far as `find_bases` has looked.
    """

    def __init__(self, reader: WholeJournal, known: KnownTypes) -> None:
        self.listed = Listed(frozenset(), -1)
        self.bases: dict[str, tuple[str, ...]] = {}
        self._reader = reader
        self._unexamined = set[str]()
        self._removed_reported = set[str]()
        self._known = known
        self._setbacks = 0
        self._listing = anyio.Lock()
        self._unknown: dict[str, _Met | None] = {}
        self._suspects: dict[object, frozenset[str] | None] = {}

    def suspects(self, query: Query, types: frozenset[str]) -> frozenset[str] | None:
        """Return the listed types that a query with these types must also look for; None if there can never be any."""
        key = types, query.ignore_unknown, *query.classes
        if key not in self._suspects:
            if len(self._suspects) >= QUERIES_REMEMBERED_MAX:
                self._suspects.clear()
            self._suspects[key] = self._suspects_of(query, types)
        return self._suspects[key]

    def is_listed_through(self, position: int) -> bool:
        """Return whether `list_through` would have nothing to do."""
        return position <= self.listed.through and self._setbacks == len(self._reader.tail.setbacks)

    async def list_through(self, position: int) -> None:
        """Let `listed` include the types of all events up to a position."""
        tail = self._reader.tail
        if self._setbacks != len(tail.setbacks):  # other events get the listed positions
            self._setbacks, self.listed = len(tail.setbacks), Listed(self.listed.types, -1)
        if position <= self.listed.through:
            return
        if tail.covers(self.listed.through) and position <= tail.position:
            self._add(tail.type_names_after(self.listed.through), tail.position)
            return
        async with self._listing:
            if position > self.listed.through:
                setbacks, names = self._setbacks, await _type_names(self._reader, max(self.listed.through, 0))
                self._add(names, position if setbacks == self._setbacks else -1)

    def has_bases_through(self, position: int) -> bool:
        """Return whether `find_bases` would have nothing to do."""
        return not self._unexamined and self.is_listed_through(position)

    async def find_bases(self, position: int) -> None:
        """Let `bases` include the unknown types up to a position. Their events may lack the tags of a query."""
        await self.list_through(position)
        self._add(self._reader.removed_types, -1)
        if self._unexamined:
            async with self._listing:
                for name in sorted(self._unexamined):
                    removed = self._reader.removed(Selection(types=frozenset([name])), 0)
                    bases = await _bases_of_newest(self._reader.wrapped, name)
                    if bases := bases or tuple([base for gap in removed for base in gap.bases]):
                        self.bases[name] = bases
                    self._unexamined.remove(name)

    def check_subclass(self, query: Query, record: StoredRecord) -> None:
        """Raise `UnknownEventTypeError` if a record is of a subclass of a class of the query."""
        _check_bases(query, self.bases.get(record.type.name, ()), record.stream_id, record.position, record.type)

    async def check(self, query: Query, after: int, through: int) -> None:
        """Report the unknown types that have the tags of a query between two positions, each once.

        Raises:
            UnknownEventTypeError: one is a subclass of a class of the query, or the query does not ignore it.
        """
        selection = query.selection
        if after >= through or self.suspects(query, selection.types) is None:
            return
        await self.list_through(through)
        self._add(self._reader.removed_types, -1)  # a copy of a journal does not list the types in its archive
        if self._reader.removed_types and not selection.skip_removed:
            self._check_removed(query, after)
        classes: AllClasses | None = None
        while after < through and (suspects := self.suspects(query, selection.types)):
            skips = selection.skip_removed or query.ignore_unknown is None
            wanted = replace(selection, types=suspects, skip_removed=skips)
            page = await self._reader.read_all(wanted, after=after, limit=1)
            after = page.through
            if page.records and page.records[0].position <= through:
                classes = classes or AllClasses()
                await self._judge(query, page.records[0], classes)
            elif page.complete:
                return

    def _check_removed(self, query: Query, after: int) -> None:
        """Report the unknown types whose removed events may have had the tags of a query, and cannot be read."""
        selection = query.selection
        suspects = self.suspects(query, selection.types)
        for gap in self._reader.missed(replace(selection, types=suspects), after) if suspects else ():
            if _names_of(query).intersection(gap.bases):
                raise EventsRemovedError(gap.stream_id, gap.sequence_number, gap.position)
            if query.ignore_unknown is None and gap.type not in self._removed_reported:
                self._removed_reported.add(gap.type)
                # Without a payload, nothing shows whether a class of the same name is a class of these events.
                if self._unknown[gap.type] is None and not self._known.knows(gap.type):
                    _logger.warning(
                        "%s may overlook removed events of the unknown type %r. %s", query, gap.type, _REMEDY
                    )

    def _add(self, names: set[str] | frozenset[str], through: int) -> None:
        types = self.listed.types
        if new := names - types:
            types |= new
            unknown = [name for name in new if not name.startswith(RESERVED_TYPES) and not self._known.knows(name)]
            self._unknown |= dict.fromkeys(unknown)
            self._unexamined.update(unknown)
            self._suspects.clear()
        self.listed = Listed(types, max(through, self.listed.through))

    def _suspects_of(self, query: Query, types: frozenset[str]) -> frozenset[str] | None:
        is_strict = query.ignore_unknown is not None
        # A query without types reads every type. A program without classes, such as a gateway, knows no type at all.
        if not types or not (query.classes or is_strict or any(map(self._known.knows, types))):
            return None
        bases = _names_of(query)
        return frozenset(
            name
            for name, met in self._unknown.items()
            if met is None or met.bases & bases or (is_strict and not met.has_class)
        ).difference(types, query.ignore_unknown or ())

    async def _judge(self, query: Query, record: StoredRecord, classes: AllClasses) -> None:
        name = record.type.name
        if self._known.knows(name):  # its class was imported or used since
            self._unknown.pop(name, None)
            self._suspects.clear()
            return
        # Imported and replicated events, and those of earlier releases, lack their bases. The newest may have them.
        bases = record.bases or await _bases_of_newest(self._reader, name)
        met, found = _Met(frozenset(bases), classes.can_read(record)), (record.stream_id, record.position, *record.type)
        _check_bases(query, bases, record.stream_id, record.position, record.type)
        if not met.has_class and query.ignore_unknown is not None:
            raise UnknownEventTypeError(
                *found, f"is unknown, so {query} would overlook it; nothing was written. {_REMEDY}"
            )
        if not met.has_class and name in self._unknown and self._unknown[name] is None:
            _logger.warning(
                "%s overlooks events of the unknown type %r, such as the one at position %d of stream %r. %s",
                *(query, name, record.position, record.stream_id, _REMEDY),
            )
        self._unknown[name] = met
        self._suspects.clear()


async def _bases_of_newest(store: EventStore, name: str) -> tuple[str, ...]:
    until, selection = POSITION_MAX, Selection(types=frozenset([name]), skip_removed=True)
    while until:
        page = await page_backwards(store, selection, until=until, limit=1)
        if records := selection.among(page.records):
            return records[0].bases
        until = page.searched
    return ()


def _check_bases(query: Query, bases: Sequence[str], stream_id: str, position: int, stored: StoredType) -> None:
    if shared := _names_of(query).intersection(bases):
        reason = f"is a subclass of {min(shared)!r} that this program lacks, so {query} would overlook it"
        raise UnknownEventTypeError(
            stream_id, position, *stored, f"{reason}; nothing was written; deploy or import its class"
        )


_REMEDY = (
    "If its class was renamed, keep the old name with @event(aliases=…). If it is new, deploy or import its class."
    " If it does not concern the decision, name it in Query(ignore_unknown=[…])"
)


def _names_of(query: Query) -> set[str]:
    return set[str]().union(*map(stored_names, query.classes))


async def _type_names(store: EventStore, after: int) -> set[str]:
    """Return at least the type names of the events after a position. A store without `type_names` is read."""
    while isinstance(store, ReadOnlyStore):
        store = store.wrapped
    if hasattr(store, "type_names"):
        return set(await store.type_names())
    names = set[str]()
    while True:
        page = await store.read_all(_EVERYTHING, after=after, limit=PAGE_RECORDS)
        names.update([record.type.name for record in page.records])
        if page.complete:
            return names
        after = page.through
