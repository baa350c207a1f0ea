"""Decodes events of all streams as the classes that a reader asks for, unless an event could be of another class."""

from calliope.errors import UnknownEventTypeError
from calliope.events.codec import EventCodec
from calliope.events.names_in_use import NamesInUse
from calliope.stores.record import StoredRecord, StoredType


class AcrossStreams[E]:
    """Decodes events like a codec, after it has checked that a stored name belongs to only one class.

    Args:
        codec: knows the classes that the reader asks for.
        names: the classes that the journal is used with; more may be added later.

    Attributes:
        keyring: decrypts personal data.
    """

    def __init__(self, codec: EventCodec[E], names: NamesInUse) -> None:
        self.keyring = codec.keyring
        self._codec = codec
        self._names = names
        self._checked: set[StoredType] = set()
        self._checked_at = 0

    def decode(self, record: StoredRecord) -> E:
        """Return the event of a record.

        Raises:
            UnknownEventTypeError: its stored name belongs to no class, or to more than one.
            UnreadableEventError: see `EventCodec.decode`.
        """
        if not self._is_checked(record.type):
            event_class = self._codec.class_of(record.type.name)
            try:
                if event_class is not None:
                    self._names.read(event_class, record.type.name)
            except ValueError as error:
                raise UnknownEventTypeError(record.stream_id, record.position, *record.type, str(error)) from error
            self._checked_at = self._names.count
            self._checked.add(record.type)
        return self._codec.decode(record)

    def decode_array(self, stored_type: StoredType, array: bytes) -> list[E]:
        """Return the events of one type, quickly; see `EventCodec.decode_array`."""
        if not self._is_checked(stored_type):
            raise LookupError(stored_type)  # `decode` checks it
        return self._codec.decode_array(stored_type, array)

    def _is_checked(self, stored_type: StoredType) -> bool:
        if self._checked_at != self._names.count:
            self._checked.clear()
        return stored_type in self._checked
