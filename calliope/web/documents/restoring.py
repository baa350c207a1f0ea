"""Makes the update that leads from the present content of a document back to an earlier version.

An update does not say whether a root is a text, a map or XML, so the content cannot be copied. Instead, a `Doc` with
the version receives all later changes, and undoes them. This works on items of every type, with their formats.

Two nodes cannot see each other's restore in time. So a restore is repeatable, and the id of its client is a hash of its
items: equal restores are one change to Yjs, and different items never share an id.
"""

import json
import secrets
from collections.abc import Iterator, Sequence
from hashlib import sha256
from itertools import groupby, pairwise
from typing import Any

from calliope.web.documents.checking import COLLECTED, EMBED, HAS_LEFT, HAS_RIGHT, TYPE, Span, deletions_in, read_place
from calliope.web.documents.encoding import Reader, block, clocks_in, number
from calliope.web.documents.errors import DocumentError
from calliope.web.documents.inventory import Inventory, Spans, items_in
from calliope.web.documents.outlines import outlined
from calliope.web.documents.pieces import Item, encoded_items, read_items
from calliope.web.documents.shelf import Entry
from calliope.web.documents.stand_ins import StandIns
from calliope.web.documents.surrogates import with_halves_replaced
from calliope.web.documents.updates import compacted, doc_of, guarded, load, merged, missing

# isort: split
from pycrdt import Array, Doc, IdSet, Map, StackItem, Text, UndoManager  # `updates` names the extra

_LONG_CLIENT = 2**52
"""Ids from here on have eight bytes, so one can replace another in an update."""

_REPLACED_MAX = 50
"""How many earlier restores a label names. A node that has missed more of them causes a needless warning."""

_HALVES = "\ufffd\ufffd".encode()


@guarded
def way_back(stored: Sequence[bytes], version: bytes) -> bytes | None:
    """Return the update that gives a document the content of a version, or None if it has that content.

    Raises:
        DocumentError: the result would differ from the version.
    """
    # In the merge, two deletions of half an emoji are one, so that emoji can come back.
    stand_ins, start = StandIns(), with_halves_replaced([version, merged(stored)])[0]
    present = compacted(*stored, missing([start], items_in(stored).state_vector()))
    roots, hidden = sorted(doc_of(present).keys()), stand_ins.hide(present)
    wanted, client = _Content(stand_ins.hide(version), roots), _LONG_CLIENT + secrets.randbelow(_LONG_CLIENT)
    if _Content(hidden, roots).types == wanted.types:
        return None
    update = _undone(stand_ins.hide(start), hidden, roots, client)
    if (result := _Content(merged([hidden, update]), roots, client)).types != wanted.types:
        update = merged([update, result.mended(wanted, stand_ins)])
        if _Content(merged([hidden, update]), roots).types != wanted.types:
            raise DocumentError(
                "the result would differ from the version; read the version and copy its content instead"
            )
    update = _with_hashed_client(stand_ins.reveal(update), present)
    return None if Inventory(present).has(update) else update


def last_restores(entries: Sequence[Entry]) -> list[str]:
    """Return the marks of the restores that no other restore has seen. There are several only if nodes were apart."""
    return sorted(set(_marks(entries, 0)).difference(_marks(entries, 2)))


def label_of_restore(entries: Sequence[Entry], version: bytes, update: bytes) -> str:
    """Return the mark of a restore, a slash, and the marks that it replaces. Equal restores get equal marks."""
    seen = last_restores(entries)
    mark = sha256(repr([seen, list(outlined(update).clocks)]).encode() + version).hexdigest()[:8]
    return f"{mark}/{' '.join(seen)}"


def label_of_state(entries: Sequence[Entry]) -> str:
    """Return a label that says about restores what the labels of some entries say."""
    last = last_restores(entries)
    return f"{' '.join(last)}/{' '.join(_marks(entries, 2)[-_REPLACED_MAX:])}" if last else ""


def _marks(entries: Sequence[Entry], side: int) -> list[str]:
    return list({mark: None for each in entries if each.label for mark in each.label.partition("/")[side].split()})


def _undone(start: bytes, present: bytes, roots: list[str], client_id: int) -> bytes:
    """Undo one deleted item at a time, because pycrdt brings back several in a random order."""
    doc: Any = Doc(client_id=client_id, skip_gc=True)
    load(doc, [start])
    old, scopes = clocks_in(doc.get_state()), [doc.get(root, type=Map) for root in roots]
    doc.apply_update(missing([present], doc.get_state()))
    before = doc.get_state()
    added = _ids(
        [(client, old.get(client, 0), stop) for client, stop in clocks_in(before).items() if stop > old.get(client, 0)]
    )
    removed = [_ids([span]) for span in _removed_items(start, doc.get_update(), old)]
    # The lowest step changes nothing. It tells pycrdt that an old value of a key may replace the added ones.
    steps = [(added, added), *((each, IdSet()) for each in reversed(removed)), (IdSet(), added)]
    clocks = None
    while clocks != (clocks := clocks_in(doc.get_state())):  # an item comes back only after its parent
        undoing = UndoManager(scopes=list(scopes), undo_stack=[StackItem(doc, *step) for step in steps])
        while undoing.can_undo():
            undoing.undo()
        del undoing
    return bytes(doc.get_update(before))


