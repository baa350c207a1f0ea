"""Finds the class of an event for a reader across streams that does not name its classes."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from msgspec import Struct, structs

from calliope.errors import UnknownEventTypeError, UnreadableEventError
from calliope.event import decorated_classes, definition_of, place_of
from calliope.events import document_part as document_part  # registers its class, which only an extra uses
from calliope.events.codec import EventCodec
from calliope.personal.keyring import Keyring
from calliope.personal.payloads import as_forgotten
from calliope.stores.record import StoredRecord, StoredType


class KnownTypes:
    """Decodes events of all classes that a journal was used with, and of all classes with `@event`.

    Args:
        codecs: the codecs of the journal's streams; more may be added later.
        keyring: decrypts personal data.

    Attributes:
        keyring: as given.
    """

    def __init__(self, codecs: Mapping[Any, EventCodec[Any]], keyring: Keyring | None = None) -> None:
        self._codecs = codecs
        self.keyring = keyring
        self._by_type: dict[StoredType, EventCodec[Any]] = {}
        self._codecs_seen = 0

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
        found = [event_class for event_class in used if event_class is not None] or decorated_classes(name)
        return list({place_of(event_class): event_class for event_class in found}.values())

    def knows(self, name: str) -> bool:
        """Return whether a stored type has a class."""
        try:
            return bool(self.classes_of(name))
        except ValueError:  # a reader of these classes gets that error
            return bool(decorated_classes(name))

    def _codec_for(self, record: StoredRecord) -> EventCodec[Any]:
        try:
            return EventCodec(self._class_of(record.type.name), keyring=self.keyring)
        except (TypeError, ValueError) as error:
            reason = f"{error}; pass event_type=… (UntypedEvent reads plain data)"
            raise UnknownEventTypeError(record.stream_id, record.position, *record.type, reason) from error

    def _class_of(self, name: str) -> type:
        classes = self.classes_of(name)
        if len(classes) == 1:
            return classes[0]
        places = ", ".join(sorted(f"{found.__module__}.{found.__qualname__}" for found in classes))
        raise ValueError(f"could be any of {places}" if classes else "is of an unknown type")


_HAVE_FIELDS = {"__dataclass_fields__", "__attrs_attrs__", "__pydantic_validator__"}
_STRUCT = type(Struct)


class AllClasses:
    """All classes with fields that the program has now, also those that no journal was used with. Making it is slow."""

    def __init__(self) -> None:
        self._by_name: dict[str, list[type]] = {}
        waiting, seen = [object], set[int]()  # a class need not be hashable
        while waiting:
            each = waiting.pop()
            if id(each) in seen:
                continue
            seen.add(id(each))
            waiting += type.__subclasses__(each)
            if isinstance(each, _STRUCT) or any(not _HAVE_FIELDS.isdisjoint(vars(base)) for base in each.__mro__):
                with suppress(ValueError):  # its name is too long
                    for name in definition_of(each).names:
                        self._by_name.setdefault(name, []).append(each)

    def can_read(self, record: StoredRecord) -> bool:
        """Return whether a class has the name of a record's type, and fits its payload."""
        plain = structs.replace(record, payload=as_forgotten(record.payload))
        for each in self._by_name.get(record.type.name, ()):
            with suppress(TypeError, ValueError, UnreadableEventError):
                EventCodec(each).decode(plain)
                return True
        return False
