"""The stored form of a document: one *cell* for each of its values, by path. None of this can ever change.

    $~                       {}          a dict; () is a list, and (name,) a string that the `Text` of that name holds
    $~/editor                {}
    $~/editor/size           14
    $~/steps                 ()
    $~/steps/#9hE2rQ0aXw4    {}          an item of a list; its name is a hash of its id, or else unique
    $~/steps/#9hE2rQ0aXw4/#  b"…"        its position; see `crdts.tree.positions`
    $~/window                (mark, b"…")  a list or dict that is one value; see `crdts.json_document.atomic`

In a key, "~", "/" and "#" are written as "~0", "~1" and "~2". A cell is a last-writer-wins register.

A value is shown only if all cells above it are, and an item also needs its position. An edit writes only its own cell,
and a removal drops the writes that it has seen. So a removal beats the edits inside, which stay as *orphans* until the
next change drops them. A dict or list is always written with all of its content, and a removal beats no concurrent
write. So no reader sees a part of one.

Paths contain no dots of operations. So replicas that create the same dict share it, and copies need no renumbering.
"""

from base64 import urlsafe_b64encode
from hashlib import blake2b
from itertools import takewhile
from typing import Any, NamedTuple

from crdts.causality.packed_dots import ReplicaTable
from crdts.causality.wire import encode
from crdts.maps.lww_map import KeyedValues
from crdts.registers import Timestamp

ROOT = "$~"
"""The path of the whole document. It also tells the cells in a record from an ordinary dict."""

POSITION = "/#"
"""What follows the path of an item in that of its position."""

DEFAULT_TIME = 0
"""The timestamp of a document's first content, which loses against every concurrent edit."""


MISSING = sentinel("MISSING")
"""In place of a value, or of the content of a cell: there is none."""

Changes = dict[str, Any]
"""New contents by path; `MISSING` drops a cell."""


class CellWrite(NamedTuple):
    """A write of a cell that no other write has seen."""

    dot: int
    timestamp: Timestamp
    content: Any


class Cells(NamedTuple):
    """The cells of a `Json`, or those in the `LWWMap` of a record's field, for reading.

    Attributes:
        is_in_map: Whether an `LWWMap` holds them. Some readers take the map's winners, so these must win here too.
    """

    store: KeyedValues
    table: ReplicaTable
    is_in_map: bool = False

    def writes(self, path: str) -> list[CellWrite]:
        """Return the concurrent writes of a cell, the winner first."""
        held = self.store.held.get(path)
        if held is None:
            return []
        pairs = [held] if isinstance(held, tuple) else sorted(held.values.items(), key=self._rank, reverse=True)
        # Only a record has removals, which are a timestamp alone.
        return [CellWrite(dot, *write) for dot, write in takewhile(lambda pair: len(pair[1]) == 2, pairs)]

    def contents(self, path: str) -> tuple[Any, ...]:
        """Return the contents of `writes`."""
        held = self.store.held.get(path)
        if isinstance(held, tuple):  # the usual case, in a fifth of the time
            return tuple(held[1][1:])
        return tuple([write.content for write in self.writes(path)])

    def content(self, path: str) -> Any:
        """Return the content of the winning write, or `MISSING`."""
        return next(iter(self.contents(path)), MISSING)

    def _rank(self, pair: tuple[int, Any]) -> tuple[Any, ...]:
        # Edits inside a text, list or dict do not raise the time of its cell. So a default text must beat a default
        # string, and a default list or dict must beat a default atomic value, which is the only pair among contents.
        dot, write = pair
        timestamp, content = write[0], write[-1]
        is_atomic_default = timestamp == DEFAULT_TIME and type(content) is tuple and len(content) == 2
        loses_ties = is_atomic_default and not self.is_in_map
        return timestamp, text_name(content) is not None, not loses_ties, self.table.unpack(dot)


def path_of(parent: str, key: str) -> str:
    """Return the path of an entry of a dict."""
    return f"{parent}/{key.replace('~', '~0').replace('/', '~1').replace('#', '~2')}"


def key_of(path: str) -> str | None:
    """Return the key of an entry of a dict; None for the path of an item or a position."""
    key = path.rpartition("/")[2]
    if key.startswith("#"):
        return None
    return key.replace("~2", "#").replace("~1", "/").replace("~0", "~") if "~" in key else key


def parent_of(path: str) -> str:
    """Return the path of the cell above; "" for the root."""
    return path.rpartition("/")[0]


def name_from(plain: Any) -> str:
    """Return the name of an item or a text: 64 bits of the hash of a plain value's bytes."""
    return urlsafe_b64encode(blake2b(encode(plain), digest_size=8).digest())[:11].decode()


def text_name(content: Any) -> str | None:
    """Return the name of the text for which the content of a cell stands, if any."""
    return content[0] if type(content) is tuple and content and type(content[0]) is str else None


def is_container(content: Any) -> bool:
    """Return whether the content of a cell stands for a dict or a list whose parts have cells of their own."""
    return type(content) is dict or content == ()
