"""`Position`: the int that `Journal.read` returns. It remembers its read, so that a condition notices a restore."""

import sys
from collections.abc import Iterable
from contextlib import suppress
from enum import EnumType
from functools import cache
from importlib import import_module
from typing import Any, Self

from calliope.events.bookmark import Bookmark
from calliope.events.values.changes import StoredAsInt
from calliope.stores.record import Selection

Asked = tuple[tuple[frozenset[str], frozenset[str]], ...]
"""The tags and the types of each query of a read."""

# msgspec refuses every subclass of int unless its metaclass is that of enums; then it encodes `_value_`. A real enum
# would not do, because other libraries store enums by name. So this metaclass is an `EnumType` that acts like `type`.
_OF_TYPE = ("__new__", "__prepare__", "__call__", "__setattr__", "__delattr__", "__dir__", "__repr__")
_Encodable: Any = type("_Encodable", (EnumType,), {name: vars(type)[name] for name in _OF_TYPE})

# These look up the exact class of a value.
_YAML_WRITERS = {
    "yaml": ("SafeDumper", "Dumper", "CSafeDumper", "CDumper"),
    "ruamel.yaml": ("SafeRepresenter", "Representer", "RoundTripRepresenter"),
}


class Position(StoredAsInt, metaclass=_Encodable):  # type: ignore[metaclass]  # mypy cannot follow a call of `type`
    """A position up to which a read has seen all matching events. `pickle` and `copy` keep its attributes.

    Attributes:
        bookmark: the last of these events, or a later removal. No event after it matches up to this position. A
            removal can be beyond this position, as after a read with a limit.
        asked: the queries of the read.
        read_by: identifies the opening of the journal that has read.
        setbacks: see `JointAppend.setbacks`.
    """

    bookmark: Bookmark
    asked: Asked
    read_by: bytes
    setbacks: int

    _member_names_, _member_map_ = (), dict[str, Any]()  # what the other methods of `EnumType` read
    _value_ = value = property(int)

    def __new__(
        cls, number: int, bookmark: Any = (), asked: Asked = (), read_by: bytes = b"", setbacks: int = 0
    ) -> Self:
        """Take only built-in values, so that a pickle names no other class."""
        self = super().__new__(cls, number)
        self.bookmark = Bookmark(*bookmark or [number])
        self.asked, self.read_by, self.setbacks = asked, read_by, setbacks
        if cls is Position:
            _register_with_yaml()
        return self

    def __reduce__(self) -> tuple[Any, ...]:
        return Position, (int(self), self.bookmark[:3], self.asked, self.read_by, self.setbacks)

    def bookmark_for(self, selections: Iterable[Selection]) -> Bookmark:
        """Return the bookmark if it holds for some selections. If they may select more than the read, it is bare."""
        is_valid = self.bookmark.number >= self or all(map(self._includes, selections))
        return self.bookmark if is_valid else Bookmark(int(self))

    def _includes(self, other: Selection) -> bool:
        return any(
            tags <= other.tags and (not types or frozenset() < other.types <= types) for tags, types in self.asked
        )


class LocalPosition(Position):
    """A position that never leaves its open journal, so it needs no bookmark. A read after one returns another."""


def _register_with_yaml() -> None:
    """Let YAML write a position as its number. `add_representer` would detach a dumper from its parent's table."""
    _import_pyyaml()
    for module, names in _YAML_WRITERS.items():
        for name in names if module in sys.modules else ():
            if writer := getattr(sys.modules[module], name, None):
                writer.yaml_representers[Position] = writer.yaml_representers[int]


@cache
def _import_pyyaml() -> None:
    """The program may import it only after its last read. It is no dependency."""
    with suppress(ImportError):
        import_module("yaml")
