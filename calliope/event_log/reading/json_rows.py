"""Read JSON: one object per line (https://jsonlines.org), or an array of objects.

The beginning of the file shows which of them it is. An array is read object by object, so memory use is limited by
one object. Objects that span several lines, as `jq` prints them, are read in the same way. So is an array
within one object, as web services return it: the array whose elements have the columns.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import chain
from math import isinf
from typing import Any, BinaryIO

import msgspec

from calliope.event_log.columns import TIME, Columns, LogRow, row_from
from calliope.event_log.json_records import is_exact, row_from_exact
from calliope.event_log.problems import EventLogError
from calliope.event_log.reading.json_document import JsonDocument
from calliope.event_log.reading.text import lines_in, peeked, pieces_of
from calliope.event_log.reading.times import TimeReader, order_in, start_of

_decode: Callable[[str], Any] = msgspec.json.Decoder().decode


def read_json_lines(
    file: BinaryIO, columns: Columns, *, encoding: str | None = None, time_format: str | None = None
) -> Iterator[LogRow]:
    """Yield the rows of a file with one JSON object per line or with an array of objects. Blank lines are skipped.

    Args:
        file: the file.
        columns: the fields with a special meaning.
        encoding: the encoding of the text; None means the one of the byte-order mark, or else UTF-8.
        time_format: the format of times: see `TimeReader`.

    Raises:
        EventLogError: as `LogReader`.
    """
    start = start_of(file)

    def times() -> Iterator[object]:
        return (fields.get(columns.time or TIME) for _, fields in objects_of(file, encoding, columns))

    read_time = TimeReader(time_format, lambda: order_in(file, start, times))
    for line, fields in objects_of(file, encoding, columns):
        yield row_from_exact(line, fields, columns) if is_exact(fields) else row_from(line, fields, columns, read_time)


def objects_of(
    file: BinaryIO, encoding: str | None = None, columns: Columns | None = None
) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield the objects of a file, each with the line where it begins."""
    for line, text in _texts(pieces_of(file, encoding), columns):
        try:
            fields = _decoded(text)
        except (ValueError, RecursionError) as error:
            raise EventLogError(line, f"is not valid JSON: {error}; it begins {text[:40].strip()!r}") from error
        if not isinstance(fields, dict):
            raise EventLogError(line, f"is not a JSON object: {text[:40].strip()!r}")
        yield line, fields


def _texts(pieces: Iterator[str], columns: Columns | None) -> Iterator[tuple[int, str]]:
    def is_event(text: str) -> bool:
        with suppress(ValueError, RecursionError):  # the reader reports it, if the text is in the place of an event
            value, _ = json.JSONDecoder().raw_decode(text.lstrip())
            return isinstance(value, dict) and (columns is None or {columns.stream, columns.type} <= value.keys())
        return False

    first = next(pieces, "")
    pieces = chain([first], pieces)
    if columns is not None and first.lstrip().startswith("{") and not is_event(first):
        head, _, pieces = peeked(pieces)
        if not is_event("".join(head)) and _has_list(head, is_event):
            return JsonDocument(pieces).unwrapped(is_event)
    return iter(JsonDocument(pieces)) if _spans_lines(first) else _lines(pieces)


def _has_list(head: list[str], is_event: Callable[[str], bool]) -> bool:
    """Return whether the object at the beginning of a file contains a list of events."""
    try:
        return any(JsonDocument(iter(head)).unwrapped(is_event))
    except EventLogError:  # the reader reports what is wrong with the object
        return False


def _decoded(text: str) -> Any:
    """Return a value of JSON, which may have NaN and Infinity as Python writes them."""
    try:
        return _decode(text)
    except msgspec.DecodeError:
        if "NaN" not in text and "Infinity" not in text:
            raise
    return json.loads(text, parse_float=_finite)


def _finite(text: str) -> float:
    if isinf(number := float(text)):
        raise ValueError(f"the number {text:.40} is out of range")
    return number


def _spans_lines(beginning: str) -> bool:
    """Return whether the file is one array, or has objects that span several lines."""
    text = beginning.lstrip()
    return text.startswith("[") or (text.startswith("{") and not text.splitlines()[0].rstrip().endswith("}"))


def _lines(pieces: Iterator[str]) -> Iterator[tuple[int, str]]:
    return ((number, line) for number, line in enumerate(lines_in(pieces), 1) if not line.isspace())
