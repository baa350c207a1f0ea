"""Which cells of a `Json` a repair writes again. Paths contain no dots, so they mean the same on both sides. Pure."""
# ruff: noqa: SLF001 - the cells of a document are not offered

from collections import defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

from crdts import Json
from crdts.json_document.cells import (
    DEFAULT_TIME,
    MISSING,
    POSITION,
    ROOT,
    Cells,
    Changes,
    is_container,
    key_of,
    parent_of,
)
from crdts.json_document.codec import unpacked
from crdts.json_document.matching import id_of
from crdts.json_document.values import is_same, plain_of
from crdts.json_document.view import View
from crdts.registers import Timestamp

Actions = list[tuple[str, Any]]


class Touched(NamedTuple):
    """What one side has done to a document: the paths of the cells, and the actions on the map of texts."""

    paths: set[str]
    on_texts: Actions


def touched_by(actions: Actions | None) -> Touched | None:
    """Return what some actions have changed; None if that can be anything."""
    if actions is None or any(action == "clear" for action, _ in actions):
        return None
    sets = [argument for action, argument in actions if action == "set"]
    paths = {path for _, changes, _ in sets for path, _ in unpacked(changes)}
    return Touched(paths, [each for _, _, on_texts in sets for each in on_texts])


def touched_in_map(actions: Actions | None) -> Touched | None:
    """Do `touched_by` for the `LWWMap` that holds a `Json` field of a record."""
    if actions is None or any(action == "clear" for action, _ in actions):
        return None
    return Touched({argument[0] for action, argument in actions if action in ("assign", "remove")}, [])


class CarriedCells:
    """Decides by the document's own rules which changes of the losing side the kept side gets.

    Attributes:
        changes: the changes, by the timestamps that they had. So later writes still beat them.
        left_out: the reasons by path. Nothing below such a path is carried.
    """

    def __init__(self, target: Cells, source: Cells, ours: Touched | None, theirs: Touched | None) -> None:
        self.changes = defaultdict[Timestamp, Changes](dict)
        self.left_out: dict[str, str] = {}
        self._target, self._source, self._theirs = target, source, theirs
        self._contents, self._skipped = Changes(), set[str]()
        for path in sorted({*target.store, *source.store} if ours is None else ours.paths):  # parents come first
            if parent_of(path) in self._skipped:
                self._skipped.add(path)
            else:
                self._carry(path)

    def content(self, path: str) -> Any:
        """Return the content of a cell on the kept side after the changes."""
        return self._contents[path] if path in self._contents else self._target.content(path)

    def is_left_out(self, path: str) -> bool:
        """Return whether the change of a cell is left out, or that of a cell above it."""
        return path in self._skipped

    def _carry(self, path: str) -> None:
        kept, lost = self._target.writes(path), self._source.writes(path)
        is_contested = bool(kept) and (self._theirs is None or path in self._theirs.paths)
        if not lost:
            if is_contested and self._has_holder(path):
                self._leave(path, "not removed: the kept side has changed it too, or may have")
            elif kept:
                self._change(DEFAULT_TIME, path, MISSING)
            return
        is_later = not kept or lost[0].timestamp > kept[0].timestamp
        if kept and is_same(kept[0].content, lost[0].content) and not is_later:
            return
        if not self._has_holder(path):
            if _is_shown(self._source, path):
                self._leave(path, "not changed: the kept side has removed or replaced what contains it")
        elif is_contested and not is_later:
            self._leave(path, "the kept side has a later write")
        else:
            self._change(lost[0].timestamp, path, lost[0].content)

    def _has_holder(self, path: str) -> bool:
        """Return whether the dict, list or item to which a cell belongs is there."""
        if path.endswith(POSITION):
            return self.content(parent_of(path)) is not MISSING
        return path == ROOT or self.content(parent_of(path)) == (() if key_of(path) is None else {})

    def _change(self, timestamp: Timestamp, path: str, content: Any) -> None:
        self.changes[timestamp][path] = self._contents[path] = content

    def _leave(self, path: str, reason: str) -> None:
        self.left_out[path] = reason
        self._skipped.add(path)


def _is_shown(cells: Any, path: str) -> bool:
    parent = parent_of(path)
    return path == ROOT or (
        (path.endswith(POSITION) or is_container(cells.content(parent))) and _is_shown(cells, parent)
    )


def steps_to(path: str, documents: Sequence[View]) -> list[str | int]:
    """Return the keys and indexes that lead to a cell. An index is that in the first document that shows the item."""
    if path == ROOT:
        return []
    parent, key = parent_of(path), key_of(path)
    if path.endswith(POSITION):
        return steps_to(parent, documents)
    lists = (document.node_at(parent).ranks for document in documents)
    indexes = (index for ranks in lists for index, (_, item) in enumerate(ranks) if item == path)
    return [*steps_to(parent, documents), next(indexes, "…") if key is None else key]


def earlier_text(origin: Any, source: Json, path: str) -> str | None:
    """Return the text at a path of the losing side in the earlier value of the document; None if it is unknown."""
    found = None if origin is None else _earlier(origin, source, path)
    return "" if found is MISSING else found if isinstance(found, str) else None


def _earlier(origin: Any, source: Json, path: str) -> Any:
    """Return the earlier value at a path, `MISSING` if there was none, or None if that cannot be said."""
    if path == ROOT:
        return MISSING if origin == () else origin  # a map passes () for a key that it did not have
    parent, key = _earlier(origin, source, parent_of(path)), key_of(path)
    if parent is MISSING or parent is None:
        return parent
    if key is not None:
        return parent.get(key, MISSING) if isinstance(parent, dict) else MISSING
    own = id_of(source._view().node_at(path).value)
    if own is None or not isinstance(parent, list):  # an item without an id may have had any index
        return None
    return next((item for item in parent if is_same(plain_of(id_of(item)), own)), MISSING)