def _removed_items(start: bytes, whole: bytes, old: dict[int, int]) -> Iterator[Span]:
    """Yield each item of a version that was deleted later, in the order of their ids."""
    outline, earlier = outlined(whole), Spans(deletions_in(start, outlined(start)))
    deleted = Spans(deletions_in(whole, outline))
    for client, stop in sorted(old.items()):
        edges = {*outline.starts.get(client, ()), *earlier.edges.get(client, ()), stop}
        for low, high in pairwise(sorted(each for each in edges if each <= stop)):
            if deleted.covers(client, low, high) and not earlier.covers(client, low, high):
                yield client, low, high


def _ids(spans: Sequence[Span]) -> IdSet:
    """Return spans of different clients as a set of pycrdt."""
    encoded = (number(client) + b"\1" + number(start) + number(stop - start) for client, start, stop in spans)
    return IdSet.decode(number(len(spans)) + b"".join(encoded))


def _with_hashed_client(update: bytes, present: bytes) -> bytes:
    outline, taken = outlined(update), outlined(present).clocks
    for client in outline.sections.keys() - taken.keys():
        items = update[outline.sections[client][1]].replace(number(client), number(_LONG_CLIENT))
        digest = sha256(items).digest()
        while (hashed := _LONG_CLIENT + int.from_bytes(digest, "big") % _LONG_CLIENT) in taken:
            digest = sha256(digest).digest()
        update = update.replace(number(client), number(hashed))
    return update


class _Content:
    """All that an update with stand-ins shows.

    Each shared type has keys and a sequence, but pycrdt shows only what is usual for its class: no attributes of a
    text, and no map in an XML element. A root can be read as any class, so each type becomes a root here.

    Attributes:
        types: the keys and the sequence of each shared type, level by level.
        names: the root of each of these types.
        as_text: has these roots as texts.
    """

    def __init__(self, update: bytes, roots: list[str], client_id: int | None = None) -> None:
        reader = Reader(update := with_halves_replaced([update])[0])
        flat = encoded_items([_flattened(item) for item in read_items(reader)]) + update[reader.index :]
        as_map, as_array, self.as_text = docs = [Doc[Any](client_id=client_id) for _ in range(3)]
        for doc in docs:  # a `Doc` keeps the first class of a root
            doc.apply_update(flat)
        self.names, self.types = list(roots), list[Any]()
        with as_map.transaction(), as_array.transaction(), self.as_text.transaction():
            for name in self.names:  # grows
                keys = [(key, self._plain(value)) for key, value in sorted(as_map.get(name, type=Map).items())]
                sequence = self._sequence(self.as_text.get(name, type=Text), as_array.get(name, type=Array))
                self.types.append((keys, sequence))

    def mended(self, wanted: _Content, stand_ins: StandIns) -> bytes:
        """Return an update that replaces the halves of each divided emoji, which Yjs has changed for good."""
        before = self.as_text.get_state()
        for name, wanted_name, own, other in zip(self.names, wanted.names, self.types, wanted.types, strict=False):
            if own != other:
                _mend(self.as_text.get(name, type=Text), wanted.as_text.get(wanted_name, type=Text), stand_ins)
        return self.as_text.get_update(before)

    def _sequence(self, text: Text, array: Array[Any]) -> list[Any]:
        pieces = text.diff()
        # A text shows everything but the plain values of an array. Reading a text as an array never ends.
        if len(array) > len(pieces) and not any(isinstance(piece, str) for piece, _ in pieces):
            return [self._plain(each) for each in array]
        # Where a text is divided into pieces depends on its history.
        runs = groupby(pieces, lambda piece: (isinstance(piece[0], str), piece[1] or {}))
        return [
            (formats, "".join(each for each, _ in run) if is_text else [self._plain(each) for each, _ in run])
            for (is_text, formats), run in runs
        ]

    def _plain(self, value: Any) -> Any:
        if isinstance(value, list):  # from `_flattened`; all other lists have stand-ins
            self.names.append(value[0])
            return value[1:]
        return value.guid if isinstance(value, Doc) else repr(value)  # NaN does not equal itself


def _flattened(item: Item) -> Item:
    """Give an item a root as its parent. Turn a shared type into an embed with the name of its root, and its class."""
    reader = Reader(item.data)
    if (info := reader.byte()) == COLLECTED or (info & (HAS_LEFT | HAS_RIGHT) and info & 0x1F != TYPE):
        return item
    parent = read_place(reader, info, item.client, item.clock, set())
    place, content = reader.since(1), item.data[reader.index :]
    if parent:
        place = b"\1" + block(_root_for(*parent).encode()) + place[1 + sum(len(number(each)) for each in parent) :]
    if info & 0x1F == TYPE:
        info += EMBED - TYPE
        content = block(json.dumps([_root_for(item.client, item.clock), content.hex()]).encode())
    return item._replace(data=bytes([info]) + place + content)


def _root_for(client: int, clock: int) -> str:
    return f"\0{client}:{clock}"


def _mend(text: Text, wanted: Text, stand_ins: StandIns) -> None:
    own, other = (
        stand_ins.blanked("".join(piece if isinstance(piece, str) else " " for piece, _ in each.diff()))
        for each in (text, wanted)
    )
    encoded = own.encode()
    stop = len(encoded)
    for letter in reversed(other):
        if letter > "\uffff" and encoded.endswith(_HALVES, 0, stop):
            stop -= len(_HALVES)
            text.insert(stop + 3, letter)  # between the halves, so that it gets their formats
            del text[stop + 7 : stop + 10]
            del text[stop : stop + 3]
        else:
            stop -= len(letter.encode())
