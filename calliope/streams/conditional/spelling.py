"""`Spelling`: reports queries whose tags differ from those that classes declare, or that their own write stores."""

import logging
import re
from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from functools import lru_cache
from weakref import WeakKeyDictionary

from calliope.event import decorated_classes, tagged_classes
from calliope.events.codec import Family, event_classes
from calliope.events.recorded_event import RecordedEvent
from calliope.events.tagging import templates_of
from calliope.streams.conditional.query import Query

_Shape = tuple[str | None, frozenset[str]]  # a type that a query names, and its kinds of tags

SHAPES_MAX = 1_024
"""The number of remembered shapes. Tags that begin with an id, such as `{user}:login`, have any number of them."""

_NEVER_READ = (
    "a decision stored a %s with the tags %s. Its queries %s ask for that type under other tags, and have never found"
    " one, so it may overlook all of them. Spell the tags as the event does. If they differ on purpose, add a"
    " query that selects the new event by the same kind of tag, or give them types without that one."
    " This is logged once"
)
_UNDECLARED = (
    "%s asks for the tag %r. No class declares that kind of tag, and reads have never found it, but it resembles %r."
    " So the query may overlook all events. Spell the tag as the class does. If it differs on purpose, declare it with"
    " @event(tags=…), or give it a more distinct name. This is logged once"
)
_PREFIX = re.compile(r"[^:]*:|[^\W\d_]*[\W_]?")
_NUMBER = re.compile(r"\d+")
_logger = logging.getLogger(__name__)
_reported = WeakKeyDictionary[object, set[str]]()
_misspelt = WeakKeyDictionary[object, set[str]]()  # the prefixes that reads have reported


class Spelling:
    """Compares the tags of some callers' queries with those of their events."""

    def __init__(self) -> None:
        self._found = set[_Shape]()  # of the queries that have found an event
        self._settled = set[str]()  # the prefixes that resemble a declared one, and need no further report
        self._meant = lru_cache(1_024)(_template_meant)  # for each journal, because the classes may change

    def note_read(self, queries: Sequence[Query], records: Sequence[RecordedEvent[object]]) -> None:
        """Note which queries have found events."""
        if len(self._found) > SHAPES_MAX:  # as after a restart: the next reads find them again
            self._found.clear()
        for query in queries if records else ():
            tags = query.selection.tags
            names = {record.type for record in records if len(queries) == 1 or tags <= record.tags}
            self._found.update([_shape_of(query, name) for name in names])

    def check_read(self, queries: Sequence[Query], records: Sequence[RecordedEvent[object]], tail: object) -> None:
        """Log a kind of tag that only resembles a declared one, once, unless an event was given it by hand."""
        for query in queries:
            selection = query.selection
            for tag in selection.tags:
                prefix = _prefix_of(tag)
                if prefix[-1:].isalpha() and not tag[len(prefix) :].isdigit():  # a plain word, or the start of an id
                    continue
                if prefix not in self._settled and (template := self._meant(prefix, selection.types, *query.classes)):
                    self._settled.add(prefix)
                    if not any(tag in record.tags for record in records):
                        _misspelt.setdefault(tail, set()).add(prefix)
                        _logger.warning(_UNDECLARED, query, tag, template)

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
            proven, told = {_shape_of(query, name) for query in matching}, _misspelt.get(tail, ())
            unproven = {_shape_of(query, name) for query in asking} - proven - self._found
            blind = [query for query in asking if _shape_of(query, name) in unproven]
            if blind := [query for query in blind if not any(_prefix_of(tag) in told for tag in query.selection.tags)]:
                reported.add(name)
                _logger.warning(_NEVER_READ, name, sorted(tags), blind)


def _prefix_of(tag: str) -> str:
    """Return the kind of a tag with its separator: `course:` for `course:art`, and `seat-` for `seat-7`.

    Every number in it becomes 0, because a number is an id or counts, as in `address2:`, and is no part of a spelling.
    """
    return _NUMBER.sub("0", match[0]) if (match := _PREFIX.match(tag)) else ""


def _template_meant(prefix: str, names: frozenset[str], *classes: type) -> str | None:
    """Return a template of a query's types that resembles a prefix; None if any class declares the prefix itself."""
    own = _templates(names, classes) if names else _all_templates(len(tagged_classes))
    if any(prefix.startswith(each) for each in own if each or names):  # `{tag}` can give its class any tag
        return None
    words = {each.lower().rstrip(":-_./= "): template for each, template in own.items() if each}
    alike = get_close_matches(prefix.lower().rstrip(":-_./= "), words, cutoff=0.8)
    return words[alike[0]] if alike and prefix not in _all_templates(len(tagged_classes)) else None


@lru_cache(1)
def _all_templates(_count: int) -> dict[str, str]:
    return _by_prefix(filter(None, [each() for each in tagged_classes]))


def _templates(names: Iterable[str], types: Iterable[type]) -> dict[str, str]:
    """Return the templates that some types declare, by their prefixes."""
    classes = Family([one for each in types for one in event_classes(each)]).classes
    return _by_prefix([*classes, *[each for name in names for each in decorated_classes(name)]])


def _by_prefix(classes: Iterable[type]) -> dict[str, str]:
    return {_prefix_of(tag.partition("{")[0]): tag for each in classes for tag, _ in templates_of(each)}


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
