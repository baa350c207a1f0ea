"""A nested document in `automerge`, through its core API."""

from importlib.metadata import version
from typing import Any

from automerge import core

NAME = f"automerge {version('automerge')}"

_TYPES = {str: core.ScalarType.Str, int: core.ScalarType.Int, bool: core.ScalarType.Boolean}


class Document:
    """A list of flat items."""

    def __init__(self, items: list[dict[str, Any]]) -> None:
        self._document = core.Document()
        with self._document.transaction() as transaction:
            stored = transaction.put_object(core.ROOT, "items", core.ObjType.List)
            self._items = [transaction.insert_object(stored, index, core.ObjType.Map) for index in range(len(items))]
            for container, item in zip(self._items, items, strict=True):
                for key, value in item.items():
                    transaction.put(container, key, _TYPES[type(value)], value)

    def read(self) -> Any:
        """Return all of it as plain values."""
        return core.extract(self._document)

    def change(self, index: int, title: str) -> bytes:
        """Change one leaf, and return what a replica sends."""
        before = self._document.get_heads()
        with self._document.transaction() as transaction:
            transaction.put(self._items[index], "title", core.ScalarType.Str, title)
        return b"".join(change.bytes for change in self._document.get_changes(before))
