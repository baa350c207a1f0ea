"""Decoders that turn stored records into the elements of a source, and the records that wait to be decoded."""

from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import repeat
from typing import Any, Protocol

from calliope.errors import (
    EventError,
    KeyPendingError,
    MissingKeyError,
)
from calliope.events.across_streams import AcrossStreams
from calliope.events.known_types import KnownTypes
from calliope.events.recorded_event import RecordedEvent
from calliope.limits import HOME_CLAIM
from calliope.personal.keyring import Keyring
from calliope.personal.payloads import fetch_keys, key_ids_in
from calliope.stores.record import StoredRecord, StoredType
from calliope.stores.run import RecordRun, Run

DECODERS_REMEMBERED_MAX = 256
"""The number of cached decoders. Handles on streams of one type share a decoder, so a handle uses little memory."""


class Codec[E](Protocol):
    """Decodes records into events: one by one, or many of one type at once.

    Attributes:
        keyring: decrypts personal data.
    """

    @property
    def keyring(self) -> Keyring | None: ...  # noqa: D102 - see above

    def decode(self, record: StoredRecord) -> E:
        """Return the event of one record; raise an `EventError` that names the record."""
        ...

    def decode_array(self, stored_type: StoredType, array: bytes) -> list[E]:
        """Return the events of one type from a msgpack array of their payloads; raise any error if that fails."""
        ...

    def __hash__(self) -> int: ...


class RecordDecoder[T]:
    """Decodes records into the elements of a source: events, or recorded events.

    Args:
        decode: decodes one record; raises an `EventError` that names it.
        decode_run: decodes many records quickly. After any error, `decode` decodes them one by one.
        keyring: decrypts personal data.
    """

    _keyring: Keyring | None = None
    left_out = ""
    """A stored type that this decoder does not know, and whose records its readers do not get."""

    def __init__(
        self,
        decode: Callable[[StoredRecord], T],
        decode_run: Callable[[Run], list[T]],
        keyring: Keyring | None = None,
    ) -> None:
        self._keyring = keyring
        self.decode = decode
        self._decode_run = decode_run

    async def prepare(self, run: Run) -> None:
        """Do what decoding these records would otherwise have to wait for."""
        if self._keyring is None or not run:
            return
        if not self._keyring.may_wait:
            await self._keyring.refresh()
            return
        await fetch_keys(self._keyring, [record.payload for record in run.records])

    async def wait_for_keys(self, record: StoredRecord, *, for_ever: bool) -> None:
        """Wait for the keys of a record that other replicas must send; see `Arrivals.wait_for`."""
        if self._keyring is not None and self._keyring.arrivals is not None:
            await self._keyring.arrivals.wait_for(key_ids_in(record.payload), for_ever=for_ever)

    def all_decoded(self, run: Run) -> list[T] | None:
        """Return the elements of all records, or None if one does not decode or must be decoded when it is taken."""
        try:
            return self._decode_run(run)
        except Exception:
            return None

    def decoded(self, records: Sequence[StoredRecord]) -> list[T]:
        """Decode records until one cannot be decoded. If that is the first one, raise its error."""
        elements = self.all_decoded(RecordRun(records))
        return self._up_to_error(records) if elements is None else elements

    def _up_to_error(self, records: Sequence[StoredRecord]) -> list[T]:
        elements: list[T] = []
        for record in records:
            try:
                elements.append(self.decode(record))
            except EventError, KeyPendingError:
                if elements:
                    break
                raise
        return elements


UNDECODED: RecordDecoder[StoredRecord] = RecordDecoder(lambda record: record, lambda run: run.records)
"""Returns the records as they are stored."""


def event_decoder[E](codec: Codec[E]) -> RecordDecoder[E]:
    """Return a decoder that returns only the events."""
    return _event_decoder(codec)


def recorded_event_decoder[E](codec: Codec[E], journal_id: str) -> RecordDecoder[RecordedEvent[E]]:
    """Return a decoder that returns each event with its position, id, time, tags and metadata."""
    return _recorded_event_decoder(codec, journal_id)


@lru_cache(DECODERS_REMEMBERED_MAX)
def _event_decoder(codec: Codec[Any]) -> RecordDecoder[Any]:
    return RecordDecoder(codec.decode, lambda run: run.typed_payloads().decoded(codec.decode_array), codec.keyring)


@lru_cache(DECODERS_REMEMBERED_MAX)
def _recorded_event_decoder(codec: Codec[Any], journal_id: str) -> RecordDecoder[RecordedEvent[Any]]:
    def decode(record: StoredRecord) -> RecordedEvent[Any]:
        return RecordedEvent(record, codec.decode(record), journal_id)

    def decode_run(run: Run) -> list[RecordedEvent[Any]]:
        events = run.typed_payloads().decoded(codec.decode_array)
        return list(map(RecordedEvent, run.records, events, repeat(journal_id)))

    decoder = RecordDecoder(decode, decode_run, codec.keyring)
    if isinstance(codec, AcrossStreams | KnownTypes):  # a follower of another site must not break the queries here
        decoder.left_out = HOME_CLAIM
    return decoder


class Undelivered[T]:
    """Records that were read but not returned yet.

    They are decoded all at once. If that fails, they are decoded only as far as the consumer requests them.

    Args:
        decoder: decodes the records.
    """

    def __init__(self, decoder: RecordDecoder[T]) -> None:
        self._decoder = decoder
        self._run: Run | None = None
        self._elements: list[T] = []
        self._records: list[StoredRecord] = []

    def __bool__(self) -> bool:
        return self._run is not None or bool(self._elements or self._records)

    def put(self, run: Run) -> None:
        """Add the records of the next page; all earlier elements must have been taken."""
        self._run = run or None

    def take(self, limit: int) -> list[T]:
        """Return the next elements; raise the error of an undecodable record after the elements before it.

        The result is empty if the decoder leaves out all records of the page.
        """
        if self._run is not None:
            elements = self._decoder.all_decoded(self._run)
            # One bad record must not withhold those before it, so the page is then decoded record by record.
            if elements is None:
                self._records = [each for each in self._run.records if each.type.name != self._decoder.left_out]
            else:
                self._elements = elements
            self._run = None
        if self._records:
            elements = self._decoder.decoded(self._records[:limit])
            self._records = self._records[len(elements) :]
            return elements
        elements, self._elements = self._elements, self._elements[limit:]
        del elements[limit:]
        return elements

    async def take_with_keys(self, limit: int, *, for_ever: bool) -> list[T]:
        """Like `take`, but wait for a key that another replica must send. Cancellation loses nothing."""
        # Every await comes before a `take`, never after one that succeeded: a cancellation would lose its elements.
        if not self._elements:
            await self._decoder.prepare(self._run or RecordRun(self._records[:limit]))
        try:
            return self.take(limit)
        except MissingKeyError, KeyPendingError:
            await self._decoder.wait_for_keys(self._records[0], for_ever=for_ever)
        await self._decoder.prepare(RecordRun(self._records[:limit]))
        return self.take(limit)

    def clear(self) -> None:
        """Drop the elements that were read ahead."""
        self._run = None
        self._elements, self._records = [], []
