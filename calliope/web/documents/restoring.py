"""Makes the update that leads from the present content of a document back to an earlier version.

An update does not say whether a root is a text, a map or XML, so the content cannot be copied. Instead, a `Doc` with
the version receives all later changes, and undoes them. This works on items of every type, with their formats.

Two nodes cannot see each other's restore in time. So a restore is repeatable, and the id of its client is a hash of its
items: equal restores are one change to Yjs, and different items never share an id.
"""

import secrets
from collections.abc import Iterator, Sequence
from hashlib import sha256
from itertools import pairwise
from typing import Any

from calliope.web.documents.checking import Span, deletions_in
from calliope.web.documents.encoding import clocks_in, number
from calliope.web.documents.errors import DocumentError
from calliope.web.documents.inventory import Inventory, Spans
from calliope.web.documents.outlines import outlined
from calliope.web.documents.stand_ins import StandIns
from calliope.web.documents.surrogates import with_halves_replaced
from calliope.web.documents.updates import compacted, doc_of, guarded, load, merged, missing

# isort: split
from pycrdt import (
    Array,
    Doc,
    IdSet,
    Map,
    StackItem,
    Text,
    UndoManager,
    XmlElement,
    XmlFragment,
    XmlText,
)  # `updates` names the extra

_LONG_CLIENT = 2**52
"""Ids from here on have eight bytes, so one can replace another in an update."""


@guarded
def way_back(stored: Sequence[bytes], version: bytes) -> bytes | None:
    """Return the update that gives a document the content of a version, or None if it has that content.

    Raises:
        DocumentError: the result would differ from the version.
    """
    # In the merge, two deletions of half an emoji are one, so that emoji can come back.
    stand_ins, start = StandIns(), with_halves_replaced([version, merged(stored)])[0]
    present = compacted(start, *stored)
    roots, hidden = list(doc_of(present).keys()), stand_ins.hide(present)
    if _content(hidden, roots) == _content(stand_ins.hide(version), roots):
        return None
    update = _with_hashed_client(stand_ins.reveal(_undone(stand_ins.hide(start), hidden, roots)), present)
    if _content(merged([present, update]), roots) != _content(version, roots):
        raise DocumentError("the result would differ from the version; read the version and copy its content instead")
    return None if Inventory(present).has(update) else update


def _undone(start: bytes, present: bytes, roots: list[str]) -> bytes:
    """Undo one deleted item at a time, because pycrdt brings back several in a random order."""
    doc: Any = Doc(client_id=_LONG_CLIENT + secrets.randbelow(_LONG_CLIENT), skip_gc=True)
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


def _content(update: bytes, roots: list[str]) -> list[Any]:
    """Return the content of each root as each type. A `Doc` keeps the first type of a root, so each type needs one."""
    as_map, as_text, as_array = doc_of(update), doc_of(update), doc_of(update)
    content = []
    for root in roots:
        text, array = as_text.get(root, type=Text), as_array.get(root, type=Array)
        pieces = [piece for piece, _ in text.diff()]
        # A text shows everything but the plain values of an array. Reading a text as an array never ends.
        is_array = len(array) > len(pieces) and not any(isinstance(piece, str) for piece in pieces)
        content.append((_plain(as_map.get(root, type=Map)), _plain(array if is_array else text)))
    return content


def _plain(value: Any) -> Any:
    if isinstance(value, Text | XmlText):
        pieces: list[Any] = []
        for content, formats in value.diff():  # where a text is divided into pieces depends on its history
            shown = _plain(formats or {})
            pieces += [(each, shown) for each in (content if isinstance(content, str) else [_plain(content)])]
        return "text", pieces, _attributes(value) if isinstance(value, XmlText) else None
    if isinstance(value, XmlElement):
        return value.tag, _attributes(value), [_plain(child) for child in value.children]
    if isinstance(value, XmlFragment):
        return [_plain(child) for child in value.children]
    if isinstance(value, Map | dict):
        return {key: _plain(each) for key, each in value.items()}
    if isinstance(value, Array | list):
        return [_plain(each) for each in value]
    return value.guid if isinstance(value, Doc) else repr(value)  # NaN does not equal itself


def _attributes(node: Any) -> Any:
    return _plain(dict(iter(node.attributes)))
