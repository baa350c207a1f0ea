"""Check the arguments of queries across streams."""

from collections.abc import Collection
from datetime import datetime

from calliope.events.codec import UnknownEvent, event_classes, stored_names
from calliope.flow import Source
from calliope.limits import STREAM_ID_BYTES_MAX, TYPE_NAME_BYTES_MAX, TYPES_MAX, checked_text
from calliope.runtime.instants import microseconds_of
from calliope.stores.protocol import StreamSummary
from calliope.stores.record import Selection
from calliope.stores.store import Store
from calliope.streams.persisting import checked_tags
from calliope.streams.reading import StreamsInlet


def selection_of(
    tags: str | Collection[str],
    types: str | type | Collection[str | type],
    prefix: str,
    since: datetime | None = None,
    before: datetime | None = None,
    *,
    skip_removed: bool = False,
    may_select_unknown: bool = True,
) -> Selection:
    """Return the selection for the arguments of `Journal.records`.

    Without `may_select_unknown`, `UnknownEvent` is refused as a type.

    Raises:
        TypeError, ValueError: an argument is invalid.
    """
    if prefix:
        checked_text("prefix", prefix, STREAM_ID_BYTES_MAX)
    names: set[str] = set()
    has_unknown = False
    for type_ in each_type(types):
        if isinstance(type_, str):
            names.add(checked_text("type", type_, TYPE_NAME_BYTES_MAX))
        elif may_select_unknown:
            classes = list(event_classes(type_))
            has_unknown |= UnknownEvent in classes
            names.update(*[stored_names(each) for each in classes if each is not UnknownEvent])
        else:
            names |= stored_names(type_)
    if len(names) > TYPES_MAX:
        raise ValueError(f"types may contain at most {TYPES_MAX} names, not {len(names)}")
    return Selection(
        prefix=prefix,
        types=frozenset(() if has_unknown else names),
        or_replicated=frozenset(names) if has_unknown else None,
        tags=frozenset(checked_tags(tags)),
        skip_removed=skip_removed,
        since=None if since is None else microseconds_of("since", since),
        before=None if before is None else microseconds_of("before", before),
    )


def each_type(types: str | type | Collection[str | type]) -> Collection[str | type]:
    """Return the argument `types` as a collection."""
    return (types,) if isinstance(types, (str, type)) or not isinstance(types, Collection) else types


def streams_source(store: Store, prefix: str, after: str) -> Source[StreamSummary]:
    """Return the source for the arguments of `Journal.streams`.

    Raises:
        TypeError, ValueError: an argument is invalid.
    """
    for name, text in (("prefix", prefix), ("after", after)):
        if text:
            checked_text(name, text, STREAM_ID_BYTES_MAX)
    return Source.from_inlet(lambda: StreamsInlet(store, prefix, after))
