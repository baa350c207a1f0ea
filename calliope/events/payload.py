"""Encodes the objects of one class, and decodes them from every schema version.

Objects are stored as msgpack maps of their fields, so you can add fields with defaults without a new schema version.
msgspec encodes dataclasses, msgspec.Struct, attrs classes and plain data; pydantic models are validated by pydantic
itself. An object is only accepted if it is equal, and has the same types, when it is read again (`values/`). A field of
the wrong type is therefore rejected when it is written, and not discovered years later. The same is true for an object
of a subclass in a field that declares the base class.
"""

from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from typing import Any, NamedTuple

import msgspec

from calliope.errors import EventEncodingError
from calliope.event import EventDefinition, definition_of
from calliope.events.upcasting import upcasted
from calliope.events.values.changes import first_change
from calliope.events.values.complaints import reason_of
from calliope.events.values.keys import decode_untyped
from calliope.events.values.nesting import TOO_DEEP, is_too_deep
from calliope.events.values.offsets import decode_data, may_have_offsets, with_offsets
from calliope.events.values.proofs import payload_proof_for, proof_for
from calliope.events.values.untyped import is_partly_untyped
from calliope.limits import NESTING_MAX
from calliope.stores.record import Decode, StoredType, encode_plain

Encode = Callable[[Any], bytes]


class Decoder(NamedTuple):
    """Decodes payloads of one class.

    Attributes:
        one: decodes one payload.
        array: decodes a msgpack array of payloads to a list.
    """

    one: Decode
    array: Callable[[bytes], list[Any]]

    @classmethod
    def from_plain(cls, convert: Callable[[Any], Any]) -> "Decoder":
        """Return a decoder that makes objects from plain data."""
        return cls(
            lambda payload: convert(decode_untyped(payload)),
            lambda array: list(map(convert, decode_untyped(array))),
        )


def stored_type_of(payload_class: type) -> StoredType:
    """Return the name and schema version under which new objects of a class are stored."""
    definition = definition_of(payload_class)
    return StoredType(definition.name, definition.version)


def checked_encoder(payload_type: Any, bytes_max: int) -> Encode:
    """Return a function that encodes an object after it has checked that reading gives an equal object of equal types.

    It raises `EventEncodingError` if an object cannot be encoded, would be different when it is read, or is too large.
    """
    decode = current_decoder(payload_type).one
    to_data = _pydantic_data if _is_pydantic(payload_type) else None
    is_proved = proof_for(payload_type)
    is_exact = payload_proof_for(payload_type)
    is_untyped = is_partly_untyped(payload_type)

    def is_read_unchanged(value: Any, payload: bytes) -> bool:
        return is_exact(value) and is_exact(read := decode(payload)) and encode_plain(read) == payload

    def encode(value: Any) -> bytes:
        try:
            payload = encode_plain(value if to_data is None else to_data(value))
            is_sure = is_proved(value) and not (is_untyped and may_have_offsets(payload))
            if len(payload) <= bytes_max and not is_sure and not is_read_unchanged(value, payload):
                payload = _tried(value, payload, decode, to_data)
        except EventEncodingError:
            raise
        except Exception as error:
            raise EventEncodingError(value, reason_of(error, value, encode_plain)) from error
        if len(payload) > bytes_max:
            raise EventEncodingError(value, f"it has {len(payload)} bytes, at most {bytes_max} are allowed")
        return payload

    return encode


def _tried(value: Any, payload: bytes, decode: Decode, to_data: Callable[[Any], Any] | None) -> bytes:
    """Return a payload that is read as the same value: the given one, or one with the UTC offsets of times."""
    if len(payload) > NESTING_MAX and is_too_deep(value):
        raise EventEncodingError(value, TOO_DEEP)
    change = first_change(value, decode(payload))
    if change is None:
        return payload
    if isinstance(change.value, datetime) and isinstance(change.read, datetime):
        payload = encode_plain(with_offsets(value if to_data is None else to_data(value)))
        with suppress(msgspec.ValidationError):  # offsets with seconds, as before 1900, have no text
            change = first_change(value, decode(payload))
        if change is None:
            return payload
    raise EventEncodingError(value, str(change))


def current_decoder(payload_type: Any) -> Decoder:
    """Return the decoder for payloads of the current schema version."""
    if _is_pydantic(payload_type):
        return Decoder.from_plain(_converter(payload_type))
    decoder: msgspec.msgpack.Decoder[Any] = msgspec.msgpack.Decoder(payload_type)
    array_decoder: msgspec.msgpack.Decoder[list[Any]] = msgspec.msgpack.Decoder(list[payload_type])
    if is_partly_untyped(payload_type):
        return Decoder(
            _with_times_anywhere(decoder.decode, payload_type),
            _with_times_anywhere(array_decoder.decode, list[payload_type]),
        )
    return Decoder(decoder.decode, array_decoder.decode)


def _with_times_anywhere(decode: Decode, payload_type: Any) -> Decode:
    """Return a decoder that also finds those times with UTC offsets that are in untyped fields."""

    def decode_times(payload: bytes) -> Any:
        if may_have_offsets(payload):
            with suppress(msgspec.ValidationError):  # a text that looks like such a time is in a field of type str
                return msgspec.convert(decode_data(payload), payload_type)
        return decode(payload)

    return decode_times


def decoder_from(payload_type: Any, definition: EventDefinition, from_version: int) -> Decoder:
    """Return the decoder for payloads of a schema version; no upcaster may be missing."""
    if from_version == definition.version:
        return current_decoder(payload_type)
    convert = _converter(payload_type)
    return Decoder.from_plain(lambda data: convert(upcasted(definition, data, from_version)))


def _converter(payload_type: Any) -> Callable[[Any], Any]:
    if _is_pydantic(payload_type):
        # A strict model would reject dates, UUIDs and decimals, because they are stored as text.
        return lambda data: payload_type.model_validate(data, strict=False)
    return lambda data: msgspec.convert(data, payload_type)


def _pydantic_data(model: Any) -> Any:
    """Return the data from which a model is validated: with aliases, without computed fields."""
    return model.model_dump(by_alias=True, round_trip=True, warnings=False)


def _is_pydantic(payload_type: Any) -> bool:
    """Recognise a pydantic model by its methods, because pydantic is optional and may not be installed."""
    return hasattr(payload_type, "model_validate") and hasattr(payload_type, "model_dump")
