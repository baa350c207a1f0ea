"""Encodes a value only if it reads back the same.

There are three ways, and each passes on the values that it cannot accept:

1. The types of the value prove it. Nothing is decoded.
2. The payload is decoded and compared quickly.
3. The payload is decoded and compared slowly. Only this way says why a value would not read back.

Each way first encodes the value up to its limit: a look at all parts could take for ever if they are shared.
All three return the same bytes for a value. The first two have no helper functions, because each call counts.
"""

from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Any

import msgspec

from calliope.errors import EventEncodingError
from calliope.events.values.changes import first_change
from calliope.events.values.complaints import reason_of, refused_part
from calliope.events.values.nesting import TOO_DEEP, is_too_deep
from calliope.events.values.offsets import may_have_offsets, with_offsets
from calliope.events.values.proofs import offsets_proof_for, proof_for, proves_nothing, small_proof_for
from calliope.events.values.sameness import comparison_for
from calliope.events.values.untyped import is_partly_untyped
from calliope.limits import NESTING_MAX
from calliope.runtime.text_values import with_texts
from calliope.stores.record import Decode, encode_plain
from crdts.causality.bounded import TooLargeError, encode_within

_Encode = Callable[[Any], bytes]
_ToData = Callable[[Any], Any] | None

_COMPARED_LEVELS_MAX = 32
"""How deep the quick comparison goes. It uses the call stack, so it leaves deeper values to the slow one."""


def accepting_encoder(payload_type: Any, to_data: _ToData, decode: Decode, bytes_max: int) -> _Encode:
    """Return a function that encodes a value, or raises `EventEncodingError`.

    Args:
        payload_type: the type of the values.
        to_data: converts a value to something that msgspec can encode; None if msgspec can encode the value itself.
        decode: reads a payload.
        bytes_max: the maximum size of a payload.
    """
    encode: _Encode = partial(_examined, to_data, decode, bytes_max)
    encode = _comparing(payload_type, to_data, decode, bytes_max, encode)
    return encode if to_data else _proving(payload_type, decode, bytes_max, encode)


def _proving(payload_type: Any, decode: Decode, bytes_max: int, otherwise: _Encode) -> _Encode:
    is_proved = proof_for(payload_type)
    if is_proved is proves_nothing:
        return otherwise
    is_proved_with_offsets = offsets_proof_for(payload_type)
    is_small = small_proof_for(payload_type)
    is_untyped = is_partly_untyped(payload_type)

    def encode(value: Any) -> bytes:
        try:
            if is_small is not None and is_small(value):
                payload = encode_plain(value)  # several times faster than with a limit
            elif len(payload := encode_within(value, bytes_max)) <= bytes_max and not is_proved(value):
                payload = encode_within(with_offsets(value), bytes_max) if is_proved_with_offsets(value) else b""
            if 0 < len(payload) <= bytes_max:
                # In an untyped field, only decoding shows whether a text is read as a time.
                is_sure = not (is_untyped and may_have_offsets(payload))
                if is_sure or comparison_for(type(value))(value, decode(payload), _COMPARED_LEVELS_MAX):
                    return payload
        except TooLargeError as error:
            raise EventEncodingError(value, str(error), is_too_large=True) from None
        except Exception:  # the last way meets the error again, and explains it
            pass
        return otherwise(value)

    return encode


def _comparing(payload_type: Any, to_data: _ToData, decode: Decode, bytes_max: int, otherwise: _Encode) -> _Encode:
    usual_class = payload_type if isinstance(payload_type, type) else dict
    usual_comparison = comparison_for(usual_class)

    def encode(value: Any) -> bytes:
        try:
            is_same = usual_comparison if type(value) is usual_class else comparison_for(type(value))
            data = value if to_data is None else to_data(value)
            payload = encode_within(data, bytes_max)
            if len(payload) <= bytes_max:
                # Timestamps come first even for times with offsets, because code of the class may restore their zone.
                if is_same(value, decode(payload), _COMPARED_LEVELS_MAX):
                    return payload
                payload = encode_plain(with_offsets(data))
                is_worth_trying = len(payload) <= bytes_max and may_have_offsets(payload)
                if is_worth_trying and is_same(value, decode(payload), _COMPARED_LEVELS_MAX):
                    return payload
        except TooLargeError as error:
            raise EventEncodingError(value, str(error), is_too_large=True) from None
        except Exception:  # a deep value, a field that is not set, or an error that the last way meets again
            pass
        return otherwise(value)

    return encode


def _examined(to_data: _ToData, decode: Decode, bytes_max: int, value: Any) -> bytes:
    try:
        data = value if to_data is None else to_data(value)
        payload = encode_within(data, bytes_max)
        if len(payload) <= bytes_max:
            payload = _tried(value, data, payload, decode)
    except EventEncodingError:
        raise
    except TooLargeError as error:
        raise EventEncodingError(value, str(error), is_too_large=True) from None
    except Exception as error:
        encode = encode_plain if to_data is None else lambda part: encode_plain(with_texts(part))
        raise EventEncodingError(value, reason_of(error, value, encode)) from error
    if len(payload) > bytes_max:
        reason = f"it has {len(payload)} bytes, at most {bytes_max} are allowed"
        raise EventEncodingError(value, reason, is_too_large=True)
    return payload


def _tried(value: Any, data: Any, payload: bytes, decode: Decode) -> bytes:
    """Return a payload that is read as the same value: the given one, or one with the UTC offsets of times."""
    if len(payload) > NESTING_MAX and is_too_deep(value):
        raise EventEncodingError(value, TOO_DEEP)
    if refusal := refused_part(value):
        raise EventEncodingError(value, refusal)
    change = first_change(value, decode(payload))
    if change is None:
        return payload
    if isinstance(change.value, datetime) and isinstance(change.read, datetime):
        payload = encode_plain(with_offsets(data))
        with suppress(msgspec.ValidationError):  # offsets with seconds, as before 1900, have no text
            change = first_change(value, decode(payload))
        if change is None:
            return payload
    raise EventEncodingError(value, str(change))
