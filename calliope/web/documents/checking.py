"""Checks the structure of a Yjs update (encoding 1) before pycrdt or another browser sees it.

pycrdt accepts some damaged updates that make Yjs throw, and it panics at others. Updates have no checksum, so damage
that leaves a valid update cannot be detected. The format is that of `readClientsStructRefs` in Yjs 13.
"""

from array import array
from collections.abc import Iterator, MutableSequence
from dataclasses import dataclass, field
from typing import Literal

from calliope.web.documents.encoding import NESTING_MAX, Order, Reader
from calliope.web.documents.errors import DamagedError

CLOCK_MAX = 2**31 - 1
"""The highest clock of a client. pycrdt computes differences of clocks in 32 bits."""

COLLECTED, DELETED, _JSON, _BINARY, STRING, EMBED, FORMAT, TYPE, ANY, _DOCUMENT, SKIPPED = range(11)
HAS_LEFT, HAS_RIGHT, _HAS_KEY = 0x80, 0x40, 0x20
_ELEMENT, _HOOK, _TYPE_MAX = 3, 5, 6
_UNDEFINED, _MINUS_ZERO = 127, b"\x7d\x40"
_INTEGER, _BIG_INTEGER, _TEXT, OBJECT, ARRAY, _BYTES = 125, 122, 119, 118, 117, 116
_FIXED_BYTES = {127: 0, 126: 0, 124: 4, 123: 8, 121: 0, 120: 0}

Span = tuple[int, int, int]
"""A client, its first clock, and the clock after its last."""

Form = Literal["plain", "json", "subdocument"]
"""How a value is encoded."""


@dataclass(slots=True)
class Outline:
    """What an update does, and where its parts are.

    Attributes:
        clocks: for each client whose items it has, their clocks, gaps included. Empty: it only deletes.
        starts: for each such client, the first clock of each item.
        sections: for each such client, the number and the bytes of its items.
        items: the ids of the items.
        containers: the ids of the items that can be parents: shared types, and items whose content is gone.
        parents: the client and the clock of each item that another names as its parent.
        cuts: for each client, the clocks before which an item or a deletion divides a text.
        new_cuts: how many of these do not lie between its own items.
        wide_texts: the client, the first clock and the bytes of each text with a character of two clocks.
        values: the form, start and end of each value that pycrdt may change.
        orders: the keys of the objects in these values, each order once.
        floats: the floats in its formats and embeds.
        deletions_index: where the deletions begin.
        has_undefined: whether a value contains JavaScript's `undefined`.
        has_subdocuments: whether an item is a subdocument.
    """

    clocks: dict[int, range] = field(default_factory=dict)
    starts: dict[int, MutableSequence[int]] = field(default_factory=dict)
    sections: dict[int, tuple[int, slice]] = field(default_factory=dict)
    items: list[Span] = field(default_factory=list)
    containers: list[Span] = field(default_factory=list)
    parents: set[tuple[int, int]] = field(default_factory=set)
    cuts: dict[int, MutableSequence[int]] = field(default_factory=dict)
    wide_texts: list[tuple[int, int, slice]] = field(default_factory=list)
    values: list[tuple[Form, int, int]] = field(default_factory=list)
    orders: tuple[Order, ...] = ()
    floats: frozenset[float] = frozenset()
    new_cuts: int = 0
    deletions_index: int = 0
    has_undefined: bool = False
    has_subdocuments: bool = False


def outline_of(update: bytes) -> Outline:
    """Return what an update does.

    Raises:
        DamagedError: it is not a valid update.
    """
    reader, outline, cuts = Reader(update), Outline(), set[tuple[int, int]]()
    for _ in range(reader.number()):
        _section(reader, outline, cuts)
    outline.deletions_index, outline.has_undefined = reader.index, reader.has_undefined
    outline.orders, outline.floats = tuple(reader.orders), frozenset(reader.floats)
    for client, start, stop in _deletions(reader):
        cuts.update([(client, start), (client, stop)])
    reader.end()
    outline.cuts = {client: array("I") for client in {client for client, _ in cuts}}
    for client, clock in cuts:
        outline.cuts[client].append(clock)
    for client, clocks in outline.cuts.items():
        outline.new_cuts += len(set(clocks).difference(outline.starts.get(client, ())))
    return outline


def deletions_in(update: bytes, outline: Outline) -> Iterator[Span]:
    """Yield the ids that an update deletes."""
    return _deletions(Reader(update, outline.deletions_index))


def end_of_value(update: bytes, index: int) -> int:
    """Return where the plain value ends that begins at an index."""
    reader = Reader(update, index)
    read_value(reader, NESTING_MAX)
    return reader.index


def check_state_vector(vector: bytes) -> None:
    """Raise `DamagedError` unless bytes are a state vector."""
    reader = Reader(vector)
    for _ in range(reader.number()):
        reader.number()
        reader.number(CLOCK_MAX)
    reader.end()


