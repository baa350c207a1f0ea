"""`Thawed`: the values of a whole map as a reader gets them, noted at almost no cost.

Most readers of `value` change nothing. So only the lists and dictionaries themselves are noted, in one flat list. What
each contained at first follows from the frozen values, and is worked out only when `copies.py` needs it.
"""

import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from crdts.causality.encoded_value import EncodedValue
from crdts.causality.wire import encode
from crdts.elements.typed import restored

type Contents = list[tuple[Any, Any]]
"""Lists and dictionaries, each with a shallow copy of what it contained at first."""

_COMPOUND = frozenset({tuple, dict, EncodedValue})


class Thawed:
    """Thaws the values of one read, and remembers their parts.

    Args:
        frozen: The stored values by the stored forms of their keys.
        contents_of: Returns the contents of an object, such as a dataclass.
    """

    __slots__ = ("_contents_of", "_frozen", "_parts", "_references")

    def __init__(self, frozen: dict[Any, Any], contents_of: Callable[[Any], Contents]) -> None:
        self._frozen, self._contents_of = frozen, contents_of
        self._parts: list[Any] = []  # inner ones first; an object is a pair of itself and its contents
        self._references: list[int] = []  # for each of `_parts`, its reference count when it was handed out

    def __bool__(self) -> bool:
        return bool(self._parts)

    def under(self, keys: Iterable[Any]) -> dict[Any, Any]:
        """Return what `thaw` makes of the values, under the keys that the reader sees. Call it once."""
        pairs = zip(keys, self._frozen.values(), strict=True)
        return {key: self._thaw(value) if type(value) in _COMPOUND else value for key, value in pairs}

    def hand_out(self) -> None:
        """Note that every further reference to a part is one of the program."""
        self._references = list(map(sys.getrefcount, self._parts))

    def is_unused(self, values: Iterable[Any]) -> bool:
        """Return whether it is sure that the values are unchanged, and that the program refers to no part of them."""
        if list(map(sys.getrefcount, self._parts)) != self._references:
            return False
        try:
            return encode(list(values)) == encode(list(self._frozen.values()))
        except TypeError, ValueError, OverflowError, RecursionError:  # they are not plain
            return False

    def items(self) -> Iterator[tuple[Any, Any, Contents]]:
        """Yield the stored form of each key, the value that was handed out, and its contents at that time."""
        parts = iter(self._parts)
        for key, frozen in self._frozen.items():
            contents: Contents = []
            yield key, _retraced(frozen, parts, contents), contents

    def _thaw(self, frozen: Any) -> Any:
        part: Any
        if type(frozen) is tuple:
            part = [self._thaw(item) if type(item) in _COMPOUND else item for item in frozen]
        elif type(frozen) is dict:
            part = {key: self._thaw(item) if type(item) in _COMPOUND else item for key, item in frozen.items()}
        else:
            part = restored(frozen)
            self._parts.append((part, self._contents_of(part)))
            return part
        self._parts.append(part)
        return part


def _retraced(frozen: Any, parts: Iterator[Any], contents: Contents) -> Any:
    """Return what a frozen value was thawed to, and add its contents. It takes the parts in the order of `_thaw`."""
    before: Any
    if type(frozen) is tuple:
        before = [_retraced(item, parts, contents) for item in frozen]
    elif type(frozen) is dict:
        before = {key: _retraced(item, parts, contents) for key, item in frozen.items()}
    elif type(frozen) is EncodedValue:
        part, own = next(parts)
        contents += own
        return part
    else:
        return frozen
    contents.append((next(parts), before))
    return contents[-1][0]
