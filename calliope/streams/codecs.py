"""`Codecs`: the codecs and decoders of one journal. All handles on streams with one event type share a codec."""

from functools import lru_cache, partial, reduce
from operator import or_
from typing import Annotated, Any, Union, get_args, get_origin

from calliope.events.across_streams import AcrossStreams
from calliope.events.codec import EventCodec, UntypedEvent, event_classes
from calliope.events.known_types import KnownTypes
from calliope.events.names_in_use import NamesInUse
from calliope.events.recorded_event import RecordedEvent
from calliope.personal.keyring import Keyring
from calliope.personal.sharing import Encrypting
from calliope.streams.decoding import RecordDecoder, recorded_event_decoder
from calliope.streams.selecting import each_type


class Codecs:
    """Makes each codec once, and remembers the event types that the journal was used with.

    Args:
        keyring: the keys of personal data.

    Attributes:
        sharing: encrypts for replicated streams. The journal sets it when it has opened its keys.
        known: decodes the events of all known classes.
        known_without_keys: does the same for a store's writer, whose thread cannot use the keyring.
    """

    def __init__(self, keyring: Keyring | None) -> None:
        self.sharing: Encrypting | None = None
        self._keyring = keyring
        self._names = NamesInUse()
        self._codecs: dict[Any, EventCodec[Any]] = {}
        self._across: dict[EventCodec[Any], AcrossStreams[Any]] = {}
        self._searching = lru_cache(256)(partial(KnownTypes, self._codecs, keyring))
        self.known = KnownTypes(self._codecs, keyring)
        self.known_without_keys = KnownTypes(self._codecs)

    def plain(self, event_type: Any) -> EventCodec[Any]:
        """Return the codec for plain streams."""
        try:
            codec = self._codecs.get(event_type)
        except TypeError:  # it has no hash, like the list [A, B]; `_unannotated` says what an event type is
            codec = None
        return codec or self._found_or_new(bare := _unannotated(event_type), bare, None)

    def replicated(self, event_type: Any) -> EventCodec[Any]:
        """Return the codec for replicated streams."""
        try:
            codec = self._codecs.get(("replicated", event_type))
        except TypeError:  # as in `plain`
            codec = None
        return codec or self._found_or_new(("replicated", bare := _unannotated(event_type)), bare, self.sharing)

    def decoder(
        self, event_type: Any, prefix: str, journal_id: str, types: Any = ()
    ) -> RecordDecoder[RecordedEvent[Any]]:
        """Return the decoder for records of many streams.

        A caller that passes a prefix knows which types those streams have.
        """
        if event_type is None:
            classes = tuple([_unannotated(each) for each in each_type(types) if not isinstance(each, str)])
            return recorded_event_decoder(self._searching(classes) if classes else self.known, journal_id)
        codec = self.plain(event_type)
        if prefix or event_type is UntypedEvent:
            return recorded_event_decoder(codec, journal_id)
        across = self._across.setdefault(codec, AcrossStreams(codec, self._names))
        return recorded_event_decoder(across, journal_id)

    def _found_or_new(self, key: Any, event_type: Any, sharing: Encrypting | None) -> EventCodec[Any]:
        if key not in self._codecs:
            self._codecs[key] = EventCodec(event_type, self._names, self._keyring, sharing, self.known.marked)
        return self._codecs[key]


def _unannotated(event_type: Any) -> Any:
    """Return an event type as a key. The marks in an `Annotated` may have no hash, or be new objects in each call.

    Raises:
        TypeError: it is not an event type.
    """
    if isinstance(event_type, type):
        return event_type
    classes = list(event_classes(event_type))
    members = get_args(event_type) if get_origin(event_type) is Union else [event_type]
    return reduce(or_, classes) if any(get_origin(each) is Annotated for each in members) else event_type