def _section(reader: Reader, outline: Outline, cuts: set[tuple[int, int]]) -> None:
    """Read the items of one client."""
    count, client, clock = reader.number(), reader.number(), reader.number(CLOCK_MAX)
    if client in outline.clocks or not count:
        raise DamagedError(f"the client {client} appears twice or without items")
    edges, index = [clock], reader.index
    starts = outline.starts[client] = array("I")
    for _ in range(count):
        starts.append(clock)
        info = reader.byte()
        kind = info & 0x1F
        if info in (COLLECTED, SKIPPED):
            length = reader.number()
        else:
            if parent := read_place(reader, info, client, clock, cuts):
                outline.parents.add(parent)
            if kind == STRING:
                start, text = reader.index, reader.text()
                if (length := len(text) if text.isascii() else len(text.encode("utf-16-le")) // 2) > len(text):
                    outline.wide_texts.append((client, clock, slice(start, reader.index)))
            else:
                length = read_content(reader, kind, outline.values)
                outline.has_subdocuments |= kind == _DOCUMENT
        if kind in (TYPE, DELETED, COLLECTED):
            outline.containers.append((client, clock, clock + length))
        elif kind == SKIPPED:
            edges += [clock, clock + length]
        clock = _end_of(clock, length)
    edges.append(clock)
    outline.items += [(client, low, high) for low, high in zip(edges[::2], edges[1::2], strict=True) if low < high]
    outline.clocks[client], outline.sections[client] = range(edges[0], clock), (count, slice(index, reader.index))


def _deletions(reader: Reader) -> Iterator[Span]:
    for _ in range(reader.number()):
        client = reader.number()
        for _ in range(reader.number()):
            clock = reader.number()
            yield client, clock, _end_of(clock, reader.number())


def _end_of(clock: int, length: int) -> int:
    if not length or clock + length > CLOCK_MAX:
        raise DamagedError(f"a range at the clock {clock} has the length {length}")
    return clock + length


def read_place(
    reader: Reader, info: int, client: int, clock: int, cuts: set[tuple[int, int]]
) -> tuple[int, int] | None:
    """Read the neighbours or the parent of an item; return the parent if it is another item."""
    references = bool(info & HAS_LEFT) + bool(info & HAS_RIGHT)
    names_parent = not references and not reader.number(1)
    for index in range(references + names_parent):
        other, other_clock = reader.number(), reader.number(CLOCK_MAX)
        if other == client and other_clock >= clock:
            raise DamagedError("an item refers to a later item of its own client")
        cuts.add((other, other_clock + 1 if index == 0 and info & HAS_LEFT else other_clock))
    if not references:
        if not names_parent:
            reader.text()
        if info & _HAS_KEY:
            reader.text()
    return (other, other_clock) if names_parent else None


def read_content(reader: Reader, kind: int, values: list[tuple[Form, int, int]] | None = None) -> int:
    """Read the content of an item that is no text, and add to `Outline.values`; return how many clocks it takes."""
    length, start, values = 1, reader.index, [] if values is None else values
    if kind == DELETED:
        length = reader.number()
    elif kind == ANY:
        for _ in range(length := reader.number()):
            start = reader.index
            tag = read_value(reader, NESTING_MAX)
            if tag in (OBJECT, ARRAY, _UNDEFINED) or (tag == _INTEGER and reader.since(start) == _MINUS_ZERO):
                values.append(("plain", start, reader.index))
    elif kind == _BINARY:
        reader.block()
    elif kind in (EMBED, FORMAT):
        if kind == FORMAT:
            reader.text()
        start = reader.index
        if reader.json() not in (b"null", b"true", b"{}"):  # pycrdt must see the null that ends a format
            values.append(("json", start, reader.index))
    elif kind == TYPE:
        if (shared_type := reader.number(_TYPE_MAX)) == _HOOK:
            raise DamagedError("pycrdt cannot read a Y.XmlHook; use a Y.XmlElement with attributes")
        if shared_type == _ELEMENT:
            reader.text()
    elif kind == _DOCUMENT:
        reader.text()
        if read_value(reader, NESTING_MAX) != OBJECT:
            raise DamagedError("the options of a subdocument are not an object")
        values.append(("subdocument", start, reader.index))
    else:  # also `_JSON`, which Yjs 13 does not write
        raise DamagedError(f"an item has the unknown kind {kind}")
    return length


def read_value(reader: Reader, levels: int) -> int:
    """Read a plain value; return its tag."""
    tag = reader.byte()
    if tag in _FIXED_BYTES:
        reader.take(_FIXED_BYTES[tag])
        reader.has_undefined |= tag == _UNDEFINED
    elif tag == _INTEGER:
        if reader.byte() & 0x80:
            reader.number(2**47 - 1)
    elif tag == _BIG_INTEGER:
        if float(value := int.from_bytes(reader.take(8), "big", signed=True)) == value:
            raise DamagedError(f"pycrdt would turn the BigInt {value} into a number; use a number or a text")
    elif tag == _TEXT:
        reader.text()
    elif tag == _BYTES:
        reader.block()
    elif tag not in (OBJECT, ARRAY):
        raise DamagedError(f"a value has the unknown tag {tag}")
    elif not levels:
        raise DamagedError(f"a value is nested more than {NESTING_MAX} levels deep")
    else:
        _members(reader, tag, levels - 1)
    return tag


def _members(reader: Reader, tag: int, levels: int) -> None:
    keys = []
    for _ in range(reader.number()):
        if tag == OBJECT:
            keys.append(reader.text())
        read_value(reader, levels)
    reader.orders[tuple(keys)] = None
