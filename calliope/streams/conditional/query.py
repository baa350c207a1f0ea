"""`Query`, `Condition` and `Seen`: what a decision reads, and what must not have changed when it writes."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from types import NoneType
from typing import Any

from calliope.errors import shortened
from calliope.event import definition_of, type_attribute
from calliope.events.bookmark import Bookmark
from calliope.events.codec import Family, event_classes, stored_names
from calliope.events.position import Position
from calliope.events.recorded_event import RecordedEvent
from calliope.events.tagging import declared_tags
from calliope.limits import QUERIES_MAX, TYPE_NAME_BYTES_MAX, checked_number, checked_text
from calliope.stores.record import Selection
from calliope.streams.persisting import checked_tags
from calliope.streams.selecting import each_type, selection_of


class Query:
    """Selects the events, in all streams, that have all of some tags and one of some types.

    Several queries together select the events that match any of them. `Query()` selects all events.

    Args:
        tags: one tag or several; none: any tags.
        types: stored names or classes; none: any type. A class includes its subclasses and its former names.
        skip_removed: ignore deleted events, and archived ones if the journal was opened without its archive, instead of
            raising `EventsRemovedError`.
        ignore_unknown: the stored names of types that have no class in this program, and do not concern the query. An
            event with the tags and any other type without a class raises `UnknownEventTypeError`. An unknown subclass
            of one of `types` always raises.

    Raises:
        TypeError, ValueError: an argument is invalid.
    """

    __slots__ = ("_family", "_selection", "classes", "ignore_unknown")

    def __init__(
        self,
        *,
        tags: str | Collection[str] = (),
        types: str | type | Collection[str | type] = (),
        skip_removed: bool = False,
        ignore_unknown: str | Collection[str] | None = None,
    ) -> None:
        # None would select every event, and a mapping would select by its keys alone.
        if type(tags) is not str and isinstance(tags, (NoneType, Mapping)):
            raise TypeError(f'tags must be a str such as "course:art", or a list of them, not {shortened(tags)}')
        given = tuple(each_type(types))
        self.classes = [each for each in given if not isinstance(each, str)]
        plain = tuple(map(_plain_names, given))
        names, self._family = _remembered_types(given, plain) if all(plain) else _types_of(given)
        self._selection = Selection(types=names, tags=frozenset(checked_tags(tags)), skip_removed=skip_removed)
        self.ignore_unknown = None if ignore_unknown is None else _checked_names(ignore_unknown)

    @property
    def selection(self) -> Selection:
        """What a store reads. It includes the subclasses that were defined after the query."""
        if self._family.has_grown():
            family, names = _family_of(self.classes), self._selection.types.union(*map(stored_names, self.classes))
            self._selection, self._family = replace(self._selection, types=names), family
        return self._selection

    def matches(self, event: Any) -> bool:
        """Return whether the query selects an event that is stored with the tags that its class declares."""
        types, tags = self.selection.types, self.selection.tags
        return (not types or definition_of(type(event)).name in types) and tags <= declared_tags(event)

    def __repr__(self) -> str:
        return f"Query(tags={sorted(self.selection.tags)}, types={sorted(self.selection.types)})"


class Condition:
    """Rules out a write if the journal has an event that matches one of some queries. Pass it as `unless`.

    Args:
        queries: one or more queries.
        after: only events after this position count. Without it, any matching event rules out the write. A write
            raises `ValueError` if the journal ends before this position. Pass `Seen.position` or `Seen.bookmark`: any
            other number cannot show a restore, so the journal logs one warning.

    Raises:
        TypeError, ValueError: an argument is invalid.
    """

    __slots__ = ("after", "queries")

    def __init__(self, *queries: Query, after: int | str | None = None) -> None:
        self.queries = checked_queries(queries)
        self.after = checked_after(0 if after is None else after)

    @property
    def setbacks(self) -> int | None:
        """How often the server had lost events when `after` was read; None if it is not from a read."""
        return self.after.setbacks if isinstance(self.after, Position) and self.after.read_by else None

    def __repr__(self) -> str:
        return f"Condition({', '.join(map(repr, self.queries))}, after={self.after})"


@dataclass(frozen=True)
class Seen[E]:
    """The result of `Journal.read`.

    Attributes:
        records: the matching events, each once, in the order of their positions.
        position: the records are all that match, up to this position. As `after`, it notices a restore, also after
            `pickle`. JSON or a database keeps only its number, so store `bookmark` there.
        complete: whether that was the end of the journal; only a `limit` ends a read earlier.
        changed: the condition that a matching event has come after that position. Pass it as `unless`.
    """

    records: Sequence[RecordedEvent[E]]
    position: int
    complete: bool
    changed: Condition

    @property
    def bookmark(self) -> str:
        """A text for `after` of a later condition or read with the same queries. It notices a restore.

        It names the last of the records, or else the place after which the read began; or a later removal of events.
        """
        if not isinstance(position := self.position, Position):
            return str(position)
        return f"{position:d}.{position.bookmark}" if position < position.bookmark.number else str(position.bookmark)

    @property
    def events(self) -> list[E]:
        """The events of the records."""
        return [record.data for record in self.records]


def checked_after(after: int | str) -> int:
    """Return the position for an argument `after`; raise `TypeError` or `ValueError` if it is invalid."""
    if isinstance(after, Position):
        return after
    if not isinstance(after, str):
        return checked_number("after", after)
    if (bookmark := Bookmark.parse(after)) is None:
        raise ValueError(f"after must be a position or the bookmark of a read, not {shortened(after)}")
    return Position(bookmark.number, bookmark.removal or bookmark)


def checked_queries(queries: Query | Sequence[Query]) -> tuple[Query, ...]:
    """Return one query or several as a tuple.

    Raises:
        TypeError, ValueError: they are no queries, or there are none or too many.
    """
    several = tuple(queries) if isinstance(queries, (list, tuple)) else (queries,)
    for query in several:
        if not isinstance(query, Query):
            raise TypeError(f"expected a Query, not {shortened(query)}")
    if not 1 <= len(several) <= QUERIES_MAX:
        raise ValueError(f"give 1 to {QUERIES_MAX} queries, not {len(several)}; Query() selects all events")
    return several


def _types_of(types: Sequence[str | type]) -> tuple[frozenset[str], Family]:
    return selection_of((), types, "", may_select_unknown=False).types, _family_of(types)


@lru_cache(256)  # each decision builds its queries anew
def _remembered_types(types: tuple[str | type, ...], _names: object) -> tuple[frozenset[str], Family]:
    return _types_of(types)


def _plain_names(given: object) -> object:
    """Return the stored names of a type that is a name, or a class with `@event` and no subclasses; else None."""
    if isinstance(given, type) and type_attribute in vars(given) and not type.__subclasses__(given):
        return getattr(given, type_attribute).names
    return given if isinstance(given, str) else None


def _family_of(types: Sequence[str | type]) -> Family:
    return Family([one for each in types if not isinstance(each, str) for one in event_classes(each)])


def _checked_names(names: str | Collection[str]) -> frozenset[str]:
    if not isinstance(names, Collection):
        raise TypeError(
            f"ignore_unknown must be a list of stored type names, which may be empty, not {shortened(names)}"
        )
    several = (names,) if isinstance(names, str) else names
    return frozenset([checked_text("a name in ignore_unknown", name, TYPE_NAME_BYTES_MAX) for name in several])
