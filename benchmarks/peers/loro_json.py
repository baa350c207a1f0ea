"""A nested document in `loro`: maps and lists as containers. Its constructors are untyped."""
# mypy: disable-error-code="no-untyped-call"

from importlib.metadata import version
from typing import Any

from loro import ExportMode, LoroDoc, LoroList, LoroMap

NAME = f"loro {version('loro')}"


class Document:
    """A list of flat items."""

    def __init__(self, items: list[dict[str, Any]]) -> None:
        self._document = LoroDoc()
        stored = self._document.get_map("root").insert_container("items", LoroList())
        self._items = [stored.push_container(LoroMap()) for _ in items]
        for container, item in zip(self._items, items, strict=True):
            for key, value in item.items():
                container.insert(key, value)
        self._document.commit()

    def read(self) -> Any:
        """Return all of it as plain values."""
        return self._document.get_deep_value()

    def change(self, index: int, title: str) -> bytes:
        """Change one leaf, and return what a replica sends."""
        before = self._document.oplog_vv
        self._items[index].insert("title", title)
        self._document.commit()
        sent: bytes = self._document.export(ExportMode.Updates(before))
        return sent
