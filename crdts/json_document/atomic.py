"""Atomic values: lists and dicts that one cell holds as a whole, and the places at which a writer wants them.

The content of such a cell is (mark, the plain value in msgpack). The mark is the `EncodedValue` "crdts.atomic". It
tells the value from a bare list, which the next edit of any part of a record's field would split into items.

As bytes, a value adds nothing to the depth of a state, and `==` tells [True] from [1].
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Any, NamedTuple

import msgspec

from crdts.causality.encoded_value import EncodedValue, from_extension
from crdts.causality.wire import decode, decode_plain, encode
from crdts.elements import check_value
from crdts.json_document.cells import key_of

_MARK = encode(("crdts.atomic", None))
"""The data of the mark. An `EncodedValue` as a constant would slow every program down; see `has_encoded`."""

_decoder = msgspec.msgpack.Decoder(ext_hook=from_extension)

type Place = tuple[str | None, ...]
"""The keys that lead to a value, with None for any item of a list."""


def place_of(path: str) -> Place:
    """Return the place of a cell."""
    return tuple(map(key_of, path.split("/")[1:]))


def atomic_content(plain: Any) -> tuple[EncodedValue, bytes]:
    """Return the content of the cell that holds a plain value as a whole."""
    return EncodedValue(_MARK), encode(plain)


def is_atomic(content: Any) -> bool:
    """Return whether the content of a cell is an atomic value."""
    is_pair = type(content) is tuple and len(content) == 2
    return is_pair and type(content[0]) is EncodedValue and content[0].data == _MARK and type(content[1]) is bytes


def atomic_value(content: Any) -> Any:
    """Return the plain value in an atomic content."""
    return decode(_decoder, content[1])


def check_atomic(content: Any) -> None:
    """Reject an atomic content whose bytes are not a value."""
    check_value(decode_plain(msgspec.Raw(content[1])))


START, TUPLE = 0, -1
"""The numbers of two types in `Edge`: that of the record, and any tuple of fixed length."""

type Edge = tuple[int, str | bool | None, int]
"""The number of a type, a step, and the number of a type there. A step is a key, True for any key, or None for an item.

A graph can describe a class that contains itself, which a list of places cannot. Workers send it as JSON.
"""

FIELD = ""
"""The step from `START` to the document, which can be a tuple itself."""


class AtomicRule(NamedTuple):
    """Which lists and dicts a writer declares atomic.

    Attributes:
        keys: Those under these keys, at any depth.
        tuples: The lists to which these edges lead from `START` to `TUPLE`.
    """

    keys: Collection[str] = ()
    tuples: Sequence[Edge] = ()

    def covers(self, place: Place, kind: type) -> bool:
        """Return whether a `list` or a `dict` at a place is atomic."""
        if place and place[-1] in self.keys:
            return True
        return kind is list and bool(self.tuples) and TUPLE in self._types_after((FIELD, *place))

    def _types_after(self, steps: Iterable[str | None]) -> set[int]:
        types = {START}
        for step in steps:
            labels = (None,) if step is None else (step, True)
            types = {inner for outer, label, inner in self.tuples if outer in types and label in labels}
        return types


NOTHING_ATOMIC = AtomicRule()
