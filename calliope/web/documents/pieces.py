"""Divides a large update into pieces, because y-websocket drops a connection without a whole message for 30 seconds.

The pieces together have the effect of the update. Values keep their bytes, and the last piece has the deletions.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import NamedTuple

from calliope.web.documents.checking import (
    ANY,
    COLLECTED,
    HAS_LEFT,
    HAS_RIGHT,
    SKIPPED,
    STRING,
    TYPE,
    read_content,
    read_place,
    read_value,
)
from calliope.web.documents.encoding import NESTING_MAX, Reader, block, number

PIECE_BYTES = 512 * 1024
"""The size of a piece: eight seconds at 64 KB a second. One value, such as an image, cannot be divided."""

_SMALL_BYTES = 256


class Item(NamedTuple):
    """An encoded item, with its first clock and the number of its clocks."""

    client: int
    clock: int
    length: int
    data: bytes


def pieces_for_yjs(update: bytes) -> list[bytes]:
    """Return pieces that Yjs applies in one transaction, when the last one arrives.

    An editor must not see half a document: y-prosemirror deletes an element whose children do not fit its schema. Yjs
    keeps an item waiting until it has the earlier items of the same client, so the first small item of each client
    comes last. So do items that create elements, because a browser may get the first items from its own storage.
    """
    reader, held_clients = Reader(update), set[int]()
    ahead, last, last_bytes = list[Item](), list[Item](), 0
    for item in read_items(reader):
        is_first = item.client not in held_clients and len(item.data) <= _SMALL_BYTES
        if is_first or (item.data[0] & 0x1F == TYPE and last_bytes < PIECE_BYTES):
            held_clients.add(item.client)
            last.append(item)
            last_bytes += len(item.data)
        else:
            ahead.append(item)
    return [*_packed(ahead), encoded_items(last) + update[reader.index :]]


def pieces_in_order(update: bytes) -> list[bytes]:
    """Return pieces of which none needs a later one. pycrdt loses letters if items arrive in another order."""
    reader = Reader(update)
    pieces = list(_packed(_in_causal_order(read_items(reader))))
    return [*pieces, encoded_items([]) + update[reader.index :]]


def _packed(items: Iterable[Item]) -> Iterator[bytes]:
    piece, size = list[Item](), 0
    for item in items:
        if piece and size + len(item.data) > PIECE_BYTES:
            yield encoded_items(piece) + b"\0"
            piece, size = [], 0
        piece.append(item)
        size += len(item.data)
    yield encoded_items(piece) + b"\0"


def _in_causal_order(items: Iterable[Item]) -> Iterator[Item]:
    unsent = defaultdict[int, deque[Item]](deque)
    for item in items:
        unsent[item.client].append(item)
    for client in list(unsent):
        while unsent[client]:
            path = {client: None}  # the next item of each of these clients needs an item of the following client
            while path:
                for other, clock in _references(unsent[next(reversed(path))][0]):
                    if other not in path and unsent[other] and unsent[other][0].clock <= clock:
                        path[other] = None
                        break
                else:
                    yield unsent[path.popitem()[0]].popleft()


def _references(item: Item) -> list[tuple[int, int]]:
    """Return the client and the clock of an item's neighbours, or of its parent."""
    reader = Reader(item.data)
    if (info := reader.byte()) == COLLECTED:
        return []
    count = bool(info & HAS_LEFT) + bool(info & HAS_RIGHT) or not reader.number()
    return [(reader.number(), reader.number()) for _ in range(count)]


def read_items(reader: Reader) -> Iterator[Item]:
    """Yield the items of an update, long ones in parts. The reader stops at the deletions."""
    for _ in range(reader.number()):
        count, client, clock = reader.number(), reader.number(), reader.number()
        for _ in range(count):
            start, info = reader.index, reader.byte()
            if info in (COLLECTED, SKIPPED):
                content, length = reader.index, reader.number()
            else:
                read_place(reader, info, client, clock, set())
                content = reader.index
                length = _length(reader.text()) if info & 0x1F == STRING else read_content(reader, info & 0x1F)
            item = Item(client, clock, length, reader.since(start))
            if info & 0x1F in (STRING, ANY) and len(item.data) > PIECE_BYTES:
                yield from _divided(item, content - start)
            elif info != SKIPPED:
                yield item
            clock += length


def _divided(item: Item, content_index: int) -> Iterator[Item]:
    """Divide a long text or a run of values as Yjs does: each part follows the one before it."""
    info, head, reader = item.data[0], item.data[:content_index], Reader(item.data)
    reader.byte()
    if info & HAS_LEFT:
        reader.number()
        reader.number()
    right, clock = head[reader.index :] if info & HAS_RIGHT else b"", item.clock
    for length, content in (_texts if info & 0x1F == STRING else _values)(item.data[content_index:]):
        yield Item(item.client, clock, length, head + content)
        clock += length
        head = bytes([info | HAS_LEFT]) + number(item.client) + number(clock - 1) + right


def _texts(content: bytes) -> Iterator[tuple[int, bytes]]:
    text, step = Reader(content).text(), PIECE_BYTES // 8
    for part in (text[0], *[text[start : start + step] for start in range(1, len(text), step)]):
        yield _length(part), block(part.encode())


def _values(content: bytes) -> Iterator[tuple[int, bytes]]:
    reader = Reader(content)
    total, start, count = reader.number(), reader.index, 0
    for index in range(total):
        read_value(reader, NESTING_MAX)
        count += 1
        if index in (0, total - 1) or reader.index - start >= PIECE_BYTES // 8:
            yield count, number(count) + content[start : reader.index]
            start, count = reader.index, 0


def _length(text: str) -> int:
    return len(text.encode("utf-16-le")) // 2


def encoded_items(items: list[Item]) -> bytes:
    """Return the part of an update before its deletions."""
    clients = []
    for client, group in groupby(sorted(items, key=lambda item: -item.client), lambda item: item.client):
        own, parts = list(group), list[bytes]()
        clock = own[0].clock
        for item in own:
            if item.clock > clock:
                parts.append(bytes([SKIPPED]) + number(item.clock - clock))
            parts.append(item.data)
            clock = item.clock + item.length
        clients.append(number(len(parts)) + number(client) + number(own[0].clock) + b"".join(parts))
    return number(len(clients)) + b"".join(clients)
