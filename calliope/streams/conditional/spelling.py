"""`Spelling`: reports a condition whose queries ask for the type of its new events, but cannot find them."""

import logging
import re
from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from functools import lru_cache
from weakref import WeakKeyDictionary

from calliope.events.recorded_event import RecordedEvent
from calliope.streams.conditional.query import Query

_Shape = tuple[str | None, frozenset[str]]  # a type that a query names, and its kinds of tags

_NEVER_READ = (
    "a decision stored a %s with the tags %s. Its queries %s ask for that type under other tags, and have never found"
    " one, so it may overlook all of them. Spell the tags as the event does. If they differ on purpose, add a"
    " query that selects the new event by the same kind of tag, or give them types without that one."
    " This is logged once"
)
_logger = logging.getLogger(__name__)
_reported = WeakKeyDictionary[object, set[str]]()


class Spelling:
    """Compares the tags of some callers' queries with those of their events."""

    def __init__(self) -> None:
        self._found = set[_Shape]()  # of the queries that have found an event

    def note_read(self, queries: Sequence[Query], records: Sequence[RecordedEvent[object]]) -> None:
        """Note which queries have found events."""
        for query in queries if records else ():
            tags = query.selection.tags
            names = {record.type for record in records if len(queries) == 1 or tags <= record.tags}
            self._found.update([_shape_of(query, name) for name in names])

    def check_written(self, queries: Sequence[Query], records: Sequence[RecordedEvent[object]], tail: object) -> None:
        """Log a type whose new events a query cannot find, once for the open journal that has this tail."""
        reported = _reported.setdefault(tail, set())
        for name in {record.type for record in records} - reported:
            tags = {tag for record in records if record.type == name for tag in record.tags}
            if not (missing := [query for query in queries if not query.selection.tags <= tags]):
                continue
            asking = [query for query in queries if name in query.selection.types or not query.selection.types]
            if matching := [query for query in asking if query not in missing or _finds_any_type(query, records)]:
                asking = [query for query in asking if _is_meant_for(query, tags) and not _has_other_role(query, tags)]
            proven = self._found | {_shape_of(query, name) for query in matching}
            if blind := [query for query in asking if _shape_of(query, name) not in proven]:
                reported.add(name)
                _logger.warning(_NEVER_READ, name, sorted(tags), blind)


def _shape_of(query: Query, name: str) -> _Shape:
    return name if query.selection.types else None, _kinds_of(query.selection.tags)


def _kinds_of(tags: Iterable[str]) -> frozenset[str]:
    return frozenset([tag.rpartition(":")[0].partition(":")[0] for tag in tags])


def _finds_any_type(query: Query, records: Sequence[RecordedEvent[object]]) -> bool:
    return not query.selection.types and any(query.selection.tags <= record.tags for record in records)


def _is_meant_for(query: Query, tags: set[str]) -> bool:
    """Return whether a query names the type of an event, or asks for kinds of tags that resemble the event's."""
    return bool(query.selection.types) or _are_alike(_words_of(query.selection.tags), _words_of(tags))


def _words_of(tags: Iterable[str]) -> frozenset[str]:
    return frozenset([re.split(":" if ":" in tag else r"[\W\d_]", tag)[0].lower() for tag in tags])


@lru_cache(1_024)
def _are_alike(wanted: frozenset[str], stored: frozenset[str]) -> bool:
    return all(word and get_close_matches(word, stored, cutoff=0.8) for word in wanted)


def _has_other_role(query: Query, tags: set[str]) -> bool:
    """Return whether some tags spell each kind and value as a query does: `from:ada` and `to:ben` for `to:ada`."""
    wanted, values = query.selection.tags, {tag.partition(":")[2] for tag in tags}
    return _kinds_of(wanted) <= _kinds_of(tags) and all(tag.partition(":")[2] in values for tag in wanted)
