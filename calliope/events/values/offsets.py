"""Times that are not in UTC. A timestamp of msgpack has no UTC offset, so these times are stored as text.

The text has a small "t" and nine digits after the seconds, `2026-07-01t00:30:00.000000000+02:00`. Decoders of declared
times accept it as any other ISO 8601 text, and readers of plain data can tell it from the text of a program.
"""

import re
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

import msgspec

from calliope.stores.record import decode_plain, encode_plain

_KEPT = (bytes, bytearray, memoryview, datetime, date, time, timedelta, UUID, Decimal)

_TIME = re.compile(r"\d{4}-\d\d-\d\dt\d\d:\d\d:\d\d\.\d{6}000[+-]\d\d:\d\d", re.ASCII)
_TIME_CHARACTERS = 35

OFFSET_MARK = b"\xd9\x23"
"""How msgpack begins a text of 35 bytes, as these times are."""

TIMESTAMP_MARKS = (b"\xd6\xff", b"\xd7\xff", b"\xc7\x0c\xff")
"""How msgpack begins a timestamp."""

# A search for one byte is many times faster than a search for several, so it comes first.
_OFFSET_BYTE = OFFSET_MARK[0]
_TIMESTAMP_BYTE = 0xFF


def with_offsets(value: Any) -> Any:
    """Return plain data that is stored as the value is, but for times, which keep their UTC offset."""
    return times_to_text(msgspec.to_builtins(value, builtin_types=_KEPT))


def encode_data(data: Any) -> bytes:
    """Encode plain data. Its times keep their UTC offsets."""
    payload = encode_plain(data)
    may_have_times = _TIMESTAMP_BYTE in payload and any(mark in payload for mark in TIMESTAMP_MARKS)
    return encode_plain(with_offsets(data)) if may_have_times else payload


def decode_data(payload: bytes) -> Any:
    """Decode a payload to plain data. Its times keep their UTC offsets."""
    data = decode_plain(payload)
    return times_from_text(data) if may_have_offsets(payload) else data


def may_have_offsets(payload: bytes) -> bool:
    """Return False if a payload certainly has no time that is stored as text."""
    return _OFFSET_BYTE in payload and OFFSET_MARK in payload


def times_from_text(data: Any) -> Any:
    """Return decoded plain data with its times in place of their stored text."""
    if type(data) is str:
        return datetime.fromisoformat(data) if len(data) == _TIME_CHARACTERS and _TIME.fullmatch(data) else data
    if type(data) is dict:
        return {times_from_text(key): times_from_text(item) for key, item in data.items()}
    return type(data)(map(times_from_text, data)) if type(data) in (list, tuple) else data


def times_to_text(data: Any) -> Any:
    """Return plain data with text in place of the times that are not in UTC; `times_from_text` is the way back."""
    if isinstance(data, datetime):
        return _text_of(data) if data.utcoffset() else data
    if isinstance(data, dict):
        return {times_to_text(key): times_to_text(item) for key, item in data.items()}
    if isinstance(data, (list, tuple)):
        return type(data)(map(times_to_text, data))
    return data


def _text_of(at: datetime) -> str:
    text = at.isoformat(sep="t", timespec="microseconds")
    return f"{text[:26]}000{text[26:]}"
