"""`contradicts`: whether an imported template reuses the ids of other content. Yjs would skip that part in silence."""

import json
import struct
from collections.abc import Iterator, Sequence
from itertools import repeat

from calliope.web.documents.checking import (
    ANY,
    CLOCK_MAX,
    COLLECTED,
    DELETED,
    EMBED,
    FORMAT,
    HAS_LEFT,
    HAS_RIGHT,
    STRING,
    TYPE,
    read_content,
    read_place,
)
from calliope.web.documents.editing.originals import parsed_value
from calliope.web.documents.encoding import Reader, encoded_vector
from calliope.web.documents.outlines import outlined
from calliope.web.documents.pieces import read_items
from calliope.web.documents.updates import missing


def contradicts(update: bytes, stored: Sequence[bytes]) -> bool:
    """Return whether a template, which is the whole work of one client, differs from the stored items of that id."""
    if [each.start for each in outlined(update).clocks.values()] != [0]:
        return False
    others = {client for each in stored for client in outlined(each).clocks} - outlined(update).clocks.keys()
    known = missing(stored, encoded_vector(dict.fromkeys(others, CLOCK_MAX)))
    return any(old and new and old != new for old, new in zip(_units(known), _units(update), strict=False))


def _units(update: bytes) -> Iterator[object]:
    """Yield what each clock of an update's only client holds, from 0 to the first gap. None: it is no longer known."""
    clock = 0
    for item in read_items(Reader(update)):
        if item.clock != clock:
            return
        clock, reader = clock + item.length, Reader(item.data)
        info = reader.byte()
        if (kind := info & 0x1F) in (COLLECTED, DELETED):
            yield from repeat(None, item.length)
            continue
        read_place(reader, info, item.client, item.clock, set())
        parent = b"" if info & (HAS_LEFT | HAS_RIGHT) else reader.since(1)  # neighbours change when items are divided
        for content in _contents(reader, kind):
            yield None if content is None else (kind, parent, content)
            parent = b""


def _contents(reader: Reader, kind: int) -> Sequence[object]:
    """Read the content of an item, clock by clock. The order of keys does not count, because pycrdt shuffles it."""
    if kind == STRING:
        units = struct.iter_unpack("<H", reader.text().encode("utf-16-le"))
        return [None if unit == 0xFFFD else unit for (unit,) in units]
    if kind == ANY:
        return [parsed_value(reader) for _ in range(reader.number())]
    if kind in (FORMAT, EMBED):
        return [(reader.text() if kind == FORMAT else "", json.loads(reader.block()))]
    if kind == TYPE:
        start = reader.index
        read_content(reader, kind)
        return [reader.since(start)]
    return [reader.block()]  # bytes, or the id of a subdocument
