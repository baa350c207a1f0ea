"""Finds the class of an event for a reader across streams that does not name its classes."""

from collections.abc import Mapping, Sequence
from typing import Any

from calliope.errors import UnknownEventTypeError
from calliope.event import decorated_classes, place_of
from calliope.events import document_part as document_part  # registers its class, which only an extra uses
from calliope.events.bases import bases_of
from calliope.events.codec import EventCodec, marked_classes, renaming_hint
from calliope.limits import RESERVED_TYPES
from calliope.personal.keyring import Keyring
from calliope.personal.payloads import has_marks
from calliope.runtime.recent import Recent
from calliope.stores.record import StoredRecord, StoredType


class KnownTypes:
    """Decodes events of all classes that a journal was used with, and of all classes with `@event`.

    Args:
        codecs: the codecs of the journal's streams; more may be added later.
        keyring: decrypts personal data.
        searched: the classes that one reader searches for. They decode the types that `codecs` lack.

    Attributes:
        keyring: as given.
    """

    def __init__(
        self, codecs: Mapping[Any, EventCodec[Any]], keyring: Keyring | None = None, searched: Sequence[Any] = ()
    ) -> None:
        self._codecs, self._searched = codecs, searched
        self.keyring = keyring
        self._by_type: dict[StoredType, EventCodec[Any]] = {}
        self._codecs_seen = 0
        self._marked: Recent[tuple[str, int], list[type]] = Recent(1_024)

    def decode(self, record: StoredRecord) -> Any:
        """Return the event of a record.

        Raises:
            UnknownEventTypeError: no class, or more than one, is known for its type.
            UnreadableEventError: see `EventCodec.decode`.
        """
        if len(self._codecs) != self._codecs_seen:  # more classes may have the same name now
            self._by_type.clear()
            self._codecs_seen = len(self._codecs)
        codec = self._by_type.get(record.type)
        if codec is None:
            codec = self._by_type[record.type] = self._codec_for(record)
        return codec.decode(record)

    def decode_array(self, stored_type: StoredType, array: bytes) -> list[Any]:
        """Return the events of one type, quickly; see `EventCodec.decode_array`."""
        return self._by_type[stored_type].decode_array(stored_type, array)

    def classes_of(self, name: str) -> list[type]:
        """Return the classes that may decode a stored type.

        Raises:
            ValueError: two classes of one codec are stored under one name.
        """
        used = [codec.class_of(name) for codec in list(self._codecs.values())]  # another thread may add one
        used = used if any(used) else [EventCodec(each).class_of(name) for each in self._searched]
        found = [event_class for event_class in used if event_class is not None] or decorated_classes(name)
        return list({place_of(event_class): event_class for event_class in found}.values())

    def marked(self, name: str) -> list[type]:
        """Return the classes with personal fields that the program has for a stored type."""
        if name.startswith(RESERVED_TYPES):
            return []
        if (key := (name, len(self._codecs))) not in self._marked:  # a search for an unknown type takes long
            self._marked[key] = list(filter(has_marks, self._any_classes_of(name)))
        return list(dict.fromkeys([*self._marked[key], *marked_classes(name)]))

    def knows(self, name: str) -> bool:
        """Return whether a stored type has a class."""
        return bool(self._any_classes_of(name))

    def bases_of(self, name: str) -> set[str]:
        """Return the stored names of the base classes that this program gives a stored type."""
        return {base for each in self._any_classes_of(name) for base in bases_of(each)}

    def _any_classes_of(self, name: str) -> list[type]:
        try:
            return self.classes_of(name)
        except ValueError:  # a reader of these classes gets that error
            return list(decorated_classes(name))

    def _codec_for(self, record: StoredRecord) -> EventCodec[Any]:
        try:
            return EventCodec(self._class_of(record.type.name), keyring=self.keyring)
        except (TypeError, ValueError) as error:
            reason = f"{error}; pass event_type=… (UntypedEvent reads plain data)"
            if not self.classes_of(record.type.name):
                reason += f"; {renaming_hint(record.type.name)}"
            raise UnknownEventTypeError(record.stream_id, record.position, *record.type, reason) from error

    def _class_of(self, name: str) -> type:
        classes = self.classes_of(name)
        if len(classes) == 1:
            return classes[0]
        places = ", ".join(sorted(f"{found.__module__}.{found.__qualname__}" for found in classes))
        raise ValueError(f"could be any of {places}" if classes else "is of an unknown type")
