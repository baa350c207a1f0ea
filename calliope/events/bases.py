"""Store with the events of a subclass the names of its base classes, for programs that lack the subclass."""

from collections.abc import Mapping, Sequence

from calliope.event import definition_of
from calliope.limits import RESERVED_TYPES
from calliope.stores.record import Attributes, NewEvent, SubclassAttributes

_WITHOUT_EVENTS = {"builtins", "abc", "typing", "typing_extensions", "msgspec", "pydantic"}


def bases_of(event_class: type) -> tuple[str, ...]:
    """Return the current and former stored names of the base classes that a query could name."""
    if definition_of(event_class).name.startswith(RESERVED_TYPES):
        return ()
    bases = [base for base in event_class.__mro__[1:] if base.__module__.partition(".")[0] not in _WITHOUT_EVENTS]
    return tuple(dict.fromkeys([name for base in bases for name in definition_of(base).names]))


def with_bases(events: Sequence[NewEvent], bases: Mapping[str, tuple[str, ...]]) -> Sequence[NewEvent]:
    """Return the events of a request with the bases of their types. Those that shared their attributes still do."""
    own = {event.type.name: bases[event.type.name] for event in events if event.type.name in bases}
    if not own:
        return events
    marked: list[NewEvent] = []
    previous: Attributes | None = None
    for event in events:
        if event.attributes is not previous:
            previous = event.attributes
            attributes = SubclassAttributes(previous.event_id, previous.tags, previous.metadata, own)
        marked.append(NewEvent(event.type, event.payload, attributes))
    return marked
